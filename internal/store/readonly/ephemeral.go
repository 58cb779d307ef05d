package readonly

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/binary"
	"io/fs"
	"maps"
	"path"
	"strings"
	"sync"

	"github.com/strakefs/strake/internal/core/osfs"
)

// Ephemeral wraps a file system for scratch files that nobody can read once the process has ended,
// however it ends. Each file is encrypted with AES-256-CTR under a random key that exists only in
// memory. Nothing is synced. Safe for concurrent use.
//
// It does not authenticate, and an overwrite reuses the key stream, so the directory must be private
// while it is in use. Holes read as noise. O_APPEND and renaming directories are not supported.
func Ephemeral(below osfs.FS) osfs.FS {
	return &ephemeralFS{FS: below, keys: map[string]cipher.Block{}}
}

type ephemeralFS struct {
	osfs.FS
	mu   sync.Mutex              // held across each change of a name
	keys map[string]cipher.Block // by clean path
}

// OpenFile implements osfs.FS.
func (e *ephemeralFS) OpenFile(name string, flag int, perm fs.FileMode) (osfs.File, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	key := e.keys[path.Clean(name)]
	if key == nil {
		secret := make([]byte, 32)
		rand.Read(secret)
		var err error
		if key, err = aes.NewCipher(secret); err != nil {
			return nil, err
		}
	}
	f, err := e.FS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	e.keys[path.Clean(name)] = key
	return &ephemeralFile{File: f, key: key}, nil
}

// Link implements osfs.FS.
func (e *ephemeralFS) Link(from, to string) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	err := e.FS.Link(from, to)
	if err == nil {
		e.keys[path.Clean(to)] = e.keys[path.Clean(from)]
	}
	return err
}

// Rename implements osfs.FS.
func (e *ephemeralFS) Rename(from, to string) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	err := e.FS.Rename(from, to)
	if err == nil {
		key := e.keys[path.Clean(from)]
		delete(e.keys, path.Clean(from))
		e.keys[path.Clean(to)] = key
	}
	return err
}

// Remove implements osfs.FS.
func (e *ephemeralFS) Remove(name string) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.keys, path.Clean(name))
	return e.FS.Remove(name)
}

// RemoveAll implements osfs.FS.
func (e *ephemeralFS) RemoveAll(name string) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	maps.DeleteFunc(e.keys, func(p string, _ cipher.Block) bool { return strings.HasPrefix(p+"/", path.Clean(name)+"/") })
	return e.FS.RemoveAll(name)
}

// SyncDir implements osfs.FS.
func (*ephemeralFS) SyncDir(string) error { return nil }

type ephemeralFile struct {
	osfs.File
	key cipher.Block
	pos int64 // of Read and Write
}

// xor encrypts or decrypts the bytes at an offset of the file.
func (f *ephemeralFile) xor(dst, src []byte, off int64) {
	var counter, skip [aes.BlockSize]byte
	binary.BigEndian.PutUint64(counter[8:], uint64(off/aes.BlockSize))
	stream := cipher.NewCTR(f.key, counter[:])
	stream.XORKeyStream(skip[:], skip[:off%aes.BlockSize])
	stream.XORKeyStream(dst, src)
}

// ReadAt implements osfs.File.
func (f *ephemeralFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	if n > 0 {
		f.xor(p, p[:n], off)
	}
	return n, err
}

// WriteAt implements osfs.File.
func (f *ephemeralFile) WriteAt(p []byte, off int64) (int, error) {
	encrypted := make([]byte, len(p))
	f.xor(encrypted, p, off)
	return f.File.WriteAt(encrypted, off)
}

// Read implements osfs.File.
func (f *ephemeralFile) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.pos)
	f.pos += int64(n)
	return n, err
}

// Write implements osfs.File.
func (f *ephemeralFile) Write(p []byte) (int, error) {
	n, err := f.WriteAt(p, f.pos)
	f.pos += int64(n)
	return n, err
}

// Sync implements osfs.File.
func (*ephemeralFile) Sync() error { return nil }

// SyncData implements osfs.File.
func (*ephemeralFile) SyncData() error { return nil }

// SyncRange implements osfs.File.
func (*ephemeralFile) SyncRange(int64, int64) error { return nil }
