package iam

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namekey"
)

// Records is the table's storage, normally the settings of the metadata. PutSetting and DeleteSetting return
// once the change is durable.
type Records interface {
	PutSetting(ctx context.Context, name string, value []byte) error
	DeleteSetting(ctx context.Context, name string) error
	Settings(ctx context.Context, prefix string, fn func(name string, value []byte) bool) error
}

// Names of records. All begin with RecordPrefix.
const (
	RecordPrefix = "iam/"
	userPrefix   = RecordPrefix + "user/"
	groupPrefix  = RecordPrefix + "group/"
	policyPrefix = RecordPrefix + "policy/"
	keyPrefix    = RecordPrefix + "key/"

	// limitedKeyPrefix hides keys with their own policy from releases that would ignore that policy.
	limitedKeyPrefix = RecordPrefix + "limited-key/"

	passwordPrefix = RecordPrefix + "password/"
	sharePrefix    = RecordPrefix + "folder-share/"
	// boundSharePrefix hides shares that follow their folder from releases that would use the original path.
	boundSharePrefix = RecordPrefix + "bound-share/"

	importMarkPrefix = RecordPrefix + "import-mark/"

	deletedUserPrefix = RecordPrefix + "deleted-user/"
	deletedKeyPrefix  = RecordPrefix + "deleted-key/"
)

// User is the stored record of a user.
type User struct {
	Name     string    `json:"name"`
	Uid      uint32    `json:"uid"`
	Gid      uint32    `json:"gid"`
	Groups   []string  `json:"groups,omitempty"`
	Policies []string  `json:"policies,omitempty"`
	Disabled bool      `json:"disabled,omitempty"`
	Created  time.Time `json:"created"`
	Imported bool      `json:"imported,omitempty"` // an Import created the user, and a later one may update them
	// KeyRevoked is when one of the user's access keys was last deleted or disabled.
	KeyRevoked time.Time `json:"key_revoked,omitzero"`
	// Joined records when SetUser added the user to each group. A group without an entry counts from the user's
	// creation.
	Joined map[string]time.Time `json:"joined,omitempty"`
}

// Group is a user group. Its members get its policies, and its gid as a supplementary group.
type Group struct {
	Name     string    `json:"name"`
	Gid      *uint32   `json:"gid,omitempty"` // nil: it has none in POSIX
	Policies []string  `json:"policies,omitempty"`
	Created  time.Time `json:"created"`
	Imported bool      `json:"imported,omitempty"` // as for a User
}

// Table holds all users, groups, access keys, policies and shares in memory. A change first stores its record
// and then publishes a new immutable state, so readers never wait for I/O or see a change that is not durable.
// Each record is written separately: there are no transactions. Table is safe for concurrent use.
type Table struct {
	records  Records
	storeKey []byte
	clock    clock.Clock
	guard    *Guard
	hasher   Hasher
	recent   recentPasswords
	fresh    func() error // see Require; may be nil
	tokens   TokenLookup  // see Issuers.UseTokens

	changing sync.Mutex // serializes changes and reloads
	mu       sync.RWMutex
	current  *state // replaced, never changed; guarded by mu
}

// state is an immutable snapshot of all records, with caches that are filled on demand.
type state struct {
	clock  clock.Clock
	tokens TokenLookup // nil: there are none

	users    map[string]User
	groups   map[string]Group
	policies map[string]*Document
	keys     map[string]keyRecord

	passwords map[string]passwordRecord
	factors   map[string]factorRecord
	guests    map[string]guestRecord
	smb       bool                    // see SMB
	shares    map[string]*shareRecord // by Share.record

	deletedUsers, deletedKeys map[string]tombstone
	importMarks               map[string]importMark // by KIND/NAME

	// byRecipient indexes the shares in force. It is built on first use, and clone does not copy it.
	indexed     sync.Once
	byRecipient map[Recipient][]*receivedShare

	generation uint64 // see Table.Generation

	// secrets caches the unsealed secrets by key id. clone does not copy it.
	secrets sync.Map
}

