package iam

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Import holds the users, groups, access keys and policies to copy from another server. It can be used once.
type Import struct {
	Policies []ImportedPolicy
	Groups   []ImportedGroup
	Users    []ImportedUser
	Keys     []ImportedKey

	DryRun bool
	// Replace updates what an earlier import made, even if it was changed here since.
	Replace bool
	// Source identifies the other server. If it is set, items from earlier imports track that server: they are
	// updated unless they were changed here, and users and keys that it has deleted are disabled. If it is
	// empty, existing items change only with Replace.
	Source string
}

// Remarks are the annotations that the converter attaches to one item of an Import.
type Remarks struct {
	Notes    []string // for the report
	Obstacle string   // if set, the item is skipped for this reason
	Optional bool     // other imports from the source may lack the item, which does not mean that it was deleted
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

// ImportedUser is a user of an Import. Its groups must be in the import, and so must policies that are not
// built in.
type ImportedUser struct {
	User
	Remarks
}

// ImportedKey is an access key of a user of an Import. It may have expired.
type ImportedKey struct {
	AccessKey
	Policy []byte // restricts the key's rights; may be nil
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
	Disabled  Result = "disabled"  // the source has deleted it
	OnlyHere  Result = "only here" // it or its user came from an earlier import, but this one lacks it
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

// Importable reports whether name is valid for an imported user, group or policy. It is more lenient than
// CreateUser, and accepts any name that works in the records, accounts and policy variables of every release.
func Importable(name string) bool {
	return printable(name) && !reserved(name) && !strings.ContainsAny(name, "/"+accountMark)
}

func printable(name string) bool {
	return name != "" && len(name) <= maxImportedName && utf8.ValidString(name) && !strings.ContainsFunc(name, unicode.IsControl)
}

// importRun holds the state of one call of Import.Into.
type importRun struct {
	*Import
	t      *Table
	report []Outcome
	done   map[[2]string]Result // by kind and name
	stale  map[[2]string]bool   // policies and groups that changed at the source and could not be updated
}

// step is the plan for one item.
type step struct {
	kind, name string
	Remarks
	exists    bool
	has, want string // the digests of the stored and of the imported item
	disabled  bool   // at the source
	stale     bool   // it depends on an item in importRun.stale
	write     func() error
}

// skipIf marks the item as left out if blocked is true. The first reason is kept.
func (s *step) skipIf(blocked bool, format string, args ...any) {
	if blocked && s.Obstacle == "" {
		s.Obstacle = fmt.Sprintf(format, args...)
	}
}

// Into applies the import to a table, and reports the outcome for each item. An item that depends on a skipped
// one is skipped too, because a missing policy might have denied something. Records are written after their
// dependencies, so a failed import can be repeated.
func (im *Import) Into(ctx context.Context, t *Table) ([]Outcome, error) {
	t.changing.Lock()
	defer t.changing.Unlock()
	r := &importRun{Import: im, t: t, done: map[[2]string]Result{}, stale: map[[2]string]bool{}}
	var plans []func() step // lazy, because each step depends on the results of the earlier ones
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
		if err := r.apply(ctx, plan()); err != nil {
			return nil, err
		}
	}
	if err := r.leftovers(ctx); err != nil {
		return nil, err
	}
	return r.report, nil
}

// apply writes or skips one item, and adds it to the report.
func (r *importRun) apply(ctx context.Context, s step) error {
	_, twice := r.done[[2]string{s.kind, s.name}]
	s.skipIf(twice, "another %s of the import has this name", s.kind)
	s.skipIf(!printable(s.name) || s.kind != "key" && !Importable(s.name), "the name is too long, or has characters that cannot be stored")
	mark, followed := r.followed(s.kind, s.name)
	untouched := followed && mark.Digest == s.has
	s.skipIf(s.exists && s.has != s.want && !r.Replace && !untouched, "it differs from the one here, which stays: --replace replaces it")
	result := Created
	switch {
	case s.Obstacle != "":
		result, s.Notes = LeftOut, append([]string{s.Obstacle}, s.Notes...)
	case s.exists && s.has == s.want:
		result = Unchanged
	case s.exists:
		result = Replaced
	}
	var err error
	if !r.DryRun && (result == Created || result == Replaced) {
		err = s.write()
	}
	if err == nil && result != LeftOut {
		err = r.mark(ctx, s.kind, s.name, importMark{Source: cmp.Or(r.Source, mark.Source), Digest: s.want, Optional: s.Optional})
	}
	// An item that cannot be updated must not keep rights that the source has removed.
	if result == LeftOut && followed && !twice && (s.disabled || s.stale || untouched && s.has != s.want) {
		var did bool
		if did, err = r.disable(ctx, s.kind, s.name); did {
			s.Notes = append(s.Notes, "its rights have changed at the source, so the one here is disabled")
		}
		r.stale[[2]string{s.kind, s.name}] = !did
	}
	if err != nil {
		return fsapi.Errorf(fsapi.KindOf(err), "import the %s %s: %w. Run the import again to go on", s.kind, s.name, err)
	}
	r.done[[2]string{s.kind, s.name}] = result
	r.report = append(r.report, Outcome{s.kind, s.name, result, s.Notes})
	return nil
}

// need skips a step unless the named items were imported successfully, or are built-in policies.
func (r *importRun) need(s *step, kind string, names ...string) {
	for _, name := range names {
		result, ok := r.done[[2]string{kind, name}]
		s.stale = s.stale || r.stale[[2]string{kind, name}]
		s.skipIf(result == LeftOut || !ok && (kind != "policy" || !Builtin(name)), "it needs the %s %s, which is left out", kind, name)
	}
}

func (r *importRun) policy(ctx context.Context, p *ImportedPolicy) step {
	now := r.t.state()
	old := now.policies[p.Name]
	s := step{kind: "policy", name: p.Name, Remarks: p.Remarks, exists: old != nil, has: r.storedDigest("policy", p.Name), want: r.digest(p.Text)}
	_, err := ParseIdentity(p.Text)
	s.skipIf(err != nil, "%v", err)
	s.skipIf(Builtin(p.Name) || p.Name == PrivateFolder, "Strake has its own policy of this name")
	if s.exists && s.has != s.want {
		holder := now.nativeHolder(p.Name)
		s.skipIf(holder != "", "%s has another policy of this name here: give that one another name", holder)
	}
	s.write = func() error { return r.t.put(ctx, policyPrefix+p.Name, p.Text) }
	return s
}

// nativeHolder describes a user or group that has the policy and was not imported. It returns "" if there is
// none.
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
	s := step{kind: "group", name: g.Name, Remarks: g.Remarks, exists: exists, has: r.storedDigest("group", g.Name), want: r.digest(sortedCopy(g.Policies))}
	s.skipIf(exists && !old.Imported, "there is a group of this name that no import made: delete it, or rename the other")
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
	s := step{kind: "user", name: u.Name, Remarks: u.Remarks, exists: exists, disabled: u.Disabled}
	s.has, s.want = r.storedDigest("user", u.Name), r.userDigest(&u.User)
	s.skipIf(exists && !old.Imported, "there is a user of this name that no import made: delete it, or give this one a key by hand")
	k, taken := now.keys[u.Name]
	s.skipIf(taken && !exists, "%s is an access key of %s here", u.Name, k.User)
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
	s := step{kind: "key", name: k.ID, Remarks: k.Remarks, exists: exists, disabled: k.Disabled}
	s.has, s.want = r.storedDigest("key", k.ID), r.keyDigest(&k.AccessKey, k.Policy)
	r.need(&s, "user", k.User)
	s.skipIf(exists && old.User != k.User, "%s has a key of this id here", old.User)
	s.skipIf(strings.Contains(k.ID, ","), "a signature cannot name an id with a comma")
	s.skipIf(len(k.Secret) < minSecret, "its secret has fewer than %d characters", minSecret)
	if k.Policy != nil {
		_, err := ParseIdentity(k.Policy)
		s.skipIf(err != nil, "its own policy: %v", err)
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

// belongsTo reports whether the key belongs to the user who was created at the given time. An earlier release
// does not see limited keys, and leaves them behind when it deletes their user.
func (k *keyRecord) belongsTo(created time.Time) bool {
	return k.Policy == nil || k.UserCreated.Equal(created)
}
