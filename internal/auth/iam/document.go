package iam

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namekey"
	"github.com/strakefs/strake/internal/core/textfile"
)

// MaxDocument bounds the text of a policy, in bytes. It is AWS's limit for a bucket policy.
const MaxDocument = 20 << 10

// Document is a parsed policy. It is immutable, and so safe for concurrent use.
type Document struct {
	statements []statement
	text       []byte
	written    time.Time // see WrittenAt
}

// Text returns a copy of the policy's original text.
func (d *Document) Text() []byte { return bytes.Clone(d.text) }

// statement is one parsed element of a policy's Statement list.
type statement struct {
	allow      bool
	principals *patternList // nil in an identity policy, which applies to the users that it is attached to
	actions    patternList  // in lower case
	resources  patternList
	conditions []condition
	text       json.RawMessage
}

// patternList is an Action, Resource or Principal element. If not is set, it is the negated form, such as
// NotAction, and matches everything that no pattern matches.
type patternList struct {
	not  bool
	list []string
}

// The JSON form of a policy.
type (
	rawDocument struct {
		Version   string
		ID        string `json:"Id"`
		Statement json.RawMessage
	}
	rawStatement struct {
		Sid          string
		Effect       string
		Principal    *principals
		NotPrincipal *principals
		Action       Strings
		NotAction    Strings
		Resource     Strings
		NotResource  Strings
		Condition    map[string]map[string]Strings
	}
	// Strings decodes a JSON string or a list of strings. Numbers and booleans, which are common in conditions,
	// are converted to text.
	Strings []string
	// principals is "*" or an object that lists them by kind.
	principals []string
)

// UnmarshalJSON implements json.Unmarshaler.
func (m *Strings) UnmarshalJSON(b []byte) error {
	var one any
	d := json.NewDecoder(bytes.NewReader(b))
	d.UseNumber()
	if err := d.Decode(&one); err != nil {
		return err
	}
	list, ok := one.([]any)
	if !ok {
		list = []any{one}
	}
	*m = Strings{}
	for _, v := range list {
		switch v := v.(type) {
		case string:
			*m = append(*m, v)
		case json.Number:
			*m = append(*m, v.String())
		case bool:
			*m = append(*m, map[bool]string{true: "true", false: "false"}[v])
		default:
			return fsapi.Errorf(fsapi.Invalid, "%s is neither a text nor a list of texts", b)
		}
	}
	return nil
}

// UnmarshalJSON implements json.Unmarshaler.
func (p *principals) UnmarshalJSON(b []byte) error {
	if b[0] != '{' {
		var all Strings
		if err := json.Unmarshal(b, &all); err != nil {
			return err
		}
		if len(all) != 1 || all[0] != "*" {
			return fsapi.Errorf(fsapi.Invalid, `a principal is "*" or an object such as {"AWS": "NAME"}`)
		}
		*p = principals(all)
		return nil
	}
	var kinds map[string]Strings
	if err := json.Unmarshal(b, &kinds); err != nil {
		return err
	}
	*p = principals{}
	for kind, list := range kinds {
		if kind != "AWS" && kind != "CanonicalUser" {
			return fsapi.Errorf(fsapi.Invalid, "there are no principals of kind %q: give AWS or CanonicalUser", kind)
		}
		*p = append(*p, list...)
	}
	for _, name := range *p {
		if name != "*" && strings.ContainsAny(name, "*?$") ||
			strings.HasPrefix(name, "arn:") && !strings.Contains(name, ":user/") && !strings.HasSuffix(name, accountRoot) {
			return fsapi.Errorf(fsapi.Invalid, `there is no principal %q: give "*", the name of a user or arn:aws:iam:::user/NAME`, name)
		}
	}
	return nil
}

// accountRoot ends the ARN of a whole AWS account. Such a principal matches no user here.
const accountRoot = ":root"

// ParseIdentity parses an identity policy, which is attached to users or groups and names no principal. Errors
// are of kind fsapi.Invalid.
func ParseIdentity(text []byte) (*Document, error) { return parseWritten(text, "") }

// parseShare parses the policy of a share. It names one existing folder, and so not another whose name only looks the same.
func parseShare(text []byte) (*Document, error) { return parse(text, "") }

