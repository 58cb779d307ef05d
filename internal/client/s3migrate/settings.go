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

	"github.com/strakefs/strake/internal/auth/minio"
)

var errSettingConflict = errors.New("it was set otherwise in Strake, and stays so; --overwrite replaces it")

var errForeignObjects = errors.New("it would also apply to the files that Strake had in this bucket, and is not set: move those out, " +
	"or set it yourself")

var defaultEventHold = regexp.MustCompile(`(?s)<DefaultEventHold>.*?</DefaultEventHold>`)

// exposesOrDeletes reports whether a setting can grant access to a bucket's objects, or delete them.
func exposesOrDeletes(name string) bool { return name == "policy" || name == "lifecycle" }

// leaf is an XML element that contains text.
type leaf struct{ name, value string }

// leavesOf flattens an XML document, so that those of different servers can be compared. It normalizes dates,
// and omits the default values "false" and "0".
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
	switch r := responseOf(err); {
	case r.status == http.StatusNotFound && r.Code != noSuchBucket, r.status == http.StatusNotImplemented,
		r.status == http.StatusMethodNotAllowed:
		return nil, nil
	case err != nil:
		return nil, err
	case name == "policy" && bytes.HasPrefix(bytes.TrimSpace(doc), []byte("{")):
		return doc, nil
	case len(leavesOf(doc)) == 0, bytes.Contains(doc, []byte("<ListBucketResult")): // some servers ignore an unknown subresource
		return nil, nil
	}
	return doc, nil
}

// copiedSettings returns the bucket subresources that are copied after the objects, in that order.
func copiedSettings() []string {
	return []string{
		"tagging", "cors", "website", "encryption", "ownershipControls", "policy", "publicAccessBlock", "notification", "object-lock",
		"lifecycle",
	}
}

// copyUrgentSettings updates two imported settings before any object is copied: an outdated policy could expose
// the new objects, and an outdated quota could reject them. It ignores errors, which copySettings meets again
// and reports.
func (b *bucketCopy) copyUrgentSettings(ctx context.Context) {
	if b.run.o.DryRun {
		return
	}
	if b.imported("policy") {
		_ = b.run.retry(ctx, func() error { return b.copySetting(ctx, "policy") })
	}
	if b.importedQuota() != 0 {
		_ = b.run.retry(ctx, func() error { return b.copyQuota(ctx, true) })
	}
}

// copySettings copies the settings of the bucket, and reports those that Strake does not accept.
func (b *bucketCopy) copySettings(ctx context.Context) error {
	for _, name := range append(copiedSettings(), "versioning", "replication", "logging", "acl", "quota") {
		err := b.run.retry(ctx, func() error { return b.copySetting(ctx, name) })
		if errors.Is(err, errConnection) || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		if err != nil {
			b.fail("", fmt.Errorf("setting %s: %w", name, err))
		}
	}
	if b.from.minio { // which has no access control lists
		b.run.noteOnce(hidesKeys)
	} else {
		b.run.noteOnce("access control lists of objects are not read: objects are private in Strake, unless a policy opens them")
	}
	return nil
}

