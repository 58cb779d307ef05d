package iam

import (
	"context"
	"crypto/subtle"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
)

var errWrongSecret = fsapi.Errorf(fsapi.Unauthorized, "no such user or access key, or a wrong secret or password")

// SignIn is who has a name and a secret, for protocols that send both: the name is that of
// an access key or of its user, whose password does, too. fsapi.Unauthorized, after a time that grows with each
// wrong attempt from the same address; fsapi.Busy where there are too many of them. See Guard.
// The password of a user with a second factor is refused: see SecondFactors.SignIn.
func (t *Table) SignIn(ctx context.Context, name, secret, from string) (*Identity, error) {
	who, err := t.byKeyOrPassword(ctx, name, secret, from)
	if err != nil || who.Key != "" {
		return who, err
	}
	return t.state().passwordHolder(who.Name, who.proof.created, who.proof.password)
}

// byKeyOrPassword is who has the secret of an access key, or else as byPassword.
func (t *Table) byKeyOrPassword(ctx context.Context, name, secret, from string) (*Identity, error) {
	s, err := t.trusted()
	if err != nil {
		return nil, err
	}
	user := s.meant(name)
	ids := []string{name}
	if user != "" { // which would be the keys of all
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

// Guessable reports whether the secret of the identity's access key or temporary credentials may have been
// chosen by a person. One that the server drew has 100 bits or more, and needs no Guard.Admit.
func (who *Identity) Guessable(secret string) bool {
	if who.state != nil && who.state.keys[who.Key].Device != "" {
		return false
	}
	// Records do not say who made a secret, but nobody makes up one of the form that CreateKey and Issue draw.
	const lower, upper = 26, 14
	return len(secret) != lower+upper ||
		strings.Trim(secret[:lower], "abcdefghijklmnopqrstuvwxyz234567") != "" || strings.Trim(secret[lower:], "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") != ""
}
