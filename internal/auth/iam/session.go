package iam

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/sealed"
)

// This file implements temporary credentials, as in AWS STS. The server stores nothing: the session token holds
// the sealed session. Each use validates it against the current table, so the credentials end with their user
// or with the key that issued them.

// sessionInfo is the HKDF info for the keys that seal session tokens.
const sessionInfo = "strake session v1"

// Bounds of temporary credentials, as AWS has them.
const (
	MinSession       = 15 * time.Minute
	MaxSession       = 12 * time.Hour
	maxSessionPolicy = 2 << 10 // bytes; the token goes with every request
	maxSessionToken  = 8 << 10 // bytes
)

// Guest holds the rights of a federated user, who is authenticated by an identity provider and has no user
// record.
type Guest struct {
	Policies []string // policy names, of which at least one must exist
	Uid, Gid uint32   // for checks of file permissions
}

// SessionRequest holds the arguments of Table.Issue.
type SessionRequest struct {
	Name string // a user name, or a guest's subject (see GuestName)
	// By is the user, authenticated with the access key whose revocation ends the credentials. If it is nil,
	// revoking any of the user's keys ends them. It is nil for a guest.
	By *Identity
	// Guest is nil for a user of the table. A guest cannot have the name of such a user.
	Guest *Guest
	// Policy is an optional session policy. It can only restrict the user's rights.
	Policy []byte
	Life   time.Duration // MinSession to MaxSession
}

// Temporary holds temporary credentials. Clients send Token with each request.
type Temporary struct {
	ID, Secret, Token string
	Expires           time.Time
}

// session is the JSON content of a session token.
type session struct {
	ID      string    `json:"id"`
	Secret  string    `json:"secret"`
	Name    string    `json:"name"`
	Guest   *Guest    `json:"guest,omitempty"`
	Policy  []byte    `json:"policy,omitempty"`
	Expires time.Time `json:"expires"`
	Created time.Time `json:"created"` // the token is not valid for a user who is created later
	// Key issued the session. It is nil for a guest, or if the key is unknown.
	Key *keyRef `json:"key,omitempty"`
}

// prepare refuses a limited key, and converts the name and the policy to their form in the token.
func (f *SessionRequest) prepare() (err error) {
	if f.By != nil && f.By.LimitedKey() {
		return fsapi.Errorf(fsapi.Access, "the access key %s has a policy of its own, and gives no temporary credentials: sign with another key", f.By.Key)
	}
	if f.Policy != nil {
		f.Policy, _ = Adapt(f.Policy, "")
		d, err := ParseIdentity(f.Policy)
		if err == nil {
			err = d.CheckDenials(nil)
		}
		if err != nil {
			return err
		}
	}
	if f.Guest != nil {
		f.Name, err = GuestName(f.Name)
	}
	return err
}

// Issue creates temporary credentials. Their rights are evaluated at each use, so they follow changes of
// policies, and stop working when the user is disabled or deleted.
func (t *Table) Issue(f SessionRequest) (Temporary, error) {
	if f.Life < MinSession || f.Life > MaxSession {
		return Temporary{}, fsapi.Errorf(fsapi.Invalid, "temporary credentials for %v: give %v to %v", f.Life, MinSession, MaxSession)
	}
	if len(f.Policy) > maxSessionPolicy {
		return Temporary{}, fsapi.Errorf(fsapi.Invalid, "the policy of temporary credentials has %d bytes; %d are the most", len(f.Policy), maxSessionPolicy)
	}
	if err := f.prepare(); err != nil {
		return Temporary{}, err
	}
	now := t.clock.Now()
	s := session{
		ID: "ST" + rand.Text()[:18], Secret: strings.ToLower(rand.Text()) + rand.Text()[:14],
		Name: f.Name, Guest: f.Guest, Policy: f.Policy, Expires: now.Add(f.Life), Created: now,
	}
	if f.By != nil {
		if f.By.proof.key.ID == "" || f.By.Name != f.Name {
			return Temporary{}, fsapi.Errorf(fsapi.Access, "temporary credentials for %s need an access key of that user", f.Name)
		}
		s.Key = &f.By.proof.key
	}
	state, err := t.freshState()
	if err != nil {
		return Temporary{}, err
	}
	if u := state.users[f.Name]; s.Key == nil { // postdate earlier revocations, even if the clock was set back
		s.Created = t.nowAfter(u.Created, u.KeyRevoked, state.deletedUsers[f.Name].Deleted)
	}
	who, err := state.session(&s, now)
	if err != nil {
		return Temporary{}, err
	}
	s.Expires = who.Expires
	text, err := json.Marshal(s)
	if err != nil {
		return Temporary{}, fsapi.Wrap(fsapi.Other, err, "encode a session")
	}
	salt := make([]byte, saltLen)
	rand.Read(salt)
	box := sealed.Cipher(t.storeKey, salt, sessionInfo).Seal(salt, sealed.Nonce(0, true), text, nil)
	k := Temporary{ID: s.ID, Secret: s.Secret, Token: base64.RawURLEncoding.EncodeToString(box), Expires: s.Expires}
	if len(k.Token) > maxSessionToken {
		return Temporary{}, fsapi.Errorf(fsapi.Invalid, "%s has too many policies for temporary credentials", f.Name)
	}
	return k, nil
}