func (b *bucketCopy) copySetting(ctx context.Context, name string) error {
	switch {
	case name == "quota":
		return b.copyQuota(ctx, false)
	case name == "versioning" && b.from.versioned: // prepare has set it
		return nil
	}
	doc, err := readSetting(ctx, b.from.server, b.from.name, name)
	if name == "lifecycle" {
		doc = b.portableLifecycle(doc)
	}
	switch {
	case err != nil:
		return err
	case name == "acl" && bytes.Count(doc, []byte("<Grant>")) <= 1:
		return nil
	case doc == nil && b.state.Settings[name] == "":
		return b.reportOwnSetting(ctx, name)
	case doc == nil && (name == "versioning" || name == "object-lock"): // the source has a new bucket of this name
		return b.withdraw(ctx, name)
	case name == "acl":
		return errors.New("its grants name accounts of the source, and are not carried: give access with a bucket policy")
	case name == "replication", name == "logging":
		return errors.New("it is not carried, as Strake does not have this part of S3")
	case name == "lifecycle" && doc != nil && b.incomplete.Load():
		return b.withdrawOutdated(ctx, name, doc, errors.New("it waits until all keys are copied: run again, or set it yourself"))
	case name == "policy" && b.from.minio:
		for _, change := range minio.BucketPolicyChanges(doc, b.to.name) {
			b.noteOnce("its policy changes its meaning: " + change)
		}
	case name == "object-lock" && defaultEventHold.Match(doc):
		b.reportOnce(NotCopied, "its default event hold is not carried, as Strake has no event holds: have clients set a legal hold")
		doc = defaultEventHold.ReplaceAll(doc, nil)
		if valueOf(doc, "Days")+valueOf(doc, "Years") == "" {
			doc = []byte(lockWithoutRule)
		}
	case name == "notification" && doc != nil:
		doc = regexp.MustCompile(`arn:minio:sqs:[^:<]*:([^:<]*):webhook`).ReplaceAll(doc, []byte("arn:strake:webhook:::$1"))
	}
	err = b.mergeSetting(ctx, name, doc)
	if exposesOrDeletes(name) && responseOf(err).status != 0 && !transient(err) {
		return b.withdrawOutdated(ctx, name, doc, err)
	}
	return err
}

// reportOwnSetting names a setting that only Strake has, if the run verifies. Those with a default are left out.
func (b *bucketCopy) reportOwnSetting(ctx context.Context, name string) error {
	withoutDefault := []string{"tagging", "cors", "website", "policy", "notification", "lifecycle", "object-lock", "versioning"}
	if !b.run.o.Verify || !b.exists || !slices.Contains(withoutDefault, name) {
		return nil
	}
	current, err := readSetting(ctx, b.to.server, b.to.name, name)
	if current != nil {
		b.reportOnce(OnlyInStrake, "only Strake has the setting "+name)
	}
	return err
}

// imported reports whether an earlier run has put a setting, and no run has deleted it since.
func (b *bucketCopy) imported(name string) bool {
	record := b.state.Settings[name]
	return record != "" && !strings.HasPrefix(record, fingerprint(nil))
}

// withdrawOutdated handles a setting whose new document doc cannot be applied because of the error why. It
// withdraws an older imported document, which might allow or delete more than the source now does. The result
// always wraps why.
func (b *bucketCopy) withdrawOutdated(ctx context.Context, name string, doc []byte, why error) error {
	if !b.imported(name) || strings.HasPrefix(b.state.Settings[name], fingerprint(doc)) {
		return why
	}
	if err := b.withdraw(ctx, name); err != nil {
		return errors.Join(why, err)
	}
	return fmt.Errorf("%w; the source's earlier %s no longer applies in Strake", why, name)
}

// withdraw ends the effect of a setting that an earlier run has put, as far as S3 allows. A policy keeps what it denies.
func (b *bucketCopy) withdraw(ctx context.Context, name string) error {
	current, err := readSetting(ctx, b.to.server, b.to.name, name)
	if err != nil || current == nil {
		return err
	}
	var doc []byte
	switch name {
	case "policy":
		doc = denials(current)
	case "object-lock":
		b.reportOnce(OnlyInStrake, "object lock and versioning cannot be turned off, and stay on in Strake")
		doc = []byte(lockWithoutRule)
	case "versioning":
		if lock, err := readSetting(ctx, b.to.server, b.to.name, "object-lock"); err != nil || lock != nil {
			return err
		}
		doc = versioningDocument("Suspended")
	}
	_, recorded, _ := strings.Cut(b.state.Settings[name], " ")
	changedInStrake := recorded != "" && recorded != fingerprint(current)
	if changedInStrake && !b.run.o.Overwrite {
		return fmt.Errorf("%s: %w", name, errSettingConflict)
	}
	return b.mergeSetting(ctx, name, doc)
}

