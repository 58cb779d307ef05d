package iam

import (
	"context"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A user name can be reused after a deletion, and the new user must inherit nothing. Ownership is therefore
// recorded by account, a string that differs for each successive user of a name.

// tombstone records the last deletion of a user name or access key id.
type tombstone struct {
	Deleted time.Time `json:"deleted"`
	// Uids lists the uids through which the deleted users owned buckets. See Table.AccountOfUid.
	Uids []uint32 `json:"uids,omitempty"`
}

// accountMark separates the name from the suffix in an account. User names cannot contain it.
const accountMark = "#"

// account returns the name itself if no user of that name was ever deleted, and otherwise appends the time of
// the last deletion.
func (s *state) account(name string) string {
	if gone, ok := s.deletedUsers[name]; ok {
		return name + accountMark + strconv.FormatInt(gone.Deleted.UnixNano(), 36)
	}
	return name
}

// Account returns the string to record as the owner of a bucket, upload or lock. Unlike the name, it is never
// reused for a later user. It is empty for Nobody.
func (who *Identity) Account() string { return who.account }

// AccountNumber returns the account as a number for fsapi.Cred: a hash with the top bit set, or 0 for Nobody.
// The number is stored, so the hash function must not change.
func (who *Identity) AccountNumber() uint64 { return AccountNumber(who.account) }

// AccountNumber converts an account to a number, as Identity.AccountNumber does.
func AccountNumber(account string) uint64 {
	if account == "" {
		return 0
	}
	h := fnv.New64a()
	_, _ = h.Write([]byte(account)) // never fails
	return h.Sum64() | 1<<63
}

// Account returns the account of the current or next user of a name.
func (t *Table) Account(name string) string { return t.state().account(name) }

// AccountName returns the user name in an account, for display.
func AccountName(account string) string {
	name, _, _ := strings.Cut(account, accountMark)
	return name
}

// Retire gives a name a new account, so that its next user inherits nothing. DeleteUser does this itself;
// Retire is for owners without a user record, such as guests. It does nothing while the user exists.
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
	if u.Name != "" && s.accountOfUid(u.Uid) == s.account(name) {
		gone.Uids = append(slices.Clone(gone.Uids), u.Uid)
	}
	return t.put(ctx, deletedUserPrefix+name, gone)
}

// nowAfter returns the current time, advanced past all the given times if the clock was set back.
func (t *Table) nowAfter(times ...time.Time) time.Time {
	now := t.clock.Now().Round(0)
	for _, earlier := range times {
		if !now.After(earlier) {
			now = earlier.Add(time.Nanosecond)
		}
	}
	return now
}

// WrittenAt returns a copy of a bucket policy with the time at which it was stored. If a user that the policy
// names is deleted after t, a new user of that name gains nothing from it, but its denials still apply. A
// policy without this time counts as older than every deletion.
func (d *Document) WrittenAt(t time.Time) *Document {
	c := *d
	c.written = t
	return &c
}

// SignedAfterDeletion reports whether a signature is newer than the last deletion of a key with the identity's
// key id. It keeps old presigned URLs invalid when a key is recreated with the same id and secret. signed has a
// resolution of one second.
func (who *Identity) SignedAfterDeletion(signed time.Time) bool {
	if who.state == nil {
		return true
	}
	gone, ok := who.state.deletedKeys[who.Key]
	return !ok || signed.After(gone.Deleted)
}
