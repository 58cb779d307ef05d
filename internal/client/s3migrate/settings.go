package s3migrate

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"encoding/xml"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"
)

var errSettingConflict = errors.New("it was set otherwise in Strake, and stays so; --overwrite replaces it")

var errMixed = errors.New("it would also apply to the files that Strake had in this bucket, and is not set: move those out, or set it yourself")

// opensOrDeletes reports whether a setting gives others the objects of a bucket, or ends them.
func opensOrDeletes(name string) bool { return name == "policy" || name == "lifecycle" }

// leaf is an element of a document that has text.
type leaf struct{ name, value string }

// leavesOf returns what an XML document says, whatever its nesting and the spelling of its dates.
func leavesOf(doc []byte) (list []leaf) {
	d := xml.NewDecoder(bytes.NewReader(doc))
	name := ""
	for {
		token, err := d.Token()
		if err != nil {
			return list
		}
		switch t := token.(type) {
		case xml.StartElement:
			name = t.Name.Local
		case xml.CharData:
			value := strings.TrimSpace(string(t))
			if date, err := time.Parse(time.RFC3339, value); err == nil {
				value = date.UTC().Format(time.RFC3339)
			}
			if value != "" && value != "false" && value != "0" {
				list = append(list, leaf{name, value})
			}
		}
	}
}

func valueOf(doc []byte, name string) string {
	for _, l := range leavesOf(doc) {
		if l.name == name {
			return l.value
		}
	}
	return ""
}

// readSetting returns the document of a bucket's subresource; nil if the bucket or the server has none.
func readSetting(ctx context.Context, e *endpoint, bucket, name string) ([]byte, error) {
	doc, _, err := e.fetch(ctx, call{method: http.MethodGet, bucket: bucket, query: url.Values{name: {""}}})
	switch r := refusalOf(err); {
	case r.status == http.StatusNotFound && r.Code != "NoSuchBucket", r.status == http.StatusNotImplemented, r.status == http.StatusMethodNotAllowed:
		return nil, nil
	case err != nil:
		return nil, err
	case name == "policy" && bytes.HasPrefix(bytes.TrimSpace(doc), []byte("{")):
		return doc, nil
	case len(leavesOf(doc)) == 0, bytes.Contains(doc, []byte("<ListBucketResult")): // it ignores what it does not know
		return nil, nil
	}
	return doc, nil
}

// copySettings carries the settings of the bucket, and reports those that Strake does not take.
func (b *bucketCopy) copySettings(ctx context.Context) error {
	for _, name := range []string{
		"tagging", "cors", "website", "encryption", "ownershipControls", "policy", "publicAccessBlock", "notification", "object-lock", "lifecycle",
		"replication", "logging", "acl", "quota",
	} {
		err := b.run.retry(ctx, func() error { return b.copySetting(ctx, name) })
		if errors.Is(err, errConnection) || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		if err != nil {
			b.fail("", fmt.Errorf("setting %s: %w", name, err))
		}
	}
	if !b.from.minio { // which has none
		b.run.noteOnce("access control lists of objects are not read: objects are private in Strake, unless a policy opens them")
	}
	return nil
}

func (b *bucketCopy) copySetting(ctx context.Context, name string) error {
	if name == "quota" {
		return b.copyQuota(ctx)
	}
	doc, err := readSetting(ctx, b.from.from, b.from.name, name)
	switch {
	case err != nil:
		return err
	case name == "acl" && bytes.Count(doc, []byte("<Grant>")) <= 1, doc == nil && b.state.Settings[name] == "":
		return nil
	case name == "acl":
		return errors.New("its grants name accounts of the source, and are not carried: give access with a bucket policy")
	case name == "replication", name == "logging":
		return errors.New("it is not carried, as Strake does not have this part of S3")
	case name == "lifecycle" && doc != nil && b.incomplete.Load():
		return errors.New("it waits until all keys are copied: run again, or set it yourself")
	case name == "policy" && b.from.minio && bindsUsers(doc):
		b.noteOnce("its policy denies something or names users: MinIO applies that to anonymous requests only, Strake to users as well")
	case name == "notification" && doc != nil:
		doc = regexp.MustCompile(`arn:minio:sqs:[^:<]*:([^:<]*):webhook`).ReplaceAll(doc, []byte("arn:strake:webhook:::$1"))
	}
	return b.carry(ctx, name, doc)
}

