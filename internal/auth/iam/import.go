package iam

import (
	"bytes"
	"context"
	"crypto/subtle"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Import is the users, groups, access keys and policies of another server. It is used once.
type Import struct {
	Policies []ImportedPolicy
	Groups   []ImportedGroup
	Users    []ImportedUser
	Keys     []ImportedKey

	DryRun bool
	// Replace updates what an earlier import made. Without it, nothing that exists is changed.
	Replace bool
}

// Remarks are what the source of an import says about one item.
type Remarks struct {
	Notes    []string // for the report
	Obstacle string   // why the item is left out; empty: nothing
}

// ImportedPolicy is an access policy of an Import.
type ImportedPolicy struct {
	Name string
	Text []byte
	Remarks
}

// ImportedGroup is a group of an Import. Its policies are built in, or part of the import.
type ImportedGroup struct {
	Group
	Remarks
}

// ImportedUser is a user of an Import, as are the user's groups. The policies are as for ImportedGroup.
type ImportedUser struct {
	User
	Remarks
}

// ImportedKey is an access key of a user of an Import. It may have expired.
type ImportedKey struct {
	AccessKey
	Policy []byte // must allow, too; nil: none
	Remarks
}

// Result is what an import did with an item.
type Result string

// The results.
const (
	Created   Result = "created"
	Replaced  Result = "replaced"
	Unchanged Result = "unchanged"
	LeftOut   Result = "left out"
	OnlyHere  Result = "only here" // an earlier import made it or its user, and this one does not have it
)

// Outcome is one line of the report of an import.
type Outcome struct {
	Kind   string // policy, group, user or key
	Name   string
	Result Result
	Notes  []string
}

// maxImportedName bounds the names and key ids of an import, in bytes.
const maxImportedName = 255

// Importable reports whether an import can give a user, a group or a policy a name. It takes more names than
// CreateUser does: all that records, accounts and policy variables of every release can carry.
func Importable(name string) bool {
	return printable(name) && !reserved(name) && !strings.ContainsAny(name, "/"+accountMark)
}

func printable(name string) bool {
	return name != "" && len(name) <= maxImportedName && utf8.ValidString(name) && !strings.ContainsFunc(name, unicode.IsControl)
}

// importRun is an import under way.
type importRun struct {
	*Import
	t      *Table
	report []Outcome
	done   map[[2]string]Result // by kind and name
}

// step is the plan for one item.
type step struct {
	kind, name string
	Remarks
	exists, same bool
	write        func() error
}

// block keeps the first reason to leave the item out.
func (s *step) block(blocked bool, format string, args ...any) {
	if blocked && s.Obstacle == "" {
		s.Obstacle = fmt.Sprintf(format, args...)
	}
}

// Into stores the import in a table. Whatever needs an item that is left out is left out too, as a missing policy may
// have denied something. Each record is written after those it needs, so an import that fails can be repeated.
func (im *Import) Into(ctx context.Context, t *Table) ([]Outcome, error) {
	t.changing.Lock()
	defer t.changing.Unlock()
	r := &importRun{Import: im, t: t, done: map[[2]string]Result{}}
	var plans []func() step // each is made once those before it are carried out
	for i := range im.Policies {
		plans = append(plans, func() step { return r.policy(ctx, &im.Policies[i]) })
	}
	for i := range im.Groups {
		plans = append(plans, func() step { return r.group(ctx, &im.Groups[i]) })
	}
	for i := range im.Users {
		plans = append(plans, func() step { return r.user(ctx, &im.Users[i]) })
	}
	for i := range im.Keys {
		plans = append(plans, func() step { return r.key(ctx, &im.Keys[i]) })
	}
	for _, plan := range plans {
		if err := r.take(plan()); err != nil {
			return nil, err
		}
	}
	r.leftovers()
	return r.report, nil
}

func (r *importRun) take(s step) error {
	_, twice := r.done[[2]string{s.kind, s.name}]
	s.block(twice, "another %s of the import has this name", s.kind)
	s.block(!printable(s.name) || s.kind != "key" && !Importable(s.name), "the name is too long, or has characters that cannot be stored")
	s.block(s.exists && !s.same && !r.Replace, "it differs from the one here, which stays: 'strake user import --replace' replaces it")
	result := Created
	switch {
	case s.Obstacle != "":
		result, s.Notes = LeftOut, append([]string{s.Obstacle}, s.Notes...)
	case s.exists && s.same:
		result = Unchanged
	case s.exists:
		result = Replaced
	}
	if !r.DryRun && (result == Created || result == Replaced) {
		if err := s.write(); err != nil {
			return fsapi.Errorf(fsapi.KindOf(err), "import the %s %s: %w. Run the import again to go on", s.kind, s.name, err)
		}
	}
	r.done[[2]string{s.kind, s.name}] = result
	r.report = append(r.report, Outcome{s.kind, s.name, result, s.Notes})
	return nil
}

// need blocks a step unless some items are in the table as the import has them.
func (r *importRun) need(s *step, kind string, names ...string) {
	for _, name := range names {
		result, ok := r.done[[2]string{kind, name}]
		s.block(result == LeftOut || !ok && (kind != "policy" || !Builtin(name)), "it needs the %s %s, which is left out", kind, name)
	}
}

func sameSet(a, b []string) bool {
	return slices.Equal(slices.Sorted(slices.Values(a)), slices.Sorted(slices.Values(b)))
}

func (r *importRun) policy(ctx context.Context, p *ImportedPolicy) step {
	now := r.t.state()
	old := now.policies[p.Name]
	s := step{kind: "policy", name: p.Name, Remarks: p.Remarks, exists: old != nil, same: old != nil && bytes.Equal(old.text, p.Text)}
	_, err := ParseIdentity(p.Text)
	s.block(err != nil, "%v", err)
	s.block(Builtin(p.Name) || p.Name == PrivateFolder, "Strake has its own policy of this name")
	if s.exists && !s.same {
		holder := now.nativeHolder(p.Name)
		s.block(holder != "", "%s has another policy of this name here: give that one another name", holder)
	}
	s.write = func() error { return r.t.put(ctx, policyPrefix+p.Name, p.Text) }
	return s
}

// nativeHolder is a user or a group that has a policy and was not imported; empty: none.
func (s *state) nativeHolder(policy string) string {
	for _, u := range sorted(s.users) {
		if !u.Imported && slices.Contains(u.Policies, policy) {
			return "the user " + u.Name
		}
	}
	for _, g := range sorted(s.groups) {
		if !g.Imported && slices.Contains(g.Policies, policy) {
			return "the group " + g.Name
		}
	}
	return ""
}

func (r *importRun) group(ctx context.Context, g *ImportedGroup) step {
	old, exists := r.t.state().groups[g.Name]
	s := step{kind: "group", name: g.Name, Remarks: g.Remarks, exists: exists, same: sameSet(old.Policies, g.Policies)}
	s.block(exists && !old.Imported, "there is a group of this name that no import made: delete it, or rename the other")
	r.need(&s, "policy", g.Policies...)
	s.write = func() error {
		if !exists {
			old = Group{Name: g.Name, Imported: true, Created: r.t.clock.Now()}
		}
		old.Policies = g.Policies
		return r.t.putGroup(ctx, old)
	}
	return s
}

func (r *importRun) user(ctx context.Context, u *ImportedUser) step {
	now := r.t.state()
	old, exists := now.users[u.Name]
	s := step{kind: "user", name: u.Name, Remarks: u.Remarks, exists: exists}
	s.same = sameSet(old.Policies, u.Policies) && sameSet(old.Groups, u.Groups) && old.Disabled == u.Disabled
	s.block(exists && !old.Imported, "there is a user of this name that no import made: delete it, or give this one a key by hand")
	k, taken := now.keys[u.Name]
	s.block(taken && !exists, "%s is an access key of %s here", u.Name, k.User)
	r.need(&s, "policy", u.Policies...)
	r.need(&s, "group", u.Groups...)
	s.write = func() error {
		if !exists {
			old = User{Name: u.Name, Uid: u.Uid, Gid: u.Gid, Imported: true}
		}
		old.Policies, old.Groups, old.Disabled = u.Policies, u.Groups, u.Disabled
		return r.t.putUser(ctx, old)
	}
	return s
}

func (r *importRun) key(ctx context.Context, k *ImportedKey) step {
	old, exists := r.t.state().keys[k.ID]
	s := step{kind: "key", name: k.ID, Remarks: k.Remarks, exists: exists, same: exists && r.sameKey(&old, k)}
	r.need(&s, "user", k.User)
	s.block(exists && old.User != k.User, "%s has a key of this id here", old.User)
	s.block(strings.Contains(k.ID, ","), "a signature cannot name an id with a comma")
	s.block(len(k.Secret) < minSecret, "its secret has fewer than %d characters", minSecret)
	if k.Policy != nil {
		_, err := ParseIdentity(k.Policy)
		s.block(err != nil, "its own policy: %v", err)
	}
	s.write = func() error {
		if exists {
			if err := r.t.revokeKey(ctx, &old); err != nil {
				return err
			}
		}
		rec := keyRecord{
			ID: k.ID, User: k.User, Secret: sealSecret(r.t.storeKey, k.ID, k.Secret), Note: k.Note,
			Expires: k.Expires, Disabled: k.Disabled, Created: r.t.clock.Now(),
		}
		if k.Policy != nil {
			rec.Policy, rec.UserCreated = k.Policy, r.t.state().users[k.User].Created
		}
		return r.t.put(ctx, rec.record(), rec)
	}
	return s
}

func (r *importRun) sameKey(old *keyRecord, k *ImportedKey) bool {
	secret, err := old.unseal(r.t.storeKey)
	return err == nil && subtle.ConstantTimeCompare([]byte(secret), []byte(k.Secret)) == 1 && old.Disabled == k.Disabled &&
		old.Expires.Equal(k.Expires) && bytes.Equal(old.Policy, k.Policy) && old.isOf(r.t.state().users[k.User].Created)
}

// isOf reports whether a key belongs to the user of its name who was created at a time. An earlier release
// deletes a user without the keys that it does not see.
func (k *keyRecord) isOf(created time.Time) bool {
	return k.Policy == nil || k.UserCreated.Equal(created)
}

// leftovers reports the users and keys that may have been deleted at the source since an earlier import.
func (r *importRun) leftovers() {
	now := r.t.state()
	for _, u := range sorted(now.users) {
		if _, ok := r.done[[2]string{"user", u.Name}]; u.Imported && !ok {
			r.report = append(r.report, Outcome{"user", u.Name, OnlyHere, []string{"it is not in this import, and stays: 'strake user delete' removes it"}})
		}
	}
	for _, k := range sorted(now.keys) {
		_, ok := r.done[[2]string{"key", k.ID}]
		if _, withUser := r.done[[2]string{"user", k.User}]; !ok && withUser && now.users[k.User].Imported {
			r.report = append(r.report, Outcome{"key", k.ID, OnlyHere, []string{"it is not in this import, and stays: 'strake access-key delete' removes it"}})
		}
	}
}