// Session is like Key, for temporary credentials. keyID is the access key id that came with the token. It
// returns fsapi.Unauthorized if they are not valid.
func (t *Table) Session(token, keyID string) (secret string, who *Identity, err error) {
	refused := fsapi.Errorf(fsapi.Unauthorized, "the session token is not one of this server's")
	if len(token) > maxSessionToken {
		return "", nil, refused
	}
	box, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil || len(box) < saltLen {
		return "", nil, refused
	}
	text, err := sealed.Cipher(t.storeKey, box[:saltLen], sessionInfo).Open(nil, sealed.Nonce(0, true), box[saltLen:], nil)
	if err != nil {
		return "", nil, refused
	}
	var s session
	if err := json.Unmarshal(text, &s); err != nil {
		return "", nil, refused
	}
	if subtle.ConstantTimeCompare([]byte(s.ID), []byte(keyID)) != 1 {
		return "", nil, fsapi.Errorf(fsapi.Unauthorized, "the session token belongs to another access key than %s", keyID)
	}
	state, err := t.freshState()
	if err != nil {
		return "", nil, err
	}
	if who, err = state.session(&s, t.clock.Now()); err != nil {
		return "", nil, err
	}
	return s.Secret, who, nil
}

// session validates a session against this state, and returns its identity.
func (s *state) session(sess *session, now time.Time) (*Identity, error) {
	u, userExists := s.users[sess.Name]
	switch {
	case !now.Before(sess.Expires):
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the session expired at %s: sign in again", sess.Expires.UTC().Format(time.RFC3339))
	case sess.Key == nil && s.deletedUsers[sess.Name].Deleted.After(sess.Created):
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the user %s was deleted: sign in again", sess.Name)
	case sess.Guest != nil && userExists:
		return nil, fsapi.Errorf(fsapi.Unauthorized,
			"%s is a user here, so single sign-on cannot use that name: sign in with that user's password, or ask an administrator", sess.Name)
	case sess.Guest != nil:
		u = User{Name: sess.Name, Uid: sess.Guest.Uid, Gid: sess.Guest.Gid, Policies: sess.Guest.Policies}
		if !slices.ContainsFunc(u.Policies, func(p string) bool { return s.policies[p] != nil }) {
			return nil, fsapi.Errorf(fsapi.Unauthorized,
				"none of the access policies of %s exists: %q. 'strake access-policy list' shows those that do", sess.Name, u.Policies)
		}
	case !userExists || sess.Key == nil && u.Created.After(sess.Created):
		return nil, fsapi.Errorf(fsapi.Unauthorized, "there is no user named %s", sess.Name)
	case u.Disabled:
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the user %s is disabled", sess.Name)
	}
	expires, err := s.sessionExpiry(sess, now)
	if err != nil {
		return nil, err
	}
	who := s.identity(&u)
	who.Key, who.Expires, who.proof.session = sess.ID, expires, sess
	if sess.Policy != nil {
		d, err := ParseIdentity(sess.Policy)
		if err != nil {
			return nil, err
		}
		who.sessionPolicy = d
	}
	return who, nil
}

// sessionExpiry returns the session's expiry, capped by that of the key that issued it. It returns
// fsapi.Unauthorized if the key no longer works. If the key is unknown, all keys that could have issued the
// session must still work.
func (s *state) sessionExpiry(sess *session, now time.Time) (time.Time, error) {
	end := sess.Expires
	notAfter := func(t time.Time) {
		if !t.IsZero() && t.Before(end) {
			end = t
		}
	}
	if sess.Guest != nil {
		return end, nil
	}
	if sess.Key != nil {
		issuer, err := s.keyIdentity(*sess.Key, now)
		if err != nil {
			return end, fsapi.Errorf(fsapi.Unauthorized, "these temporary credentials expired with their access key: %w", err)
		}
		notAfter(issuer.Expires)
		return end, nil
	}
	working := false
	for _, k := range s.keys {
		if k.User == sess.Name && !k.Disabled && !k.Created.After(sess.Created) && !k.expired(sess.Created) {
			working = true
			notAfter(k.Expires)
		}
	}
	if !working || !now.Before(end) || !s.users[sess.Name].KeyRevoked.Before(sess.Created) {
		return end, fsapi.Errorf(fsapi.Unauthorized,
			"an access key of %s was revoked or has expired since these temporary credentials were issued: get new ones", sess.Name)
	}
	return end, nil
}