// ParseBucket parses a bucket policy. Each statement must name a principal, and only resources in the bucket.
// Errors are of kind fsapi.Invalid.
func ParseBucket(text []byte, bucket string) (*Document, error) { return parseWritten(text, bucket) }

// parseWritten parses a policy that a person has written. Its names stand for both encodings of their accents, because the
// author can see neither which one they type nor which one a folder has.
func parseWritten(text []byte, bucket string) (*Document, error) {
	d, err := parse(text, bucket)
	if err != nil {
		return nil, err
	}
	for i := range d.statements {
		s := &d.statements[i]
		s.resources.list = withSpellings(s.resources.list)
		if s.principals != nil {
			s.principals.list = withSpellings(s.principals.list)
		}
		for j := range s.conditions {
			if c := &s.conditions[j]; c.key == prefixKey || c.key == userNameKey || c.key == principalARNKey {
				c.values = withSpellings(c.values)
			}
		}
	}
	return d, nil
}

func withSpellings(names []string) (all []string) {
	for _, name := range names {
		all = append(all, namekey.Spellings(name)...)
	}
	return all
}

// policyVersion is the version of the policy language that supports variables.
const policyVersion = "2012-10-17"

func parse(text []byte, bucket string) (*Document, error) {
	if len(text) > MaxDocument {
		return nil, fsapi.Errorf(fsapi.Invalid, "the policy has %d bytes; %d are the most", len(text), MaxDocument)
	}
	var raw rawDocument
	if err := readDocument(text, &raw); err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "the policy is not understood: %w", err)
	}
	if raw.Version != "" && raw.Version != policyVersion && raw.Version != "2008-10-17" {
		return nil, fsapi.Errorf(fsapi.Invalid, "the policy has version %q: give %s", raw.Version, policyVersion)
	}
	if raw.Version != policyVersion && bytes.Contains(raw.Statement, []byte("${")) {
		return nil, fsapi.Errorf(fsapi.Invalid, "the policy has a variable, which means nothing without \"Version\": %q", policyVersion)
	}
	list := []json.RawMessage{raw.Statement}
	if len(raw.Statement) == 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "the policy has no statement")
	}
	at := bytes.Index(text, raw.Statement)
	if raw.Statement[0] != '{' {
		list = nil
		if err := decodeStrict(raw.Statement, &list); err != nil {
			return nil, fsapi.Errorf(fsapi.Invalid, "the policy's statements are not understood: %w", textfile.JSONError(text, at, err))
		}
	}
	if len(list) == 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "the policy has no statement")
	}
	d := &Document{text: bytes.Clone(text)}
	for i, one := range list {
		at += bytes.Index(text[at:], one)
		s, err := readStatement(one, bucket)
		if err != nil {
			return nil, fsapi.Errorf(fsapi.Invalid, "statement %d of the policy: %w", i+1, textfile.JSONError(text, at, err))
		}
		s.text = one
		d.statements, at = append(d.statements, s), at+len(one)
	}
	return d, nil
}

