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

// Issuer identifies the credential that created a key, share, token or link: an access key, a token, or a user
// who signed in without either. The created right works only while its whole chain of issuers does (D24), so
// revoking a stolen device also revokes what the thief made with it.
//
// An Issuer is not secret and is never reused. The empty value means that the right depends on no other
// credential.
type Issuer string

// The prefixes of issuers, besides userOrigin.
const (
	keyIssuer = "key/" // then the salt in hexadecimal, a slash and the id
	// TokenOrigin is the prefix of the Issuer that identifies a token.
	TokenOrigin = "token/"
)

// maxIssuers bounds the length of a chain. It exceeds the number of devices that a user may have.
const maxIssuers = 256

func (r keyRef) issuer() Issuer { return Issuer(keyIssuer + hex.EncodeToString(r.Salt) + "/" + r.ID) }

// Issuer returns the value to record in rights that this identity creates. It is empty for a guest, who has no
// record.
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

// Issuers returns the table's methods for chains of issuers.
func (t *Table) Issuers() Issuers { return Issuers{t} }

// TokenLookup finds the token that an issuer names, and returns its name and its own issuer. It does no I/O.
type TokenLookup func(Issuer) (name string, issuer Issuer, ok bool)

// UseTokens lets tokens act as issuers. Call it before the table is shared. The caller must call Prune after
// deleting a token. A server that reads another's records must load the tokens before it calls Reload.
func (is Issuers) UseTokens(find TokenLookup) {
	t := is.t
	t.tokens = find
	t.current = t.current.clone()
	t.current.tokens = find
}

// Credential describes the key, token or user that an Issuer identifies.
type Credential struct {
	Self   Issuer
	Issuer Issuer // the next link in the chain
	User   string // empty for a token
	Key    string // the access key id; empty for a token or a user
	Device string // as in AccessKey
	Name   string // of a token or a device
}

// errRevoked is wrapped in the error for a right that can never work again.
var errRevoked = errors.New("it was made with a credential that has been revoked")

func (s *state) credential(i Issuer) (c Credential, ok bool) {
	c.Self = i
	if rest, isKey := strings.CutPrefix(string(i), keyIssuer); isKey {
		_, id, _ := strings.Cut(rest, "/")
		k := s.keys[id]
		u, there := s.users[k.User]
		c.Issuer, c.User, c.Key, c.Device, c.Name = k.Issuer, k.User, id, k.Device, k.Note
		return c, there && k.belongsTo(u.Created) && k.ref().issuer() == i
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

// chain returns the credential i, its issuer, and so on. ok is false if any of them was revoked.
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

// checkIssuer validates the chain behind a right that i created for user. It returns the earliest expiry in the
// chain (zero if there is none), or fsapi.Unauthorized. A user who created a right for another user, or for no
// user (""), must still be an administrator.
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

// earlier returns the earlier of two expiry times, where zero means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// Check returns fsapi.Unauthorized if a right that i created for user ("" for none) is revoked or suspended. It
// does no I/O.
func (is Issuers) Check(i Issuer, user string) error {
	_, err := is.t.state().checkIssuer(i, user)
	return err
}

// Chain returns the credential i, its issuer, and so on. ok is false if any of them was revoked, which is
// permanent.
func (is Issuers) Chain(i Issuer) (list []Credential, ok bool) { return is.t.state().chain(i) }

// DeviceOf returns the first paired device in the chain of i, or "". Tokens and the keys of programs record
// only this as their issuer, so that a credential can be rotated by using it to create its successor.
func (is Issuers) DeviceOf(i Issuer) Issuer {
	list, _ := is.Chain(i)
	if at := slices.IndexFunc(list, func(c Credential) bool { return c.Device != "" }); at >= 0 {
		return list[at].Self
	}
	return ""
}

// Prune deletes the keys and shares whose issuer was revoked. This release refuses them anyway, but an earlier
// one would accept them.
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

// Reissue sets to as the issuer of the keys and shares whose issuer satisfies picked. The chain of to must not
// contain any of those keys.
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
