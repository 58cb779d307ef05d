package iam

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Administrator is the policy that allows everything.
const Administrator = "admin"

// builtin returns the predefined policies, which cannot be changed or deleted.
func builtin() map[string]*Document {
	allow := func(actions ...string) *Document {
		return &Document{
			statements: []statement{{
				allow:     true,
				actions:   patternList{list: strings.Fields(strings.ToLower(strings.Join(actions, " ")))},
				resources: patternList{list: []string{"*"}},
			}},
			text: allowPolicy(actions),
		}
	}
	return map[string]*Document{
		Administrator: allow("*"),
		"readwrite":   allow("s3:*"),
		"ownbuckets":  allow("s3:CreateBucket", "s3:ListAllMyBuckets"), // a bucket's creator owns it, and so has full access
		"readonly":    allow("s3:Get*", "s3:List*"),
		"writeonly":   allow("s3:PutObject", "s3:AbortMultipartUpload", "s3:ListMultipartUploadParts"),
	}
}

// Builtin reports whether name is a predefined policy.
func Builtin(name string) bool { return builtin()[name] != nil }

// allowPolicy returns the text of a policy that allows actions on all resources.
func allowPolicy(actions []string) []byte {
	b := []byte(`{"Version":"2012-10-17","Statement":[{"Effect":"Allow","Action":[`)
	for i, a := range actions {
		if i > 0 {
			b = append(b, ',')
		}
		b = append(append(append(b, '"'), a...), '"')
	}
	return append(b, `],"Resource":["*"]}]}`...)
}

// Policies returns the sorted names of all policies.
func (t *Table) Policies() []string { return slices.Sorted(maps.Keys(t.state().policies)) }

// Policy returns the text of a policy, or fsapi.NotExist.
func (t *Table) Policy(name string) ([]byte, error) {
	d := t.state().policies[name]
	if d == nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "there is no policy named %s (strake access-policy list shows them)", name)
	}
	return d.Text(), nil
}

// Flaws returns the flaws of a stored policy.
func (t *Table) Flaws(name string) []Flaw { return t.state().policies[name].Flaws() }

// PutPolicy adds or replaces a policy. The change applies at once to all users who have it.
func (t *Table) PutPolicy(ctx context.Context, name string, text []byte) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	if err := checkName("policy", name); err != nil && t.state().policies[name] == nil { // an imported one may have any name
		return err
	}
	if builtin()[name] != nil {
		return fsapi.Errorf(fsapi.Exist, "%s is built in and stays as it is: give yours another name", name)
	}
	d, err := ParseIdentity(text)
	if err == nil {
		err = d.CheckActions()
	}
	if err == nil {
		err = d.CheckDenials(t.state().policies[name])
	}
	if err != nil {
		return err
	}
	return t.put(ctx, policyPrefix+name, text)
}

// DeletePolicy removes a policy. It returns fsapi.NotEmpty while a user or group has it.
func (t *Table) DeletePolicy(ctx context.Context, name string) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	s := t.state()
	switch {
	case builtin()[name] != nil:
		return fsapi.Errorf(fsapi.NotPermitted, "%s is built in and cannot be deleted", name)
	case s.policies[name] == nil:
		return fsapi.Errorf(fsapi.NotExist, "there is no policy named %s (strake access-policy list shows them)", name)
	}
	for _, u := range s.users {
		if slices.Contains(u.Policies, name) {
			return fsapi.Errorf(fsapi.NotEmpty, "the user %s has the policy %s: remove it first", u.Name, name)
		}
	}
	for _, g := range s.groups {
		if slices.Contains(g.Policies, name) {
			return fsapi.Errorf(fsapi.NotEmpty, "the group %s has the policy %s: remove it first", g.Name, name)
		}
	}
	return t.drop(ctx, policyPrefix+name)
}
