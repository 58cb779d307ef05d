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
// In the file its wrapping is that of a KMS with the provider recoveryProvider: releases that know nothing of
// kits refuse a keyring with a new kind, but keep and reseal this one.
type RecoveryKey [20]byte

const recoveryProvider = "recovery-kit"

// NewRecoveryKey draws a key.
func NewRecoveryKey() (k RecoveryKey) {
	rand.Read(k[:])
	return k
}

func (k RecoveryKey) derive(purpose string) []byte {
	m := hmac.New(sha256.New, k[:])
	m.Write([]byte(purpose))
	return m.Sum(nil)
}

// ID names the key in 8 hexadecimal digits, and tells nothing about it.
func (k RecoveryKey) ID() string { return hex.EncodeToString(k.derive("strake recovery id v1")[:4]) }

// KEK opens and makes the wrapping that is named RecoveryName of the key's ID.
func (k RecoveryKey) KEK() KEK { return External(recoveryWrapper{k}) }

// RecoveryName is the name of the wrapping of a recovery key.
func RecoveryName(id string) string { return "kit-" + id }

// RecoveryID is the ID of the recovery key that opens a wrapping; "": it is of another kind.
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
func (w recoveryWrapper) Wrap(_ context.Context, secret, bind []byte) ([]byte, error) {
	return sealLocal(w.kek(), secret, bind, nil), nil
}

// Unwrap implements Wrapper.
func (w recoveryWrapper) Unwrap(_ context.Context, sealed, bind []byte) ([]byte, error) {
	secret, ok := openLocal(w.kek(), sealed, bind, nil)
	if !ok {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "it was wrapped with another recovery key")
	}
	return secret, nil
}
