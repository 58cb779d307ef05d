package iam

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Identity is who makes a request, as POSIX and as policies see them. It is not changed
// once it was given out.
type Identity struct {
	Name     string      // of the user; empty for somebody who did not sign in
	Key      string      // id of the access key that was used; empty: none
	IsDevice bool        // Key is that of a paired device
	Cred     *fsapi.Cred // with which files are reached
	Expires  time.Time   // of the key, its issuers or temporary credentials; zero: they do not end

	docs    []*Document // one that allows is enough
	shares  []*received // likewise
	located bool        // shares are those of Locate
	home    bool        // docs has PrivateFolder
	session *Document   // of temporary credentials or of the key, which must allow too; nil: none

	account string    // see Account
	since   time.Time // when the previous user of the name was deleted; zero: there was none
	proof   proof
	state   *state    // that it was made from
	recheck time.Time // when the issuer of one of shares expires; zero: never
}

// LimitedKey reports whether the identity is that of an access key with a policy of its own, such as an app password
// for files only. It makes no links, shares, devices or temporary credentials.
func (who *Identity) LimitedKey() bool { return who.session != nil && who.proof.key.ID != "" }

// Nobody is who did not sign in: what is public is all they reach, with the rights of the
// user nobody.
func Nobody() *Identity {
	return &Identity{Cred: &fsapi.Cred{Uid: 65534, Gid: 65534}}
}

// As is the same with the name of a door in what changes tell of it.
func (who *Identity) As(door string) *fsapi.Cred {
	c := *who.Cred
	c.Door, c.Account = fsapi.ParseDoor(door), who.AccountNumber()
	return &c
}

// ID is what S3 calls the canonical id of a user: 64 hexadecimal digits made of the account.
func (who *Identity) ID() string { return CanonicalID(who.account) }

// CanonicalID is the canonical id of an account.
func CanonicalID(account string) string {
	h := sha256.Sum256([]byte("strake user " + account))
	return hex.EncodeToString(h[:])
}

// May says whether a request is allowed: fsapi.Access where it is not. bucket is the policy
// of the bucket that it is about, nil where there is none. granted is whether something
// else allows it, such as an access control list; a policy that denies wins over it.
func (who *Identity) May(r *Request, bucket *Document, granted bool) error {
	allowed := granted
	for _, d := range append([]*Document{bucket}, who.docs...) {
		switch d.decide(who, r) {
		case Denied:
			return fsapi.Errorf(fsapi.Access, "a policy denies %s on %s", r.Action, named(r.Resource))
		case Allowed:
			allowed = true
		case Silent:
		}
	}
	allowed = allowed || slices.ContainsFunc(who.shares, func(sh *received) bool { return sh.allows(who, r, bucket) })
	switch {
	case allowed && who.session != nil && who.session.decide(who, r) != Allowed:
		return fsapi.Errorf(fsapi.Access, "this key has a policy of its own, which does not allow %s on %s", r.Action, named(r.Resource))
	case allowed:
		return nil
	case who.Name == "":
		return fsapi.Errorf(fsapi.Access, "%s is not public: sign in", named(r.Resource))
	}
	return fsapi.Errorf(fsapi.Access, "no policy of %s allows %s on %s", who.Name, r.Action, named(r.Resource))
}

func named(resource string) string {
	if resource == "" {
		return "this server"
	}
	return resource
}

// Named is the account that owns a bucket which has a uid and no recorded owner: that of the oldest
// user with the uid, so that creating a user takes nothing over. Empty if no user has the uid, or if
// that owner was deleted.
func (t *Table) Named(uid uint32) string { return t.state().named(uid) }

func (s *state) named(uid uint32) string {
	for _, gone := range s.deletedUsers {
		if slices.Contains(gone.Uids, uid) {
			return ""
		}
	}
	var oldest User
	for _, u := range s.users {
		older := u.Created.Before(oldest.Created) || u.Created.Equal(oldest.Created) && u.Name < oldest.Name
		if u.Uid == uid && (oldest.Name == "" || older) {
			oldest = u
		}
	}
	return s.account(oldest.Name)
}