// readDocument decodes the top level of a policy, and leaves its statements raw. An error names the line.
func readDocument(text []byte, to *rawDocument) error {
	if err := decodeStrict(text, to); err != nil {
		return textfile.JSONError(text, 0, err)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	if err := checkUniqueKeys(d); err != nil {
		return textfile.JSONError(text, int(d.InputOffset()), err)
	}
	return nil
}

func readStatement(text []byte, bucket string) (statement, error) {
	var raw rawStatement
	if err := decodeStrict(text, &raw); err != nil {
		return statement{}, err
	}
	return raw.read(bucket)
}

// decodeStrict decodes JSON, and rejects unknown fields and trailing data.
func decodeStrict(text []byte, to any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(to); err != nil {
		return err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return json.Unmarshal(text, new(json.RawMessage)) // its error describes and locates the trailing data
	}
	return nil
}

// checkUniqueKeys rejects a JSON value in which an object repeats a key, in any case. Decoding would ignore one
// of the two, and could so drop a condition.
func checkUniqueKeys(d *json.Decoder) error {
	t, err := d.Token()
	open, nested := t.(json.Delim)
	if err != nil || !nested {
		return err
	}
	names := map[string]bool{}
	for d.More() {
		if open == '{' {
			if t, err = d.Token(); err != nil {
				return err
			}
			name := strings.ToLower(fmt.Sprint(t))
			if names[name] {
				return fsapi.Errorf(fsapi.Invalid, "%q stands twice in one object", t)
			}
			names[name] = true
		}
		if err := checkUniqueKeys(d); err != nil {
			return err
		}
	}
	_, err = d.Token() // the closing bracket
	return err
}

func (r *rawStatement) read(bucket string) (s statement, err error) {
	switch r.Effect {
	case "Allow":
		s.allow = true
	case "Deny":
	default:
		return s, fsapi.Errorf(fsapi.Invalid, "Effect is %q: give Allow or Deny", r.Effect)
	}
	if s.actions, err = readPatterns("Action", r.Action, r.NotAction); err != nil {
		return s, err
	}
	if s.resources, err = readPatterns("Resource", r.Resource, r.NotResource); err != nil {
		return s, err
	}
	for i, a := range s.actions.list {
		s.actions.list[i] = strings.ToLower(a)
		if service, _, ok := strings.Cut(a, ":"); a != "*" && (!ok || !slices.Contains([]string{"s3", "strake", "sts"}, strings.ToLower(service))) {
			return s, fsapi.Errorf(fsapi.Invalid, "there is no action %q: they begin with s3: or strake:", a)
		}
	}
	for _, res := range s.resources.list {
		if res != "*" && !strings.HasPrefix(res, "arn:") {
			return s, fsapi.Errorf(fsapi.Invalid, "there is no resource %q: give * or %sBUCKET/KEY", res, arnPrefix)
		}
	}
	if err := r.readPrincipals(&s, bucket); err != nil {
		return s, err
	}
	if bucket != "" {
		for _, res := range s.resources.list {
			if at, ok := strings.CutPrefix(res, arnPrefix); !ok || at != bucket && !strings.HasPrefix(at, bucket+"/") {
				return s, fsapi.Errorf(fsapi.Invalid, "the resource %q is not in the bucket: give %s%s or %s%s/*", res, arnPrefix, bucket, arnPrefix, bucket)
			}
		}
	}
	s.conditions, err = readConditions(r.Condition)
	return s, err
}

func (r *rawStatement) readPrincipals(s *statement, bucket string) error {
	given := r.Principal != nil || r.NotPrincipal != nil
	switch {
	case bucket == "" && given:
		return fsapi.Errorf(fsapi.Invalid, "a user policy must not name a Principal: it applies to the users who have it")
	case bucket != "" && !given:
		return fsapi.Errorf(fsapi.Invalid, "a bucket's policy names a Principal")
	case r.Principal != nil && r.NotPrincipal != nil:
		return fsapi.Errorf(fsapi.Invalid, "Principal and NotPrincipal exclude each other")
	case r.Principal != nil:
		s.principals = &patternList{list: *r.Principal}
		if !s.allow && slices.ContainsFunc(*r.Principal, func(p string) bool { return strings.HasSuffix(p, accountRoot) }) {
			return fsapi.Errorf(fsapi.Invalid, `there are no accounts to deny something to: give "*" or the names of users`)
		}
	case r.NotPrincipal != nil:
		if s.allow {
			return fsapi.Errorf(fsapi.Invalid, "NotPrincipal is valid only with Deny: with Allow it would allow everybody else")
		}
		s.principals = &patternList{not: true, list: *r.NotPrincipal}
	}
	if given && len(s.principals.list) == 0 {
		return fsapi.Errorf(fsapi.Invalid, "the list of principals is empty")
	}
	return nil
}

// readPatterns returns the patterns of an element or of its negated form, such as Action or NotAction. Exactly
// one of the two must be present.
func readPatterns(what string, in, out Strings) (patternList, error) {
	switch {
	case len(in) > 0 && len(out) > 0:
		return patternList{}, fsapi.Errorf(fsapi.Invalid, "%s and Not%s exclude each other", what, what)
	case len(in) == 0 && len(out) == 0:
		return patternList{}, fsapi.Errorf(fsapi.Invalid, "%s is missing", what)
	case len(out) > 0:
		return patternList{not: true, list: out}, nil
	}
	return patternList{list: in}, nil
}
