package minio

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/textfile"
)

const (
	arnPrefix = "arn:aws:s3:::"
	userKey   = "aws:username"
	userIDKey = "aws:userid" // MinIO sets it to the user name
	allow     = "Allow"
	deny      = "Deny"

	// everything is the translation of a policy that allows all of S3.
	everything = `{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":["s3:*"],"Resource":["*"]}]}`
)

type document struct {
	Version   string
	ID        string `json:",omitempty"`
	Statement []statement
}

type statement struct {
	Sid         string `json:",omitempty"`
	Effect      string
	Action      iam.Strings                       `json:",omitempty"`
	NotAction   iam.Strings                       `json:",omitempty"`
	Resource    iam.Strings                       `json:",omitempty"`
	NotResource iam.Strings                       `json:",omitempty"`
	Condition   map[string]map[string]iam.Strings `json:",omitempty"`
}

func (s *statement) denies() bool { return s.Effect != allow }

// onWholeBuckets reports whether no resource of the statement is a part of a bucket.
func (s *statement) onWholeBuckets() bool {
	return len(s.NotResource) == 0 && !slices.ContainsFunc(s.Resource, func(r string) bool { return strings.Contains(strings.TrimSuffix(r, "/*"), "/") })
}

// translation holds the state of translating one policy.
type translation struct {
	out   []statement
	notes []string

	lists, listsAll, deniesAdministration bool
}

// translate converts a MinIO policy to one that every Strake release can parse, and that allows no more than
// the original.
func translate(text []byte) ([]byte, iam.Remarks) {
	var in document
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields() // an unknown field might be a restriction
	if err := d.Decode(&in); err != nil {
		return nil, iam.Remarks{Obstacle: "the policy is not understood: " + textfile.JSONError(text, 0, err).Error()}
	}
	var t translation
	for i := range in.Statement {
		t.add(&in.Statement[i])
	}
	if t.lists && !t.listsAll { // MinIO shows listable buckets without s3:ListAllMyBuckets, which Strake requires
		t.out = append(t.out, statement{Effect: allow, Action: []string{listAllBuckets}, Resource: []string{"*"}})
	}
	if t.deniesAdministration {
		t.out = append(t.out, statement{Effect: deny, Action: []string{iam.Administrate}, Resource: []string{"*"}})
	}
	if len(t.out) == 0 { // a policy needs a statement
		t.out = []statement{{Effect: allow, Action: []string{"strake:Nothing"}, Resource: []string{"*"}}}
	}
	out, _ := json.Marshal(document{Version: "2012-10-17", Statement: t.out}) // strings can always be encoded
	return out, iam.Remarks{Notes: append(sortedSet(t.notes), userPolicyChanges(in.Statement, out)...)}
}

// sortedSet sorts a list and removes duplicates. MinIO writes lists in a different order each time.
func sortedSet(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }

func (t *translation) note(format string, args ...any) {
	t.notes = append(t.notes, fmt.Sprintf(format, args...))
}

func (t *translation) add(s *statement) {
	t.otherServices(s)
	out := statement{Sid: s.Sid, Effect: s.Effect}
	if out.Action, out.NotAction = s.ourActions(); len(out.Action)+len(out.NotAction) == 0 {
		return
	}
	if len(s.NotResource) == 0 {
		out.Resource = t.resources(s.Resource, s.denies())
	} else if out.NotResource = t.resources(s.NotResource, !s.denies()); len(out.NotResource) == 0 {
		out.Resource = []string{"*"}
	}
	var complete bool
	if out.Condition, complete = t.conditions(s); !complete && !s.denies() || len(out.Resource)+len(out.NotResource) == 0 {
		return
	}
	t.out = append(t.out, out)
	if !s.denies() {
		t.lists = t.lists || s.matchesInMinIO(listBucket)
		t.listsAll = t.listsAll || s.matchesInMinIO(listAllBuckets) && slices.Contains(out.Resource, "*")
	} else if s.matchesInMinIO(putBucketPolicy) {
		t.denyObjectACLs(&out)
	}
}

// denyObjectACLs extends a Deny of s3:PutBucketPolicy to object ACLs, with which the user could otherwise
// publish the objects one by one.
func (t *translation) denyObjectACLs(of *statement) {
	more := statement{Effect: deny, Action: putObjectACL(), Condition: of.Condition}
	for _, r := range of.Resource {
		if !strings.Contains(r, "/") && !strings.HasSuffix(r, "*") && !slices.Contains(of.Resource, r+"/*") {
			more.Resource = append(more.Resource, r+"/*")
		}
	}
	if len(more.Resource) > 0 {
		t.out = append(t.out, more)
	}
}

// otherServices reports the actions that are not those of S3.
func (t *translation) otherServices(s *statement) {
	for _, action := range s.Action {
		service, _, _ := strings.Cut(action, ":")
		switch administers := action == "*" || iam.AdministersMinIO(action); {
		case administers && s.denies():
			t.deniesAdministration = true
			t.note("it denies a part of MinIO's administration, and so denies %s", iam.Administrate)
		case administers:
			t.note("its admin: and kms: actions allow nothing here: 'strake user set NAME --policy admin' makes an administrator")
		case service != "s3":
			t.note("its %s: actions have no effect here", service)
		}
	}
}