// Open loads the table. storeKey seals the secrets; the table retains the slice.
func Open(ctx context.Context, r Records, storeKey []byte, c clock.Clock) (*Table, error) {
	t := &Table{records: r, storeKey: storeKey, clock: c, guard: newGuard(c)}
	return t, t.Reload(ctx)
}

// Reload reads the records again, as after another server has changed them.
func (t *Table) Reload(ctx context.Context) error {
	t.changing.Lock() // otherwise the new state could miss a concurrent change
	defer t.changing.Unlock()
	s := &state{clock: t.clock, tokens: t.tokens, users: map[string]User{}, groups: map[string]Group{}, policies: builtin(), keys: map[string]keyRecord{}}
	s.deletedUsers, s.deletedKeys = map[string]tombstone{}, map[string]tombstone{}
	s.passwords, s.shares = map[string]passwordRecord{}, map[string]*shareRecord{}
	s.factors, s.guests = map[string]factorRecord{}, map[string]guestRecord{}
	s.importMarks = map[string]importMark{}
	var bad error
	err := t.records.Settings(ctx, RecordPrefix, func(name string, value []byte) bool {
		if err := s.read(name, value); err != nil {
			bad = fsapi.Wrap(fsapi.Corrupt, err, "read "+name)
		}
		return bad == nil
	})
	if err == nil {
		err = bad
	}
	if err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current = s
	return nil
}

func (s *state) read(name string, value []byte) (err error) {
	switch {
	case strings.HasPrefix(name, userPrefix):
		err = readInto(s.users, name[len(userPrefix):], value)
	case strings.HasPrefix(name, groupPrefix):
		err = readInto(s.groups, name[len(groupPrefix):], value)
	case strings.HasPrefix(name, keyPrefix):
		err = readInto(s.keys, name[len(keyPrefix):], value)
	case strings.HasPrefix(name, limitedKeyPrefix):
		err = s.readLimitedKey(name[len(limitedKeyPrefix):], value)
	case strings.HasPrefix(name, factorPrefix):
		err = readInto(s.factors, name[len(factorPrefix):], value)
	case strings.HasPrefix(name, guestPrefix):
		err = readInto(s.guests, name[len(guestPrefix):], value)
	case name == smbRecord:
		err = json.Unmarshal(value, &s.smb)
	case strings.HasPrefix(name, passwordPrefix):
		err = readInto(s.passwords, name[len(passwordPrefix):], value)
	case strings.HasPrefix(name, sharePrefix), strings.HasPrefix(name, boundSharePrefix):
		s.shares[name], err = readShare(value)
	case strings.HasPrefix(name, deletedUserPrefix):
		err = readInto(s.deletedUsers, name[len(deletedUserPrefix):], value)
	case strings.HasPrefix(name, deletedKeyPrefix):
		err = readInto(s.deletedKeys, name[len(deletedKeyPrefix):], value)
	case strings.HasPrefix(name, importMarkPrefix):
		err = readInto(s.importMarks, name[len(importMarkPrefix):], value)
	case strings.HasPrefix(name, policyPrefix):
		s.policies[name[len(policyPrefix):]], err = ParseIdentity(value)
	}
	return err
}

func readInto[T any](m map[string]T, name string, value []byte) error {
	var v T
	err := json.Unmarshal(value, &v)
	m[name] = v
	return err
}

func (t *Table) state() *state {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.current
}

// clone returns a copy that may be modified until it is published.
func (s *state) clone() *state {
	return &state{
		clock: s.clock, tokens: s.tokens,
		users: maps.Clone(s.users), groups: maps.Clone(s.groups), policies: maps.Clone(s.policies), keys: maps.Clone(s.keys),
		passwords: maps.Clone(s.passwords), smb: s.smb, shares: maps.Clone(s.shares),
		factors: maps.Clone(s.factors), guests: maps.Clone(s.guests), importMarks: maps.Clone(s.importMarks),
		deletedUsers: maps.Clone(s.deletedUsers), deletedKeys: maps.Clone(s.deletedKeys), generation: s.generation + 1,
	}
}

// Generation grows with every change that is made through the table, once that is stored.
func (t *Table) Generation() uint64 { return t.state().generation }

