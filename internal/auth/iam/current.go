package iam

import (
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// proof is what an identity was authenticated with. One of key, session and password is set, or none for
// an identity that stands for the user as such.
type proof struct {
	key      keyRef
	session  *session
	password []byte    // the salt of its hash
	created  time.Time // of the user
}

// keyRef names one access key, and no other that is created later under its id.
type keyRef struct {
	ID   string `json:"id"`
	Salt []byte `json:"salt"` // of its sealed secret, which is random
}

func (k *keyRecord) ref() keyRef { return keyRef{k.ID, k.Secret[:min(saltLen, len(k.Secret))]} }

// Current is who with the policies, groups and uid of now. It fails with fsapi.Unauthorized if the
// user, the access key, or the key that issued the temporary credentials was deleted, is disabled or
// has expired, or if the password was changed. It does no I/O, and returns who itself if the table has not changed.
func (t *Table) Current(who *Identity) (*Identity, error) {
	if who.Name == "" {
		return who, nil
	}
	s, err := t.trusted()
	if err != nil {
		return nil, err
	}
	if end := earlier(who.Expires, who.recheck); who.state == s && (end.IsZero() || t.clock.Now().Before(end)) {
		return who, nil
	}
	switch p := &who.proof; {
	case p.session != nil:
		return s.session(p.session, t.clock.Now())
	case p.key.ID != "":
		return s.keyHolder(p.key, t.clock.Now())
	case p.password != nil:
		return s.passwordHolder(who.Name, p.created, p.password)
	}
	return s.user(who.Name, who.proof.created)
}

// Require makes every authentication fail while fresh does, as on a server whose copy of the records
// may be out of date. fresh must be cheap. Call it before the table is shared.
func (t *Table) Require(fresh func() error) { t.fresh = fresh }

// trusted is the state, if it may decide who is let in.
func (t *Table) trusted() (*state, error) {
	if t.fresh != nil {
		if err := t.fresh(); err != nil {
			return nil, err
		}
	}
	return t.state(), nil
}

// user is the identity of the enabled user who was created under a name at a time.
func (s *state) user(name string, created time.Time) (*Identity, error) {
	u, ok := s.users[name]
	switch {
	case !ok || !u.Created.Equal(created):
		return nil, fsapi.Errorf(fsapi.Unauthorized, "there is no user named %s", name)
	case u.Disabled:
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the user %s is disabled", name)
	}
	return s.identity(&u), nil
}

// The prefixes of origins.
const (
	userOrigin  = "user/"
	guestOrigin = "guest/"
	keyOrigin   = "limited-key/"
)

// Origin names the user for records that must end with the user, such as share links. It is no
// secret, and differs from that of any later user of the name. Empty for Nobody.
func (who *Identity) Origin() string {
	switch {
	case who.Name == "":
		return ""
	case who.proof.session != nil && who.proof.session.Guest != nil:
		return guestOrigin + who.account
	case who.LimitedKey(): // what it makes must not get the rights of its user
		return keyOrigin + who.Key + "/" + who.account
	}
	return userOrigin + who.Name + "/" + strconv.FormatInt(who.proof.created.UnixNano(), 10)
}

// OriginName is the user's name in an Identity.Origin, for display; empty if it is not a user's.
func OriginName(origin string) string {
	name, _, _ := parseUserOrigin(origin)
	return name
}

func parseUserOrigin(origin string) (name string, created time.Time, ok bool) {
	rest, isUser := strings.CutPrefix(origin, userOrigin)
	name, text, _ := strings.Cut(rest, "/")
	nanos, err := strconv.ParseInt(text, 10, 64)
	if !isUser || err != nil {
		return "", created, false
	}
	return name, time.Unix(0, nanos), true
}

// ByOrigin is the user of an Identity.Origin, without a key. fsapi.Unauthorized if the user was
// deleted or is disabled, for a guest, who has no record, and for a key with a policy of its own.
func (t *Table) ByOrigin(origin string) (*Identity, error) {
	s, err := t.trusted()
	if err != nil {
		return nil, err
	}
	name, created, ok := parseUserOrigin(origin)
	if !ok {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "%s is not a user of this server", origin)
	}
	return s.user(name, created)
}
