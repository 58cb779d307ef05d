package iam

import (
	"context"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"
	"time"
)

// tombstone records when a user or an access key of a name was last deleted.
type tombstone struct {
	Deleted time.Time `json:"deleted"`
	// Uids are those whose buckets the users of the name owned, by Table.Named.
	Uids []uint32 `json:"uids,omitempty"`
}

// accountMark separates a name from the suffix that tells its holders apart. No name has it.
const accountMark = "#"

// account is the name itself until a user of that name is deleted, and then a new string each time.
func (s *state) account(name string) string {
	if gone, ok := s.deletedUsers[name]; ok {
		return name + accountMark + strconv.FormatInt(gone.Deleted.UnixNano(), 36)
	}
	return name
}

// Account is what to record, and to compare by equality, as the owner of a bucket, an upload or a
// lock. Unlike the name, it is not passed on to a later user. Empty for Nobody.
func (who *Identity) Account() string { return who.account }

// AccountNumber is Account as an fsapi.Cred has it: a hash with the top bit set, or 0 for Nobody. It is stored.
func (who *Identity) AccountNumber() uint64 { return AccountNumber(who.account) }

// AccountNumber is Identity.AccountNumber for an account, such as one of Table.Account.
func AccountNumber(account string) uint64 {
	if account == "" {
		return 0
	}
	h := fnv.New64a()
	_, _ = h.Write([]byte(account)) // never fails
	return h.Sum64() | 1<<63
}

// Account is Identity.Account of the user who has a name now.
func (t *Table) Account(name string) string { return t.state().account(name) }

// AccountName is the user's name in an account, for display.
func AccountName(account string) string {
	name, _, _ := strings.Cut(account, accountMark)
	return name
}

// Retire keeps the next user of a name from inheriting what is recorded under it. DeleteUser does
// this itself; Retire is for owners without a record here. It does nothing while the user exists.
func (t *Table) Retire(ctx context.Context, name string) error {
	t.changing.Lock()
	defer t.changing.Unlock()
	if _, ok := t.state().users[name]; ok || !Importable(name) {
		return nil
	}
	return t.retire(ctx, name)
}

// retire writes the tombstone of a user. REQUIRES changing.
func (t *Table) retire(ctx context.Context, name string) error {
	s := t.state()
	u, gone := s.users[name], s.deletedUsers[name]
	gone.Deleted = t.nowAfter(u.Created, gone.Deleted)
	if u.Name != "" && s.named(u.Uid) == s.account(name) {
		gone.Uids = append(slices.Clone(gone.Uids), u.Uid)
	}
	return t.put(ctx, deletedUserPrefix+name, gone)
}

// nowAfter is the present time, but later than the given ones even if the clock was set back.
func (t *Table) nowAfter(times ...time.Time) time.Time {
	now := t.clock.Now().Round(0)
	for _, earlier := range times {
		if !now.After(earlier) {
			now = earlier.Add(time.Nanosecond)
		}
	}
	return now
}

// WrittenAt is a copy of a bucket policy that knows when it was stored. A principal given by name
// gains nothing from it if a user of that name was deleted since; denials keep holding for the name.
// A policy without this time counts as older than every deletion.
func (d *Document) WrittenAt(t time.Time) *Document {
	c := *d
	c.written = t
	return &c
}

// SignedAfterDeletion reports whether a signature of a time, in whole seconds, can have been made
// with the identity's key, and not with a deleted key of the same id and secret.
func (who *Identity) SignedAfterDeletion(signed time.Time) bool {
	if who.state == nil {
		return true
	}
	gone, ok := who.state.deletedKeys[who.Key]
	return !ok || signed.After(gone.Deleted)
}
