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
	"github.com/strakefs/strake/internal/core/textfile"
)

// MaxDocument is the most bytes of a policy's text, as AWS has it for a bucket.
const MaxDocument = 20 << 10

// Document is a policy that was read. It is not changed afterwards, and may be used by
// several goroutines.
type Document struct {
	statements []statement
	text       []byte
	written    time.Time // see WrittenAt
}

// Text is the policy as it was written.
func (d *Document) Text() []byte { return bytes.Clone(d.text) }

// statement is one rule.
type statement struct {
	allow      bool
	principals *names // nil: whoever has the policy
	actions    names  // in lower case
	resources  names
	conditions []condition
}

// names is a list of patterns, or with not all that matches none of them.
type names struct {
	not  bool
	list []string
}

// The forms of JSON in which a policy is written.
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
	// Strings is a string or a list of strings; numbers and truth values are taken as
	// their text, as people write them in conditions.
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
		if name != "*" && strings.ContainsAny(name, "*?$") || strings.HasPrefix(name, "arn:") && !strings.Contains(name, ":user/") && !strings.HasSuffix(name, accountRoot) {
			return fsapi.Errorf(fsapi.Invalid, `there is no principal %q: give "*", the name of a user or arn:aws:iam:::user/NAME`, name)
		}
	}
	return nil
}

// accountRoot ends the principal that stands for an account of AWS. Nobody signs in as it.
const accountRoot = ":root"

// ParseIdentity reads a policy for users and groups, which names no principal. An error is
// fsapi.Invalid and says what is wrong.
func ParseIdentity(text []byte) (*Document, error) { return parse(text, "") }

// ParseBucket reads the policy of a bucket, whose statements name principals and nothing
// outside of the bucket. Errors as ParseIdentity.
func ParseBucket(text []byte, bucket string) (*Document, error) { return parse(text, bucket) }

// current is the version of the language that has variables.
const current = "2012-10-17"

func parse(text []byte, bucket string) (*Document, error) {
	if len(text) > MaxDocument {
		return nil, fsapi.Errorf(fsapi.Invalid, "the policy has %d bytes; %d are the most", len(text), MaxDocument)
	}
	var raw rawDocument
	if err := readDocument(text, &raw); err != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "the policy is not understood: %w", err)
	}
	if raw.Version != "" && raw.Version != current && raw.Version != "2008-10-17" {
		return nil, fsapi.Errorf(fsapi.Invalid, "the policy has version %q: give %s", raw.Version, current)
	}
	if raw.Version != current && bytes.Contains(raw.Statement, []byte("${")) {
		return nil, fsapi.Errorf(fsapi.Invalid, "the policy has a variable, which means nothing without \"Version\": %q", current)
	}
	list := []json.RawMessage{raw.Statement}
	if len(raw.Statement) == 0 {
		return nil, fsapi.Errorf(fsapi.Invalid, "the policy has no statement")
	}
	at := bytes.Index(text, raw.Statement)
	if raw.Statement[0] != '{' {
		list = nil
		if err := strict(raw.Statement, &list); err != nil {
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
		d.statements, at = append(d.statements, s), at+len(one)
	}
	return d, nil
}

// readDocument decodes a policy, but for its statements. An error names the line.
func readDocument(text []byte, to *rawDocument) error {
	if err := strict(text, to); err != nil {
		return textfile.JSONError(text, 0, err)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	if err := unique(d); err != nil {
		return textfile.JSONError(text, int(d.InputOffset()), err)
	}
	return nil
}

func readStatement(text []byte, bucket string) (statement, error) {
	var raw rawStatement
	if err := strict(text, &raw); err != nil {
		return statement{}, err
	}
	return raw.read(bucket)
}

func strict(text []byte, to any) error {
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	if err := d.Decode(to); err != nil {
		return err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return json.Unmarshal(text, new(json.RawMessage)) // it says what follows the end, and where
	}
	return nil
}

// unique refuses a value of JSON in which a name stands twice: one of the two would be
// ignored, and with it perhaps a condition.
func unique(d *json.Decoder) error {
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
		if err := unique(d); err != nil {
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
	if s.actions, err = either("Action", r.Action, r.NotAction); err != nil {
		return s, err
	}
	if s.resources, err = either("Resource", r.Resource, r.NotResource); err != nil {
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
		s.principals = &names{list: *r.Principal}
		if !s.allow && slices.ContainsFunc(*r.Principal, func(p string) bool { return strings.HasSuffix(p, accountRoot) }) {
			return fsapi.Errorf(fsapi.Invalid, `there are no accounts to deny something to: give "*" or the names of users`)
		}
	case r.NotPrincipal != nil:
		if s.allow {
			return fsapi.Errorf(fsapi.Invalid, "NotPrincipal is valid only with Deny: with Allow it would allow everybody else")
		}
		s.principals = &names{not: true, list: *r.NotPrincipal}
	}
	if given && len(s.principals.list) == 0 {
		return fsapi.Errorf(fsapi.Invalid, "the list of principals is empty")
	}
	return nil
}

// either reads a list that is given by what is in it or by what is not.
func either(what string, in, out Strings) (names, error) {
	switch {
	case len(in) > 0 && len(out) > 0:
		return names{}, fsapi.Errorf(fsapi.Invalid, "%s and Not%s exclude each other", what, what)
	case len(in) == 0 && len(out) == 0:
		return names{}, fsapi.Errorf(fsapi.Invalid, "%s is missing", what)
	case len(out) > 0:
		return names{not: true, list: out}, nil
	}
	return names{list: in}, nil
}
