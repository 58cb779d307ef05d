package blob

import (
	"crypto/hmac"
	"crypto/sha256"
	"hash"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// hasher computes the chunk ids of one volume. Safe for concurrent use.
type hasher struct {
	keyed bool
	pool  sync.Pool // of hash.Hash: SHA-256, or HMACs with the key already absorbed
}

// newHasher makes a hasher; a nil key is plain SHA-256.
func newHasher(key []byte) *hasher {
	h := &hasher{keyed: key != nil}
	h.pool.New = func() any {
		if key == nil {
			return sha256.New()
		}
		m := hmac.New(sha256.New, key)
		m.Reset() // saves the state after the key's block, see crypto/hmac
		return m
	}
	return h
}

// sum returns the id of a chunk.
func (h *hasher) sum(data []byte) fsapi.ChunkID {
	m := h.pool.Get().(hash.Hash)
	m.Reset()
	hashWithPrefetch(m, data)
	var id fsapi.ChunkID
	m.Sum(id[:0])
	h.pool.Put(m)
	return id
}

// cpuPrefetchBytes is how much data is prefetched before it is hashed. It fits the L1 cache.
const cpuPrefetchBytes = 16 << 10

// hashWithPrefetch is m.Write for data that is not in the CPU cache. SHA-256 would stall on each cache line; touching
// the lines first loads many in parallel.
func hashWithPrefetch(m hash.Hash, data []byte) {
	for len(data) > 0 {
		k := min(len(data), cpuPrefetchBytes)
		_ = touchCacheLines(data[:k])
		_, _ = m.Write(data[:k])
		data = data[k:]
	}
}

// touchCacheLines reads a byte of each cache line. It is not inlined, or the compiler would
// remove the loads, whose result is unused.
//
//go:noinline
func touchCacheLines(p []byte) (sum byte) {
	for i := 0; i < len(p); i += 64 {
		sum += p[i]
	}
	return sum
}
