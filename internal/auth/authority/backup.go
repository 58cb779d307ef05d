package authority

import (
	"bytes"
	"crypto/rand"
	"errors"
	"os"

	"github.com/strakefs/strake/internal/core/sealed"
)

// Origin says where Open found an authority.
type Origin int

// The origins.
const (
	Loaded   Origin = iota // in its directory
	Restored               // in Options.Backup
	Created                // nowhere: no client trusts it yet
)

// A backup is a random salt, then the certificate and the key as PEM, sealed with
// sealed.Cipher of Options.Key, the salt and backupInfo.
const (
	backupInfo = "strake certificate authority v1"
	saltLen    = 16
)

// Origin is where Open found the authority.
func (a *Authority) Origin() Origin { return a.origin }

// Backup is the authority with its key, sealed with Options.Key. It is Options.Backup where
// that holds this authority already.
func (a *Authority) Backup() ([]byte, error) {
	plain, err := a.Pair()
	if err != nil {
		return nil, err
	}
	if saved, err := a.unseal(); err == nil && bytes.Equal(saved, plain) {
		return a.o.Backup, nil
	}
	salt := make([]byte, saltLen)
	rand.Read(salt)
	return sealed.Cipher(a.o.Key, salt, backupInfo).Seal(salt, sealed.Nonce(0, true), plain, nil), nil
}

func (a *Authority) unseal() ([]byte, error) {
	b := a.o.Backup
	if len(b) < saltLen {
		return nil, os.ErrNotExist
	}
	return sealed.Cipher(a.o.Key, b[:saltLen], backupInfo).Open(nil, sealed.Nonce(0, true), b[saltLen:], nil)
}

// conform replaces the authority in the directory by that of a usable backup, if they differ. loaded
// is the result of load.
func (a *Authority) conform(loaded error) error {
	saved := &Authority{o: a.o}
	if plain, err := a.unseal(); err != nil || saved.parse(plain, plain) != nil || loaded == nil && saved.cert.Equal(a.cert) {
		return loaded
	}
	a.cert, a.key, a.origin = saved.cert, saved.key, Restored
	return a.write()
}

// restore takes the authority from the backup. os.ErrNotExist: a new one is to be made, since
// there is no usable backup, or since only the certificate was removed, which asks for that.
func (a *Authority) restore() error {
	if _, err := a.o.FS.Stat(a.keyPath()); !errors.Is(err, os.ErrNotExist) {
		return os.ErrNotExist
	}
	plain, err := a.unseal()
	if err != nil || a.parse(plain, plain) != nil {
		return os.ErrNotExist
	}
	a.origin = Restored
	return a.write()
}
