package iam

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/crypto/argon2"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/namekey"
	"github.com/strakefs/strake/internal/core/textfile"
)

// The cost of new hashes, as OWASP's Password Storage Cheat Sheet recommends it for Argon2id.
const (
	hashPasses = 2
	hashLen    = 32
)

// HashMemoryKiB is the memory of new hashes, from the same source. Only a build for tests changes it.
var HashMemoryKiB uint32 = 19 << 10

// Bounds of hashing. They limit the memory that a flood of attempts takes.
const (
	hashesAtOnce  = 2
	hashesWaiting = 64
	maxPasses     = 16
	maxMemoryKiB  = 256 << 10
)

// PasswordHash is a salted Argon2id hash with its cost, to be stored as JSON.
type PasswordHash struct {
	Passes    uint32 `json:"passes"`
	MemoryKiB uint32 `json:"memory_kib"`
	Salt      []byte `json:"salt"`
	Sum       []byte `json:"sum"`
}

// Hasher hashes passwords, a few at a time. The zero value is ready. Safe for concurrent use.
type Hasher struct {
	once    sync.Once
	slots   chan struct{}
	waiting atomic.Int32
}

// Hash hashes a password in Unicode normal form C, with a new salt. It returns fsapi.Busy if too many calls are waiting.
func (h *Hasher) Hash(ctx context.Context, password string) (PasswordHash, error) {
	p := unmatchable()
	rand.Read(p.Salt)
	release, err := h.acquire(ctx)
	if err != nil {
		return PasswordHash{}, err
	}
	defer release()
	p.Sum = p.sum(namekey.Normal(password))
	return p, nil
}

// Verify reports whether p is the hash of password. It returns fsapi.Busy if too many calls are waiting.
func (h *Hasher) Verify(ctx context.Context, p PasswordHash, password string) (bool, error) {
	release, err := h.acquire(ctx)
	if err != nil {
		return false, err
	}
	defer release()
	return p.matches(password), nil
}

// acquire waits for one of the hashesAtOnce slots.
func (h *Hasher) acquire(ctx context.Context) (release func(), err error) {
	h.once.Do(func() { h.slots = make(chan struct{}, hashesAtOnce) })
	defer h.waiting.Add(-1)
	if h.waiting.Add(1) > hashesWaiting {
		return nil, fsapi.Errorf(fsapi.Busy, "too many passwords are being checked: try again in a moment")
	}
	select {
	case h.slots <- struct{}{}:
		return func() { <-h.slots }, nil
	case <-ctx.Done():
		return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "check a password")
	}
}

// unmatchable returns a hash that matches no password, but takes the usual time to check.
func unmatchable() PasswordHash {
	return PasswordHash{Passes: hashPasses, MemoryKiB: HashMemoryKiB, Salt: make([]byte, saltLen)}
}

func (p *PasswordHash) sum(password string) []byte {
	return argon2.IDKey([]byte(password), p.Salt, p.Passes, p.MemoryKiB, 1, hashLen)
}

// matches also tries the other Unicode normal forms, since earlier releases hashed a password as it came. And it tries the
// password without trailing blanks, which a script may read from the file that they were dropped from when it was set.
func (p *PasswordHash) matches(password string) bool {
	if p.Passes == 0 || p.Passes > maxPasses || p.MemoryKiB > maxMemoryKiB {
		return false
	}
	forms := namekey.Spellings(password)
	if trimmed := string(textfile.TrimEnd([]byte(password))); trimmed != password {
		forms = append(forms, namekey.Normal(trimmed))
	}
	return slices.ContainsFunc(forms, func(form string) bool { return subtle.ConstantTimeCompare(p.sum(form), p.Sum) == 1 })
}
