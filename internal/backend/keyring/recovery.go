package keyring

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// RecoveryKey is the secret of a recovery kit. The server does not keep it.
//
// Its wrapping is stored as KindKMS with the provider recoveryProvider. Older releases would refuse a keyring
// with a new Kind, whereas they preserve and reseal this wrapping.
type RecoveryKey [20]byte

const recoveryProvider = "recovery-kit"

// NewRecoveryKey generates a random key.
func NewRecoveryKey() (k RecoveryKey) {
	rand.Read(k[:])
	return k
}

func (k RecoveryKey) derive(purpose string) []byte {
	m := hmac.New(sha256.New, k[:])
	m.Write([]byte(purpose))
	return m.Sum(nil)
}

// ID returns 8 hexadecimal digits that identify the key without revealing it.
func (k RecoveryKey) ID() string { return hex.EncodeToString(k.derive("strake recovery id v1")[:4]) }

// KEK returns the KEK for the wrapping named RecoveryName(k.ID()).
func (k RecoveryKey) KEK() KEK { return External(recoveryWrapper{k}) }

// RecoveryName returns the name of the wrapping for a recovery key's ID.
func RecoveryName(id string) string { return "kit-" + id }

// RecoveryID returns the ID of the recovery key that opens w, or "" for other kinds of wrapping.
func (w *Wrapping) RecoveryID() string {
	if w.Kind != KindKMS || w.Provider != recoveryProvider {
		return ""
	}
	return w.Key
}

// recoveryWrapper implements Wrapper without a service.
type recoveryWrapper struct{ key RecoveryKey }

// Identity implements Wrapper.
func (w recoveryWrapper) Identity() Identity {
	return Identity{Name: RecoveryName(w.key.ID()), Provider: recoveryProvider, Key: w.key.ID()}
}

func (w recoveryWrapper) kek() []byte { return w.key.derive("strake recovery key v1") }

// Wrap implements Wrapper.
func (w recoveryWrapper) Wrap(_ context.Context, secret, aad []byte) ([]byte, error) {
	return sealLocal(w.kek(), secret, aad, nil), nil
}

// Unwrap implements Wrapper.
func (w recoveryWrapper) Unwrap(_ context.Context, sealed, aad []byte) ([]byte, error) {
	secret, ok := openLocal(w.kek(), sealed, aad, nil)
	if !ok {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "it was wrapped with another recovery key")
	}
	return secret, nil
}
