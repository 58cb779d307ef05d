package keyring

import (
	"bytes"
	"crypto/sha256"
	"slices"
	"sync"
)

// KeyCache remembers the Argon2id key that last opened a keyring, for a process that does so repeatedly. Each open
// still needs the password. The cache holds a fast hash of it, so it suits only a process that can read the password
// at any time anyway. A nil KeyCache remembers nothing. Safe for concurrent use.
type KeyCache struct {
	deriving sync.Mutex // held during an open, so that groups which start together derive the key once

	mu    sync.Mutex
	input [sha256.Size]byte // hash of salt, cost and password; guarded by mu
	key   []byte            // guarded by mu
}

// Password returns a KEK that uses c when it opens a keyring. The caller should wipe text after use.
func (c *KeyCache) Password(text []byte) KEK { return &password{text: text, cache: c} }

// get returns a copy of the cached key for these stored parameters and this unnormalized password, or nil.
func (c *KeyCache) get(params, saved []byte) []byte {
	if c == nil {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.input != hashInput(params, saved) {
		return nil
	}
	return bytes.Clone(c.key)
}

// put remembers a copy of a key that has opened a keyring.
func (c *KeyCache) put(params, saved, key []byte) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.key)
	c.input, c.key = hashInput(params, saved), bytes.Clone(key)
}

// hashInput is unambiguous because params has a fixed length.
func hashInput(params, saved []byte) [sha256.Size]byte {
	both := slices.Concat(params, saved)
	defer clear(both)
	return sha256.Sum256(both)
}
