package iam

import (
	"context"
	"encoding/hex"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Issuer names the credential with which a key, a share, a token or a link was made: an access key, a token, or a
// user who signed in without either. Such a right works only while its issuer does, and the issuer's issuer (D24).
// It is no secret, and no later credential has the same. Empty: the right is its user's own.
type Issuer string

// The prefixes of issuers, besides userOrigin.
const (
	keyIssuer = "key/" // then the salt in hexadecimal, a slash and the id
	// TokenOrigin begins the issuer that a token is.
	TokenOrigin = "token/"
)

// maxIssuers bounds a chain of issuers. It is above the devices that a user may have.
const maxIssuers = 256

func (r keyRef) issuer() Issuer { return Issuer(keyIssuer + hex.EncodeToString(r.Salt) + "/" + r.ID) }

// Issuer is what a right records that is made with this identity. It is empty for a guest, who has no record.
func (who *Identity) Issuer() Issuer {
	switch p := &who.proof; {
	case who.Name == "" || p.session != nil && p.session.Guest != nil:
		return ""
	case p.session != nil && p.session.Key != nil:
		return p.session.Key.issuer()
	case p.key.ID != "":
		return p.key.issuer()
	}
	return Issuer(who.Origin())
}

// Issuers follows the chains of issuers in a table. Safe for concurrent use.
type Issuers struct{ t *Table }

// Issuers is the part of the table that knows who made what.
func (t *Table) Issuers() Issuers { return Issuers{t} }

// TokenLookup finds the token that an issuer names, and returns its name and its own issuer. It does no I/O.
type TokenLookup func(Issuer) (name string, issuer Issuer, ok bool)

// UseTokens lets tokens be issuers. Whoever deletes one calls Prune; a server that reads the records of another loads
// the tokens before it calls Reload. Call it before the table is shared.
func (is Issuers) UseTokens(find TokenLookup) {
	t := is.t
	t.tokens = find
	t.now = t.now.clone()
	t.now.tokens = find
}

// Credential is an issuer as people know it.
type Credential struct {
	Self   Issuer
	Issuer Issuer // its own
	User   string // empty for a token
	Key    string // the id; empty for a token, and for a user as such
	Device string // as in AccessKey
	Name   string // of a token or a device
}

// errRevoked is in the error of a right that can never work again.
var errRevoked = errors.New("it was made with a credential that has been revoked")

func (s *state) credential(i Issuer) (c Credential, ok bool) {
	c.Self = i
	if rest, isKey := strings.CutPrefix(string(i), keyIssuer); isKey {
		_, id, _ := strings.Cut(rest, "/")
		k := s.keys[id]
		u, there := s.users[k.User]
		c.Issuer, c.User, c.Key, c.Device, c.Name = k.Issuer, k.User, id, k.Device, k.Note
		return c, there && k.isOf(u.Created) && k.ref().issuer() == i
	}
	if name, created, isUser := parseUserOrigin(string(i)); isUser {
		c.User = name
		u, there := s.users[name]
		return c, there && u.Created.Equal(created)
	}
	if s.tokens != nil {
		c.Name, c.Issuer, ok = s.tokens(i)
	}
	return c, ok
}

// chain is an issuer and those before it; ok is false if one of them was revoked.
func (s *state) chain(i Issuer) (list []Credential, ok bool) {
	for i != "" {
		c, ok := s.credential(i)
		if !ok || len(list) == maxIssuers {
			return list, false
		}
		list, i = append(list, c), c.Issuer
	}
	return list, true
}

// checkIssuer says until when a right of a user may work, zero being for ever: fsapi.Unauthorized. A right of
// anybody but the issuer's user, or of no user (""), needs an issuer who still administers.
func (s *state) checkIssuer(i Issuer, user string) (until time.Time, err error) {
	list, ok := s.chain(i)
	if !ok {
		return until, fsapi.Errorf(fsapi.Unauthorized, "%w", errRevoked)
	}
	for _, c := range list {
		u, k := s.users[c.User], s.keys[c.Key]
		switch {
		case u.Disabled:
			return until, fsapi.Errorf(fsapi.Unauthorized, "it was made by %s, who is disabled", u.Name)
		case k.Disabled || k.expired(s.clock.Now()):
			return until, fsapi.Errorf(fsapi.Unauthorized, "it was made with the access key %s, which is disabled or has expired", k.ID)
		case c.User != "" && c.User != user && s.ownIdentity(&u).May(&Request{Action: Administrate}, nil, false) != nil:
			return until, fsapi.Errorf(fsapi.Unauthorized, "it was made by %s, who is no longer an administrator", u.Name)
		}
		user, until = c.User, earlier(until, k.Expires)
	}
	return until, nil
}

// earlier is the earlier of two ends, of which a zero one is none.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// Check fails with fsapi.Unauthorized while a right that was made for a user, or for none (""), must not work.
// It does no I/O.
func (is Issuers) Check(i Issuer, user string) error {
	_, err := is.t.state().checkIssuer(i, user)
	return err
}

// Chain is an issuer and those before it. ok is false if one of them was revoked, which is for good.
func (is Issuers) Chain(i Issuer) (list []Credential, ok bool) { return is.t.state().chain(i) }

// DeviceOf is the paired device that an issuer is, or was made with; empty: none. Tokens and the keys of programs record
// only that, so that one can be replaced by making the next with it.
func (is Issuers) DeviceOf(i Issuer) Issuer {
	list, _ := is.Chain(i)
	if at := slices.IndexFunc(list, func(c Credential) bool { return c.Device != "" }); at >= 0 {
		return list[at].Self
	}
	return ""
}

// Prune deletes the keys and shares whose issuer was revoked. They do not work anyway, but for an earlier release.
func (is Issuers) Prune(ctx context.Context) error {
	t := is.t
	t.changing.Lock()
	defer t.changing.Unlock()
	s := t.state()
	for _, k := range sorted(s.keys) {
		if _, ok := s.chain(k.Issuer); ok {
			continue
		}
		if err := t.revokeKey(ctx, &k); err != nil {
			return err
		}
	}
	return t.dropShares(ctx, func(*Share) bool { return false })
}

// Reissue gives the keys and shares whose issuer is picked another one, which must not derive from them.
func (is Issuers) Reissue(ctx context.Context, picked func(Issuer) bool, to Issuer) error {
	t := is.t
	t.changing.Lock()
	defer t.changing.Unlock()
	s := t.state()
	for _, k := range sorted(s.keys) {
		if !picked(k.Issuer) {
			continue
		}
		if k.Issuer = to; k.Device == "" {
			k.Issuer = is.DeviceOf(to)
		}
		if err := t.put(ctx, k.record(), k); err != nil {
			return err
		}
	}
	for _, r := range sorted(s.shares) {
		if !picked(r.Issuer) {
			continue
		}
		changed := *r
		changed.Issuer = to
		if err := t.put(ctx, r.record(), changed); err != nil {
			return err
		}
	}
	return nil
}
