package iam

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Identity is the caller of a request, with its POSIX credentials and its policies. It is immutable;
// Table.Current returns an updated one.
type Identity struct {
	Name     string      // the user name; empty for an anonymous caller
	Key      string      // id of the access key that was used; empty: none
	IsDevice bool        // Key is that of a paired device
	Cred     *fsapi.Cred // for checks of file permissions
	Expires  time.Time   // when the key, an issuer of it or the session expires; zero: never

	policies      []*Document      // the policies of the user and their groups
	shares        []*receivedShare // folders shared with the user, which add to those rights
	located       bool             // Locate has resolved the paths of shares
	hasHome       bool             // policies includes PrivateFolder
	sessionPolicy *Document        // restricts the rights of temporary credentials or a limited key; may be nil

	account string    // see Account
	since   time.Time // when the previous user of the name was deleted; zero: there was none
	proof   proof
	state   *state    // the table state from which the identity was built
	recheck time.Time // when the issuer of one of shares expires; zero: never

	joined map[string]time.Time // see User.Joined
}

// LimitedKey reports whether the identity is that of an access key with a policy of its own, such as an app password
// for files only. It makes no links, shares, devices or temporary credentials.
func (who *Identity) LimitedKey() bool { return who.sessionPolicy != nil && who.proof.key.ID != "" }

// Nobody returns the anonymous identity. It can access only public resources, with the uid of the user nobody.
func Nobody() *Identity {
	return &Identity{Cred: &fsapi.Cred{Uid: 65534, Gid: 65534}}
}

// As returns a copy of Cred that attributes changes to the given door and to the user's account.
func (who *Identity) As(door string) *fsapi.Cred {
	c := *who.Cred
	c.Door, c.Account = fsapi.ParseDoor(door), who.AccountNumber()
	return &c
}

// ID returns the S3 canonical user id: 64 hexadecimal digits derived from the account.
func (who *Identity) ID() string { return CanonicalID(who.account) }

// CanonicalID returns the S3 canonical user id of an account.
func CanonicalID(account string) string {
	h := sha256.Sum256([]byte("strake user " + account))
	return hex.EncodeToString(h[:])
}

// May evaluates a request, and returns fsapi.Access if it is not allowed. bucket is the bucket policy, or nil.
// granted is true if something else, such as an ACL, allows the request. An explicit Deny overrides that, and a
// session policy must allow the request as well.
func (who *Identity) May(r *Request, bucket *Document, granted bool) error {
	allowed := granted
	for _, d := range append([]*Document{bucket}, who.policies...) {
		switch d.decide(who, r) {
		case Denied:
			return fsapi.Errorf(fsapi.Access, "a policy denies %s on %s", r.Action, describeResource(r.Resource))
		case Allowed:
			allowed = true
		case Silent:
		}
	}
	allowed = allowed || slices.ContainsFunc(who.shares, func(sh *receivedShare) bool { return sh.allows(who, r, bucket) })
	switch {
	case allowed && who.sessionPolicy != nil && who.sessionPolicy.decide(who, r) != Allowed:
		return fsapi.Errorf(fsapi.Access, "this key has a policy of its own, which does not allow %s on %s", r.Action, describeResource(r.Resource))
	case allowed:
		return nil
	case who.Name == "":
		return fsapi.Errorf(fsapi.Access, "%s is not public: sign in", describeResource(r.Resource))
	}
	return fsapi.Errorf(fsapi.Access, "no policy of %s allows %s on %s", who.Name, r.Action, describeResource(r.Resource))
}

func describeResource(resource string) string {
	if resource == "" {
		return "this server"
	}
	return resource
}

// AccountOfUid returns the account that owns the buckets that have this uid and no recorded owner. It picks the oldest
// user with the uid, so that a new user cannot take them over. It returns "" if no user has the uid, or if that
// owner was deleted.
func (t *Table) AccountOfUid(uid uint32) string { return t.state().accountOfUid(uid) }

func (s *state) accountOfUid(uid uint32) string {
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
