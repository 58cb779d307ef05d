package keyring

import (
	"bytes"
	"crypto/sha256"
	"slices"
	"sync"
)

// KeyCache remembers the last key that Argon2id derived, for a process that opens its keyring repeatedly. Each open
// still needs the password. The cache holds a fast hash of it, so it suits only a process that can read the password
// at any time anyway. A nil KeyCache remembers nothing. Safe for concurrent use.
type KeyCache struct {
	mu    sync.Mutex        // held during a derivation, so that concurrent opens share it
	input [sha256.Size]byte // hash of salt, cost and password; guarded by mu
	key   []byte            // guarded by mu
}

// Password is a KEK that opens through c. text stays the caller's to wipe.
func (c *KeyCache) Password(text []byte) KEK { return &password{text: text, cache: c} }

// derive returns a key that the caller may wipe. params is the stored form of the salt and p.
func (c *KeyCache) derive(text, params []byte, p Params) []byte {
	if c == nil {
		return derive(text, params[:saltLen], p)
	}
	both := slices.Concat(params, text)
	input := sha256.Sum256(both)
	clear(both)
	c.mu.Lock()
	defer c.mu.Unlock()
	if input != c.input {
		clear(c.key)
		c.input, c.key = input, derive(text, params[:saltLen], p)
	}
	return bytes.Clone(c.key)
}