// put stores a record and then publishes a state that includes it. REQUIRES changing.
func (t *Table) put(ctx context.Context, name string, v any) error {
	text, ok := v.([]byte)
	if !ok {
		var err error
		if text, err = json.Marshal(v); err != nil {
			return fsapi.Wrap(fsapi.Other, err, "encode "+name)
		}
	}
	if err := t.records.PutSetting(ctx, name, text); err != nil {
		return err
	}
	next := t.state().clone()
	if err := next.read(name, text); err != nil {
		return err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current = next
	return nil
}

// drop deletes a record and then publishes a state without it. REQUIRES changing.
func (t *Table) drop(ctx context.Context, name string) error {
	if err := t.records.DeleteSetting(ctx, name); err != nil {
		return err
	}
	next := t.state().clone()
	delete(next.users, strings.TrimPrefix(name, userPrefix))
	delete(next.groups, strings.TrimPrefix(name, groupPrefix))
	delete(next.policies, strings.TrimPrefix(name, policyPrefix))
	delete(next.keys, strings.TrimPrefix(name, keyPrefix))
	delete(next.keys, strings.TrimPrefix(name, limitedKeyPrefix))
	delete(next.factors, strings.TrimPrefix(name, factorPrefix))
	delete(next.guests, strings.TrimPrefix(name, guestPrefix))
	delete(next.passwords, strings.TrimPrefix(name, passwordPrefix))
	delete(next.shares, name)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.current = next
	return nil
}

// checkName refuses names that do not fit into ARNs, Basic credentials and paths.
func checkName(what, name string) error {
	ok := name != "" && utf8.RuneCountInString(name) <= 64 && len(name) <= fsapi.MaxName && name != "." && name != ".."
	for _, c := range name {
		ok = ok && (isNameChar(c) || namekey.Alphanumeric(c))
	}
	if !ok {
		return fsapi.Errorf(fsapi.Invalid, "the name %q of a %s: give 1 to 64 letters, digits and + = , . @ _ -", name, what)
	}
	return nil
}

func isNameChar(c rune) bool {
	return c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9' || strings.ContainsRune("+=,.@_-", c)
}

// Empty reports whether there are no users.
func (t *Table) Empty() bool { return len(t.state().users) == 0 }

// Users returns all users, sorted by name.
func (t *Table) Users() []User { return sorted(t.state().users) }

// Groups returns all groups, sorted by name.
func (t *Table) Groups() []Group { return sorted(t.state().groups) }

func sorted[T any](m map[string]T) []T {
	list := make([]T, 0, len(m))
	for _, name := range slices.Sorted(maps.Keys(m)) {
		list = append(list, m[name])
	}
	return list
}

// CreateUser adds a user. It returns fsapi.Exist if a user or an access key has the name.
func (t *Table) CreateUser(ctx context.Context, u User) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	if err := checkName("user", u.Name); err != nil {
		return err
	}
	if _, ok := t.state().users[u.Name]; ok {
		return fsapi.Errorf(fsapi.Exist, "there is a user named %s already", u.Name)
	}
	if k, ok := t.state().keys[u.Name]; ok {
		return fsapi.Errorf(fsapi.Exist, "%s is an access key of %s, who signs in with that name: choose another", u.Name, k.User)
	}
	return t.putUser(ctx, u)
}

func (t *Table) putUser(ctx context.Context, u User) error {
	s := t.state()
	for _, g := range u.Groups {
		if _, ok := s.groups[g]; !ok {
			return fsapi.InField("groups", fsapi.Errorf(fsapi.NotExist, "there is no group named %s (strake group create makes one)", g))
		}
	}
	if err := s.checkPoliciesExist(u.Policies); err != nil {
		return err
	}
	if u.Created.IsZero() {
		u.Created = t.nowAfter(s.deletedUsers[u.Name].Deleted)
	}
	return t.put(ctx, userPrefix+u.Name, u)
}

// checkPoliciesExist returns fsapi.NotExist if any of the named policies is missing.
func (s *state) checkPoliciesExist(policies []string) error {
	for _, p := range policies {
		if s.policies[p] == nil {
			return fsapi.InField("policies", fsapi.Errorf(fsapi.NotExist, "there is no policy named %s (strake access-policy list shows them)", p))
		}
	}
	return nil
}

