package iam

import (
	"context"
	"crypto/subtle"
)

// SignIn is who has a name and a secret, for protocols that send both: the name is that of
// an access key or of its user, whose password does, too. fsapi.Unauthorized, after a time that grows with each
// wrong attempt from the same address; fsapi.Busy where there are too many of them.
func (t *Table) SignIn(ctx context.Context, name, secret, from string) (*Identity, error) {
	if err := t.guard.admit(from); err != nil {
		return nil, err
	}
	if _, err := t.trusted(); err != nil {
		return nil, err
	}
	ids := []string{name}
	if user := t.Meant(name); user != "" { // which would be the keys of all
		for _, k := range t.Keys(user) {
			ids = append(ids, k.ID)
		}
	}
	for _, id := range ids {
		if want, who, err := t.Key(id); err == nil && subtle.ConstantTimeCompare([]byte(want), []byte(secret)) == 1 {
			t.guard.passed(from)
			return who, nil
		}
	}
	return t.SignInByPassword(ctx, name, secret, from)
}