// bindsUsers reports whether a bucket policy does more than allow something to everyone.
func bindsUsers(policy []byte) bool {
	var doc struct {
		Statement []struct {
			Effect    string
			Principal json.RawMessage
		}
	}
	_ = json.Unmarshal(policy, &doc) // Strake refuses what is no policy
	for _, s := range doc.Statement {
		if s.Effect != "Allow" || !bytes.Contains(s.Principal, []byte(`"*"`)) {
			return true
		}
	}
	return false
}

func (b *bucketCopy) copyQuota(ctx context.Context) error {
	if !b.from.minio || b.run.o.SetQuota == nil {
		return nil
	}
	size, err := b.from.quota(ctx)
	if err != nil || size == 0 || b.would("set quota of", "", "") {
		return err
	}
	return b.run.o.SetQuota(ctx, b.to.name, size)
}

func mark(doc []byte) string { return fmt.Sprintf("%.8x", sha256.Sum256(doc)) }

// putting is the note on a setting while it is put: after a crash, what Strake has may be either document.
const putting = "putting"

// carry puts a setting, or deletes it if doc is nil. The bucket's state notes what the source and Strake
// had afterwards, which tells a later run on which side it was changed.
func (b *bucketCopy) carry(ctx context.Context, name string, doc []byte) (err error) {
	var has []byte
	if b.exists {
		if has, err = readSetting(ctx, b.to.to, b.to.name, name); err != nil {
			return err
		}
	}
	note := b.state.Settings[name]
	source, target, _ := strings.Cut(note, " ")
	ours := target == mark(has) || note == putting || note == "" && has == nil
	switch {
	case source == mark(doc) && ours, bytes.Equal(doc, has), note == "" && name == "versioning" && lacks(doc, has) == nil:
		return lacks(doc, has)
	case b.mixed && has == nil && note == "" && opensOrDeletes(name):
		return errMixed
	case b.run.o.Overwrite || ours:
	case source == mark(doc):
		b.noteOnce("setting " + name + " was changed in Strake, and stays so")
		return nil
	default:
		return fmt.Errorf("%s: %w", name, errSettingConflict)
	}
	if b.would("set "+name+" of", "", "") {
		return nil
	}
	return b.put(ctx, name, doc)
}

func (b *bucketCopy) put(ctx context.Context, name string, doc []byte) error {
	before := b.state.Settings[name]
	if err := b.noteSetting(ctx, name, putting); err != nil {
		return err
	}
	c := call{method: http.MethodPut, bucket: b.to.name, query: url.Values{name: {""}}, document: doc}
	if doc == nil && name == "notification" {
		c.document = []byte("<NotificationConfiguration/>")
	} else if doc == nil {
		c.method = http.MethodDelete
	}
	if _, _, err := b.to.to.fetch(ctx, c); transient(err) {
		return err
	} else if err != nil {
		return errors.Join(err, b.noteSetting(ctx, name, before))
	}
	has, err := readSetting(ctx, b.to.to, b.to.name, name)
	if err != nil {
		return err
	}
	return errors.Join(b.noteSetting(ctx, name, mark(doc)+" "+mark(has)), lacks(doc, has))
}

func (b *bucketCopy) noteSetting(ctx context.Context, name, note string) error {
	if b.state.Settings == nil {
		b.state.Settings = map[string]string{}
	}
	b.state.Settings[name] = note
	return b.saveState(ctx)
}

// lacks returns an error that names what a document of the source says and Strake's does not.
func lacks(source, target []byte) error {
	has := leavesOf(target)
	var missing []string
	for _, l := range leavesOf(source) {
		if l.name != "" && !slices.ContainsFunc(has, func(h leaf) bool { return strings.EqualFold(h.value, l.value) && h.name == l.name }) {
			missing = append(missing, l.name+" "+l.value)
		}
	}
	if missing != nil {
		return fmt.Errorf("it was set without %s", strings.Join(missing, ", "))
	}
	return nil
}
