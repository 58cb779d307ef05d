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
	Created                // newly generated, so no client trusts it yet
)

// A backup is a random salt, then the certificate and the key as PEM, sealed with
// sealed.Cipher of Options.Key, the salt and backupInfo.
const (
	backupInfo = "strake certificate authority v1"
	saltLen    = 16
)

// Origin reports where Open found the authority.
func (a *Authority) Origin() Origin { return a.origin }

// Backup returns the certificate and key, encrypted with Options.Key. If Options.Backup already holds this
// authority, it is returned unchanged, so that the caller can skip storing it.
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

// preferBackup overwrites the directory's authority with the backup if it is different or damaged. loadErr is
// the result of load, and is returned if nothing is overwritten, as when the backup is unusable.
func (a *Authority) preferBackup(loadErr error) error {
	saved := &Authority{o: a.o}
	if plain, err := a.unseal(); err != nil || saved.parse(plain, plain) != nil {
		return loadErr
	}
	if loadErr == nil && saved.cert.Equal(a.cert) {
		return nil
	}
	a.cert, a.key, a.origin = saved.cert, saved.key, Restored
	return a.write()
}

// restore writes the backup's authority to the directory. It returns os.ErrNotExist if a new one must be
// created: there is no usable backup, or an administrator has requested that by removing only the certificate.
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
