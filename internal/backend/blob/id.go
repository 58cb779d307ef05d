package blob

import (
	"crypto/sha256"
	"hash"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob/shapair"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// hasher computes the chunk ids of one volume: SHA-256, or HMAC-SHA-256 (RFC 2104) where
// there is a key. It does not use crypto/hmac, whose inner hash shapair cannot reach.
// Safe for concurrent use.
type hasher struct {
	keyed        bool
	inner, outer []byte    // marshaled states of SHA-256 after the padded key
	pool         sync.Pool // of shapair.Digest
}

// newHasher makes a hasher; a nil key is plain SHA-256.
func newHasher(key []byte) *hasher {
	h := &hasher{keyed: key != nil}
	h.pool.New = func() any { return shapair.New() }
	if h.keyed {
		h.inner, h.outer = afterKey(key, 0x36), afterKey(key, 0x5c)
	}
	return h
}

// afterKey is the marshaled state of SHA-256 after the block that HMAC makes of a key.
func afterKey(key []byte, pad byte) []byte {
	if len(key) > sha256.BlockSize {
		short := sha256.Sum256(key)
		key = short[:]
	}
	var block [sha256.BlockSize]byte
	copy(block[:], key)
	for i := range block {
		block[i] ^= pad
	}
	d := shapair.New()
	_, _ = d.Write(block[:])
	state, _ := d.AppendBinary(nil) // resume refuses what a failure would leave
	return state
}

// resume sets d to a state of afterKey.
func resume(d shapair.Digest, state []byte) {
	if err := d.UnmarshalBinary(state); err != nil {
		panic(err) // crypto/sha256 made it
	}
}

// begin is a hash that is ready for a chunk's bytes. end must follow.
func (h *hasher) begin() shapair.Digest {
	d := h.pool.Get().(shapair.Digest)
	if h.keyed {
		resume(d, h.inner)
	} else {
		d.Reset()
	}
	return d
}

// end hashes the rest of a chunk and returns its id.
func (h *hasher) end(d shapair.Digest, rest []byte) (id fsapi.ChunkID) {
	write(d, rest)
	d.Sum(id[:0])
	if h.keyed {
		resume(d, h.outer)
		_, _ = d.Write(id[:])
		d.Sum(id[:0])
	}
	h.pool.Put(d)
	return id
}

// sum is the id of a chunk.
func (h *hasher) sum(data []byte) fsapi.ChunkID { return h.end(h.begin(), data) }

// sumAll calls found with the id of each item. It hashes two at a time.
func (h *hasher) sumAll(items []*item, found func(*item, fsapi.ChunkID)) {
	for ; len(items) >= 2; items = items[2:] {
		a, b := items[0], items[1]
		x, y := h.begin(), h.begin()
		n := shapair.Write(x, y, a.data, b.data)
		found(a, h.end(x, a.data[n:]))
		found(b, h.end(y, b.data[n:]))
	}
	for _, it := range items {
		found(it, h.sum(it.data))
	}
}

// fetchSize is how much of a chunk is brought near before it is hashed: what the
// nearest cache holds.
const fetchSize = 16 << 10

// write is m.Write of data that no cache holds. SHA-256 takes one cache line after
// the other and waits for each: memory is read faster ahead of it, many lines at a
// time.
func write(m hash.Hash, data []byte) {
	for len(data) > 0 {
		k := min(len(data), fetchSize)
		_ = touch(data[:k])
		_, _ = m.Write(data[:k])
		data = data[k:]
	}
}

// touch reads a byte of each cache line. It is not inlined, or the compiler would
// see that nobody wants the sum.
//
//go:noinline
func touch(p []byte) (sum byte) {
	for i := 0; i < len(p); i += 64 {
		sum += p[i]
	}
	return sum
}
