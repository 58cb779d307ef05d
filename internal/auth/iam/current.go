package iam

import (
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// proof records how an identity was authenticated, so that Current can revalidate it. At most one of key,
// session and password is set; none is for an identity that was looked up without a credential.
type proof struct {
	key      keyRef
	session  *session
	password []byte    // the salt of the password hash, followed by that of the second factor if it was passed
	created  time.Time // of the user
}

// keyRef identifies one access key. The salt distinguishes it from a later key with the same id.
type keyRef struct {
	ID   string `json:"id"`
	Salt []byte `json:"salt"` // of its sealed secret, which is random
}

func (k *keyRecord) ref() keyRef { return keyRef{k.ID, k.Secret[:min(saltLen, len(k.Secret))]} }

// Current revalidates an identity and returns it with the user's current policies, groups and uid. It returns
// fsapi.Unauthorized if the password has changed, or if the user, the access key or the key behind temporary
// credentials is deleted, disabled or expired.
//
// It does no I/O, and returns the same pointer while nothing has changed.
func (t *Table) Current(who *Identity) (*Identity, error) {
	if who.Name == "" {
		return who, nil
	}
	s, err := t.freshState()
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
		return s.keyIdentity(p.key, t.clock.Now())
	case p.password != nil:
		return s.passwordIdentity(who.Name, p.created, p.password)
	}
	return s.user(who.Name, who.proof.created)
}

// Require makes every authentication fail while fresh returns an error. It is for a server whose copy of the
// records may be stale. fresh must be cheap. Call Require before the table is shared.
func (t *Table) Require(fresh func() error) { t.fresh = fresh }

// freshState returns the state if it is recent enough for authentication. See Require.
func (t *Table) freshState() (*state, error) {
	if t.fresh != nil {
		if err := t.fresh(); err != nil {
			return nil, err
		}
	}
	return t.state(), nil
}

// user returns the identity of the user with the given name and creation time, if they exist and are enabled.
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

// Origin returns an identifier of the user, for records that must end when the user is deleted, such as share
// links. It is not secret, and differs for a later user of the name. It is empty for Nobody.
func (who *Identity) Origin() string {
	switch {
	case who.Name == "":
		return ""
	case who.proof.session != nil && who.proof.session.Guest != nil:
		return guestOrigin + who.account
	case who.LimitedKey(): // objects made with this key must not get the user's full rights
		return keyOrigin + who.Key + "/" + who.account
	}
	return userOrigin + who.Name + "/" + strconv.FormatInt(who.proof.created.UnixNano(), 10)
}

// OriginName returns the user name in an Identity.Origin, or "" if the origin is not a user's.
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

// ByOrigin returns the identity, without a key, of the user that an Identity.Origin names. It returns
// fsapi.Unauthorized if the user is deleted or disabled, and for the origin of a guest or of a key with its own
// policy.
func (t *Table) ByOrigin(origin string) (*Identity, error) {
	s, err := t.freshState()
	if err != nil {
		return nil, err
	}
	name, created, ok := parseUserOrigin(origin)
	if !ok {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "%s is not a user of this server", origin)
	}
	return s.user(name, created)
}
