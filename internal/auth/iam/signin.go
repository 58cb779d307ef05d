package iam

import (
	"context"
	"crypto/subtle"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

var errWrongSecret = fsapi.Errorf(fsapi.Unauthorized, "no such user or access key, or a wrong secret or password")

// SignIn authenticates a name and secret, for protocols that send both. It accepts an access key id with its
// secret, or a user name with the password or the secret of any of the user's keys. The password of a user with
// a second factor is refused: see SecondFactors.SignIn.
//
// A failure returns fsapi.Unauthorized after a delay that grows with each wrong attempt from the address from,
// or fsapi.Busy after too many. See Guard.
func (t *Table) SignIn(ctx context.Context, name, secret, from string) (*Identity, error) {
	who, err := t.byKeyOrPassword(ctx, name, secret, from)
	if err != nil || who.Key != "" {
		return who, err
	}
	return t.state().passwordIdentity(who.Name, who.proof.created, who.proof.password)
}

// byKeyOrPassword compares secret with the access keys that name can refer to, and then falls back to
// byPassword.
func (t *Table) byKeyOrPassword(ctx context.Context, name, secret, from string) (*Identity, error) {
	s, err := t.freshState()
	if err != nil {
		return nil, err
	}
	user := s.resolveName(name)
	ids := []string{name}
	if user != "" { // Keys("") would return the keys of all users
		for _, k := range t.Keys(user) {
			ids = append(ids, k.ID)
		}
	}
	for _, id := range ids {
		want, who, err := t.Key(id)
		if err != nil || subtle.ConstantTimeCompare([]byte(want), []byte(secret)) != 1 {
			continue
		}
		if who.Guessable(want) {
			if err := t.guard.Admit(Attempt{From: from, Name: user}); err != nil {
				return nil, err
			}
			t.guard.Passed(from)
		}
		return who, nil
	}
	return t.byPassword(ctx, name, secret, from)
}

// Guessable reports whether a person may have chosen the secret of the identity's access key or temporary
// credentials. A generated secret has at least 100 random bits, and needs no Guard.Admit.
func (who *Identity) Guessable(secret string) bool {
	if who.state != nil && who.state.keys[who.Key].Device != "" {
		return false
	}
	// Records do not store whether a secret was generated, so recognize the format that CreateKey and Issue
	// use.
	const lower, upper = 26, 14
	return len(secret) != lower+upper ||
		strings.Trim(secret[:lower], "abcdefghijklmnopqrstuvwxyz234567") != "" || strings.Trim(secret[lower:], "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") != ""
}