// denials returns a bucket policy with only its Deny statements, or nil if it has none.
func denials(policy []byte) []byte {
	var doc struct {
		Version   string `json:",omitempty"`
		Statement json.RawMessage
	}
	_ = json.Unmarshal(policy, &doc) // Strake has accepted it
	var list []json.RawMessage
	if json.Unmarshal(doc.Statement, &list) != nil {
		list = []json.RawMessage{doc.Statement}
	}
	list = slices.DeleteFunc(list, func(text json.RawMessage) bool {
		var s struct{ Effect string }
		return json.Unmarshal(text, &s) != nil || s.Effect != "Deny"
	})
	if len(list) == 0 {
		return nil
	}
	doc.Statement, _ = json.Marshal(list) // they were parsed above
	text, _ := json.Marshal(doc)
	return text
}

func fingerprint(doc []byte) string { return fmt.Sprintf("%.8x", sha256.Sum256(doc)) }

// putInProgress is the record of a setting while it is written. After a crash, the target may have either
// document.
const putInProgress = "putting"

// mergeSetting gives the target the source's setting doc, or deletes the setting if doc is nil.
//
// It is a three-way merge. After each put, the bucket's state records the fingerprints of both sides' documents
// as "SOURCE TARGET", which tells a later run which side has changed. A change in Strake alone is kept, and
// changes on both sides are errSettingConflict. With Options.Overwrite the source wins in both cases.
func (b *bucketCopy) mergeSetting(ctx context.Context, name string, doc []byte) (err error) {
	var current []byte
	if b.exists {
		if current, err = readSetting(ctx, b.to.server, b.to.name, name); err != nil {
			return err
		}
	}
	record := b.state.Settings[name]
	source, target, _ := strings.Cut(record, " ")
	sourceUnchanged := source == fingerprint(doc)
	targetUnchanged := target == fingerprint(current) || record == putInProgress || record == "" && current == nil
	switch {
	case sourceUnchanged && targetUnchanged, bytes.Equal(doc, current),
		record == "" && name == "versioning" && checkPreserved(doc, current) == nil:
		return checkPreserved(doc, current)
	case b.hasForeign && current == nil && !b.imported(name) && exposesOrDeletes(name):
		return errForeignObjects
	case b.run.o.Overwrite || targetUnchanged:
	case sourceUnchanged:
		b.noteOnce("setting " + name + " was changed in Strake, and stays so")
		return nil
	default:
		return fmt.Errorf("%s: %w", name, errSettingConflict)
	}
	if b.skipForDryRun("set "+name+" of", "", "") {
		return nil
	}
	return b.put(ctx, name, doc)
}

// put writes or deletes a setting, reads it back, and records both fingerprints.
func (b *bucketCopy) put(ctx context.Context, name string, doc []byte) error {
	before := b.state.Settings[name]
	if err := b.recordSetting(ctx, name, putInProgress); err != nil {
		return err
	}
	c := call{method: http.MethodPut, bucket: b.to.name, query: url.Values{name: {""}}, document: doc}
	if doc == nil && name == "notification" {
		c.document = []byte("<NotificationConfiguration/>")
	} else if doc == nil {
		c.method = http.MethodDelete
	}
	if _, _, err := b.to.server.fetch(ctx, c); transient(err) {
		return err
	} else if err != nil {
		return errors.Join(err, b.recordSetting(ctx, name, before))
	}
	current, err := readSetting(ctx, b.to.server, b.to.name, name)
	if err != nil {
		return err
	}
	return errors.Join(b.recordSetting(ctx, name, fingerprint(doc)+" "+fingerprint(current)), checkPreserved(doc, current))
}

func (b *bucketCopy) recordSetting(ctx context.Context, name, record string) error {
	b.state.Settings[name] = record
	return b.saveState(ctx)
}

// checkPreserved returns an error that names the values of the source's document that the target's lacks, if
// any.
func checkPreserved(source, target []byte) error {
	current := leavesOf(target)
	var missing []string
	for _, l := range leavesOf(source) {
		matches := func(h leaf) bool { return strings.EqualFold(h.value, l.value) && h.name == l.name }
		if l.name != "" && !slices.ContainsFunc(current, matches) {
			missing = append(missing, l.name+" "+l.value)
		}
	}
	if missing != nil {
		return fmt.Errorf("it was set without %s", strings.Join(missing, ", "))
	}
	return nil
}