func noUser(name string) error {
	return fsapi.Errorf(fsapi.NotExist, "there is no user named %s (strake user list shows them)", name)
}

// User looks up a user, or returns fsapi.NotExist.
func (t *Table) User(name string) (User, error) {
	u, ok := t.state().users[name]
	if !ok {
		return u, noUser(name)
	}
	return u, nil
}

// SetUser calls change with a copy of the user, and stores the result. Changes to Name and Joined are ignored.
func (t *Table) SetUser(ctx context.Context, name string, change func(*User)) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	u, ok := t.state().users[name]
	if !ok {
		return noUser(name)
	}
	u.Groups, u.Policies = slices.Clone(u.Groups), slices.Clone(u.Policies)
	change(&u)
	was := t.state().users[name]
	u.Name, u.Joined = name, map[string]time.Time{}
	for _, g := range u.Groups {
		if !slices.Contains(was.Groups, g) {
			u.Joined[g] = t.clock.Now()
		} else if at, ok := was.Joined[g]; ok {
			u.Joined[g] = at
		}
	}
	return t.putUser(ctx, u)
}

// DeleteUser removes a user with their keys, password and shares. A later user of the name has another Account.
func (t *Table) DeleteUser(ctx context.Context, name string) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	s := t.state()
	if _, ok := s.users[name]; !ok {
		return GuestsOf(t).release(ctx, name)
	}
	for id, k := range s.keys {
		if k.User != name {
			continue
		}
		if err := t.dropKey(ctx, id); err != nil {
			return err
		}
	}
	if _, ok := s.passwords[name]; ok {
		if err := t.drop(ctx, passwordPrefix+name); err != nil {
			return err
		}
	}
	if _, ok := s.factors[name]; ok {
		if err := t.drop(ctx, factorPrefix+name); err != nil {
			return err
		}
	}
	if err := t.dropShares(ctx, func(sh *Share) bool { return sh.To.User == name || sh.By == name }); err != nil {
		return err
	}
	if err := t.retire(ctx, name); err != nil {
		return err
	}
	return t.drop(ctx, userPrefix+name)
}

// CreateGroup adds a group. It returns fsapi.Exist if the name is taken.
func (t *Table) CreateGroup(ctx context.Context, g Group) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	g.Name = namekey.Normal(g.Name)
	if err := checkName("group", g.Name); err != nil {
		return err
	}
	if _, ok := t.state().groups[g.Name]; ok {
		return fsapi.Errorf(fsapi.Exist, "there is a group named %s already", g.Name)
	}
	g.Created = t.clock.Now()
	return t.putGroup(ctx, g)
}

// SetGroup calls change with a copy of the group, and stores the result. A change to Name is ignored.
func (t *Table) SetGroup(ctx context.Context, name string, change func(*Group)) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	g, ok := t.state().groups[name]
	if !ok {
		return noGroup(name)
	}
	g.Policies = slices.Clone(g.Policies)
	change(&g)
	g.Name = name
	return t.putGroup(ctx, g)
}

func (t *Table) putGroup(ctx context.Context, g Group) error {
	if err := t.state().checkPoliciesExist(g.Policies); err != nil {
		return err
	}
	return t.put(ctx, groupPrefix+g.Name, g)
}

func noGroup(name string) error {
	return fsapi.Errorf(fsapi.NotExist, "there is no group named %s (strake group list shows them)", name)
}

// DeleteGroup removes a group and the shares that it has received. It returns fsapi.NotEmpty if it has members.
func (t *Table) DeleteGroup(ctx context.Context, name string) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	s := t.state()
	if _, ok := s.groups[name]; !ok {
		return noGroup(name)
	}
	for _, u := range s.users {
		if slices.Contains(u.Groups, name) {
			return fsapi.Errorf(fsapi.NotEmpty, "%s is a member of the group %s: take every member out first", u.Name, name)
		}
	}
	if err := t.dropShares(ctx, func(sh *Share) bool { return sh.To.Group == name }); err != nil {
		return err
	}
	return t.drop(ctx, groupPrefix+name)
}