// ourVariables translates the policy variables in text. It replaces those that Strake does not support with *,
// and returns them in unknown.
func ourVariables(text string) (ours string, unknown []string) {
	if !strings.Contains(text, "${") {
		return text, nil
	}
	return regexp.MustCompile(`\$\{[^}]*\}`).ReplaceAllStringFunc(text, func(v string) string {
		if v == "${"+userKey+"}" || v == "${"+userIDKey+"}" {
			return "${" + userKey + "}"
		}
		unknown = append(unknown, v)
		return "*"
	}), unknown
}

// resources translates a list of resources. Where no exact translation exists, the result matches more if broad
// is set, as is safe in a Deny, and otherwise less.
func (t *translation) resources(list []string, broad bool) (out []string) {
	for _, written := range list {
		r, unknown := ourVariables(written)
		if len(unknown) > 0 {
			t.note("%s has no value here, so the policy allows less. The name of somebody who signs in with a token is ${%s}", unknown[0], userKey)
		}
		pattern, isS3 := strings.CutPrefix(r, arnPrefix)
		switch {
		case r == "*" || pattern == "*" && len(unknown) == 0:
			return []string{"*"}
		case !isS3 || len(unknown) > 0 && !broad:
		case !broad && missesBuckets(pattern) && !slices.Contains(list, written+"/*"):
			t.note("%s is left out: it matches no bucket in MinIO, and would here", written)
		default:
			out = append(out, r)
			if bucket, ok := bucketOf(pattern, broad); ok {
				out = append(out, arnPrefix+bucket)
			}
		}
	}
	return sortedSet(out)
}

// missesBuckets reports whether a pattern such as *-logs looks like one for buckets, but matches none in MinIO,
// which compares it with "NAME/".
func missesBuckets(pattern string) bool {
	return strings.ContainsAny(pattern, "*?") && !strings.Contains(pattern, "/") && !strings.HasSuffix(pattern, "*")
}

// bucketOf returns the bucket part of a pattern such as "photos/*", which in MinIO also matches the bucket
// itself. ok is false if there is no such part, or if adding it could allow too much.
func bucketOf(pattern string, broad bool) (bucket string, ok bool) {
	bucket, rest, ok := strings.Cut(pattern, "/")
	if !ok || strings.Trim(rest, "*") != "" {
		return "", false
	}
	// A wildcard in the bucket's name also matches the keys of objects.
	return bucket, broad || !strings.ContainsAny(bucket, "*?") || rest != "" && !strings.ContainsAny(strings.TrimSuffix(bucket, "*"), "*?")
}

// conditions returns the statement's conditions that mean the same in Strake. complete is false if any was
// dropped.
func (t *translation) conditions(s *statement) (out map[string]map[string]iam.Strings, complete bool) {
	out, complete = map[string]map[string]iam.Strings{}, true
	for op, keys := range s.Condition {
		for _, key := range slices.Sorted(maps.Keys(keys)) {
			ours := strings.Replace(key, userIDKey, userKey, 1)
			values, ok := ourValues(keys[key])
			if !ok || !sameMeaning(op, ours, values) || out[op][ours] != nil {
				complete = false
				t.note("the condition %s on %s cannot be checked here, so its statement %s", op, key,
					map[bool]string{true: "always denies", false: "allows nothing"}[s.denies()])
				continue
			}
			if out[op] == nil {
				out[op] = map[string]iam.Strings{}
			}
			out[op][ours] = values
		}
	}
	return out, complete
}

func ourValues(list []string) (out []string, ok bool) {
	for _, v := range list {
		v, unknown := ourVariables(v)
		if len(unknown) > 0 {
			return nil, false
		}
		out = append(out, v)
	}
	return sortedSet(out), true
}

// sameMeaning reports whether a condition holds for the same requests in MinIO and Strake.
func sameMeaning(op, key string, values []string) bool {
	const shared = `aws:sourceip aws:securetransport aws:currenttime aws:epochtime aws:username s3:prefix s3:delimiter s3:max-keys
		s3:signatureversion s3:authtype s3:x-amz-copy-source s3:x-amz-metadata-directive s3:x-amz-content-sha256 s3:x-amz-storage-class
		s3:x-amz-server-side-encryption s3:x-amz-server-side-encryption-aws-kms-key-id s3:x-amz-server-side-encryption-customer-algorithm
		s3:existingobjecttag s3:requestobjecttag s3:requestobjecttagkeys`
	key, _, _ = strings.Cut(strings.ToLower(key), "/")
	switch {
	case strings.HasPrefix(op, "For") && strings.Contains(op, "Not"): // MinIO negates the whole, not each value
		return false
	case op == "NumericNotEquals": // does not hold in MinIO where the key is missing
		return key == "aws:epochtime"
	case key == "aws:referer" || key == "aws:useragent": // MinIO has an empty value where the header is missing
		return op != "Null" && !slices.ContainsFunc(values, func(v string) bool { return strings.Trim(v, "*") == "" })
	}
	return slices.Contains(strings.Fields(shared), key)
}
