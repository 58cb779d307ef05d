// Package chunkid computes the ids of chunks, with SHA-256 or BLAKE3.
//
// It owns the names and stored numbers of the hashes, and the choice between them. It must not know volumes or where
// keys come from. It does no I/O and starts no goroutines.
package chunkid

import (
	"crypto/hmac"
	"crypto/sha256"
	"hash"
	"slices"
	"sync"

	"golang.org/x/sys/cpu"
	"lukechampine.com/blake3"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Hash names the function that computes a volume's chunk ids. The numbers are stored: append only.
type Hash uint8

// The hashes. Every processor can compute both.
const (
	SHA256 Hash = 0 // HMAC-SHA-256 with a key; the only hash before format 15
	BLAKE3 Hash = 1 // in its keyed mode with a key
)

var hashText = [...]string{"sha256", "blake3"}

// Auto stands for the fastest hash in the configuration and on the command line.
const Auto = "auto"

// Known reports whether this release can compute h.
func (h Hash) Known() bool { return int(h) < len(hashText) }

// String returns the hash's name, as in the configuration and on the command line.
func (h Hash) String() string {
	if !h.Known() {
		return "unknown"
	}
	return hashText[h]
}

// Parse reads what Hash.String wrote, and returns Fastest for Auto. The error is fsapi.Invalid.
func Parse(s string) (Hash, error) {
	if s == Auto {
		return Fastest(), nil
	}
	for i, name := range hashText {
		if s == name {
			return Hash(i), nil
		}
	}
	return 0, fsapi.Errorf(fsapi.Invalid, "%q is not a hash: want auto, blake3 or sha256", s)
}

// Fastest chooses a hash by the features of this processor, less those that GODEBUG turns off.
//
// On amd64 the SHA instructions do not matter: Go uses them only together with AVX, and those processors hash 8 or 16
// lanes of BLAKE3 at once. The vectors of arm64 have only 4 lanes.
func Fastest() Hash {
	if cpu.ARM64.HasSHA2 {
		return SHA256
	}
	return BLAKE3
}

// Hasher computes the chunk ids of one volume. Safe for concurrent use.
type Hasher struct {
	pool sync.Pool // of hash.Hash, with the key already absorbed
}

// New returns a hasher for a known hash. key has 32 bytes, or is nil for a volume without encryption.
func New(kind Hash, key []byte) *Hasher {
	h := &Hasher{}
	h.pool.New = func() any {
		switch {
		case kind == BLAKE3:
			return blake3.New(len(fsapi.ChunkID{}), key)
		case key == nil:
			return sha256.New()
		}
		return hmac.New(sha256.New, key)
	}
	return h
}

// stepBytes is how much is hashed at a time. It fits the L1 cache and fills BLAKE3's 16 lanes. For much more, that
// library would start goroutines, although the callers already keep every core busy.
const stepBytes = 16 << 10

// Sum returns the id of a chunk.
func (h *Hasher) Sum(data []byte) fsapi.ChunkID {
	m := h.pool.Get().(hash.Hash)
	m.Reset()
	for step := range slices.Chunk(data, stepBytes) {
		_ = touchCacheLines(step)
		_, _ = m.Write(step)
	}
	var id fsapi.ChunkID
	m.Sum(id[:0])
	h.pool.Put(m)
	return id
}

// touchCacheLines reads a byte of each cache line, which loads many in parallel where the hash would stall on each. It
// is not inlined, or the compiler would remove the loads, whose result is unused.
//
//go:noinline
func touchCacheLines(p []byte) (sum byte) {
	for i := 0; i < len(p); i += 64 {
		sum += p[i]
	}
	return sum
}
