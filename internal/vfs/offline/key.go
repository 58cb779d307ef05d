package offline

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/strakefs/strake/internal/core/osfs"
)

const keyBytes = 32 // AES-256

// loadKey returns the cipher of the journal.
func (d Dir) loadKey() (cipher.AEAD, error) {
	key, err := os.ReadFile(d.join(keyName))
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", d.join(keyName), err)
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// createKey makes keyName a link to keyFile, which it creates if missing, or a new key if keyFile is "". Nothing may be
// encrypted with the former key.
func (d Dir) createKey(keyFile string) error {
	key := make([]byte, keyBytes)
	rand.Read(key)
	if keyFile == "" {
		return osfs.ReplaceFile(osfs.OS{}, d.join(keyName), key, 0o600)
	}
	keyFile, err := filepath.Abs(keyFile)
	if err != nil {
		return err
	}
	if !osfs.MayExist(osfs.OS{}, keyFile) {
		if err := createOnce(keyFile, key); err != nil {
			return err
		}
	}
	if err := os.Remove(d.join(keyName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := os.Symlink(keyFile, d.join(keyName)); err != nil {
		return err
	}
	return osfs.OS{}.SyncDir(string(d))
}

// createOnce creates a file with its whole content, unless another process is faster.
func createOnce(name string, content []byte) error {
	dir, temp := filepath.Dir(name), name+"."+rand.Text()
	if err := osfs.MkdirSynced(osfs.OS{}, dir, 0o700); err != nil {
		return err
	}
	defer func() { _ = os.Remove(temp) }()
	if err := osfs.WriteSynced(osfs.OS{}, temp, content, 0o600); err != nil {
		return err
	}
	if err := os.Link(temp, name); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return osfs.OS{}.SyncDir(dir)
}
