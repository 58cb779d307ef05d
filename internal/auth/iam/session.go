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

// sessionInfo tells the keys that seal session tokens from those of other things.
const sessionInfo = "strake session v1"

// Bounds of temporary credentials, as AWS has them.
const (
	MinSession       = 15 * time.Minute
	MaxSession       = 12 * time.Hour
	maxSessionPolicy = 2 << 10 // bytes; the token goes with every request
	maxSessionToken  = 8 << 10 // bytes
)

// Guest is somebody without a record here, whom another service vouches for.
type Guest struct {
	Policies []string // names; at least one must be there
	Uid, Gid uint32   // on files
}

// SessionFor says for whom temporary credentials are.
type SessionFor struct {
	Name string // of the user; a guest's subject, of which GuestName makes the name
	// By is the user as authenticated with an access key. The credentials end with that key. With nil
	// they end with any key of the user; a guest has none.
	By *Identity
	// Guest is nil for a user of the table. Who is one there cannot be a guest.
	Guest *Guest
	// Policy is one that must allow, too: it takes rights away. nil: none.
	Policy []byte
	Life   time.Duration // MinSession to MaxSession
}

// Temporary is an access key that ends by itself. Clients send Token with each request.
type Temporary struct {
	ID, Secret, Token string
	Expires           time.Time
}

// session is what a token holds, as JSON: nothing is recorded.
type session struct {
	ID      string    `json:"id"`
	Secret  string    `json:"secret"`
	Name    string    `json:"name"`
	Guest   *Guest    `json:"guest,omitempty"`
	Policy  []byte    `json:"policy,omitempty"`
	Expires time.Time `json:"expires"`
	Created time.Time `json:"created"` // a user made later is somebody else
	// Key issued the session. nil: a guest's, or it is not known.
	Key *keyRef `json:"key,omitempty"`
}

// prepare gives the name and the policy the form in which a token has them.
func (f *SessionFor) prepare() (err error) {
	if f.By != nil && f.By.LimitedKey() {
		return fsapi.Errorf(fsapi.Access, "the access key %s has a policy of its own, and gives no temporary credentials: sign with another key", f.By.Key)
	}
	if f.Policy != nil {
		f.Policy, _ = Adapt(f.Policy, "")
	}
	if f.Guest != nil {
		f.Name, err = GuestName(f.Name)
	}
	return err
}

// Issue makes temporary credentials. They hold what somebody may do then, not now: a user
// who is disabled or deleted can use them no more, and a policy that changes changes them.
func (t *Table) Issue(f SessionFor) (Temporary, error) {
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
	state, err := t.trusted()
	if err != nil {
		return Temporary{}, err
	}
	if u := state.users[f.Name]; s.Key == nil { // later than what would end it, whatever the clock did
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

// Session is whose temporary credentials are, with their secret, as Key for those that
// stay. keyID is the access key that came with the token. fsapi.Unauthorized.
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
	state, err := t.trusted()
	if err != nil {
		return "", nil, err
	}
	if who, err = state.session(&s, t.clock.Now()); err != nil {
		return "", nil, err
	}
	return s.Secret, who, nil
}

// session is who has a session, as things are now.
func (s *state) session(of *session, now time.Time) (*Identity, error) {
	u, there := s.users[of.Name]
	switch {
	case !now.Before(of.Expires):
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the session expired at %s: sign in again", of.Expires.UTC().Format(time.RFC3339))
	case of.Key == nil && s.deletedUsers[of.Name].Deleted.After(of.Created):
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the user %s was deleted: sign in again", of.Name)
	case of.Guest != nil && there:
		return nil, fsapi.Errorf(fsapi.Unauthorized, "%s is a user here, and cannot be a guest of that name", of.Name)
	case of.Guest != nil:
		u = User{Name: of.Name, Uid: of.Guest.Uid, Gid: of.Guest.Gid, Policies: of.Guest.Policies}
		if !slices.ContainsFunc(u.Policies, func(p string) bool { return s.policies[p] != nil }) {
			return nil, fsapi.Errorf(fsapi.Unauthorized, "none of the policies of %s is here: %q (strake access-policy list shows those that are)", of.Name, u.Policies)
		}
	case !there || of.Key == nil && u.Created.After(of.Created):
		return nil, fsapi.Errorf(fsapi.Unauthorized, "there is no user named %s", of.Name)
	case u.Disabled:
		return nil, fsapi.Errorf(fsapi.Unauthorized, "the user %s is disabled", of.Name)
	}
	expires, err := s.issuerEnds(of, now)
	if err != nil {
		return nil, err
	}
	who := s.identity(&u)
	who.Key, who.Expires, who.proof.session = of.ID, expires, of
	if of.Policy != nil {
		d, err := ParseIdentity(of.Policy)
		if err != nil {
			return nil, err
		}
		who.session = d
	}
	return who, nil
}

// issuerEnds is when a session ends, given the key that issued it: fsapi.Unauthorized if that key
// no longer works. Where the key is not known, any key that can have issued it counts.
func (s *state) issuerEnds(of *session, now time.Time) (time.Time, error) {
	end := of.Expires
	notAfter := func(t time.Time) {
		if !t.IsZero() && t.Before(end) {
			end = t
		}
	}
	if of.Guest != nil {
		return end, nil
	}
	if of.Key != nil {
		issuer, err := s.keyHolder(*of.Key, now)
		if err != nil {
			return end, fsapi.Errorf(fsapi.Unauthorized, "these temporary credentials expired with their access key: %w", err)
		}
		notAfter(issuer.Expires)
		return end, nil
	}
	working := false
	for _, k := range s.keys {
		if k.User == of.Name && !k.Disabled && !k.Created.After(of.Created) && !k.expired(of.Created) {
			working = true
			notAfter(k.Expires)
		}
	}
	if !working || !now.Before(end) || !s.users[of.Name].KeyRevoked.Before(of.Created) {
		return end, fsapi.Errorf(fsapi.Unauthorized, "an access key of %s was revoked or has expired since these temporary credentials were issued: get new ones", of.Name)
	}
	return end, nil
}
