package certs

import (
	"context"
	"crypto/sha256"
	"fmt"
	"strings"
)

// OwnFingerprints returns the SHA-256 of the store's own authority and of this server's certificate, as browsers
// show them, whatever tls.mode is. It makes the authority if there is none.
func (t *Set) OwnFingerprints(ctx context.Context) (authority, certificate string, err error) {
	a, err := t.openAuthority(ctx)
	if err != nil {
		return "", "", err
	}
	leaf, err := leafOf(a.Certificate(nil))
	if err != nil {
		return "", "", err
	}
	sum := sha256.Sum256(leaf.Raw)
	return a.Fingerprint(), strings.ReplaceAll(fmt.Sprintf("% X", sum[:]), " ", ":"), nil
}
