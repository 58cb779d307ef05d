// Package cache keeps decoded chunks in memory up to a byte limit, using S3-FIFO (Yang et al., SOSP 2023): a small
// probationary queue, a main queue, and a ghost list of evicted keys, so that a scan does not evict the working set.
//
// It owns: eviction, and the reference counts that keep a buffer out of the pool while it is in use. It must not know
// what the bytes are. Locks: one per shard, never held together.
package cache

import (
	"encoding/binary"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Key names a chunk in the cache, or a page of one.
type Key struct {
	Volume fsapi.VolumeID
	Chunk  fsapi.ChunkID
	Page   uint32 // counted from 1; 0 is the whole chunk
}

// Sharding reduces lock contention. The first byte of a chunk's hash selects the shard. Each has at least minShard
// bytes, so that the largest chunks fit.
const (
	maxShards = 16
	minShard  = 32 << 20
)

// maxFreq caps a chunk's use count.
const maxFreq = 3

// Cache is a sharded cache of decoded chunks. Safe for concurrent use.
type Cache struct {
	pool    *slab.Pool
	shard   []shard
	refused doorkeeper
}

// Chunk is a decoded chunk that is being used. Its bytes must not be changed.
// Release it once.
type Chunk struct {
	key  Key
	buf  *slab.Buf
	pool *slab.Pool
	refs atomic.Int32 // users, plus one while cached
	freq atomic.Uint32
	// prefetched is set until the first use of a prefetched chunk, and requeued once it has had its second pass through
	// the small queue. Both are guarded by shard.mu.
	prefetched, requeued bool
	// unread is how many more bytes a chunk of PutStreamed serves before it is dropped; 0 for other chunks.
	unread atomic.Int64

	in           *queue // nil: not cached; guarded by shard.mu, like the two links
	older, newer *Chunk
}

// Bytes returns the chunk's plaintext, which is valid until Release.
func (c *Chunk) Bytes() []byte { return c.buf.B }

// Release drops the caller's reference.
func (c *Chunk) Release() {
	if c.refs.Add(-1) == 0 {
		c.pool.Put(c.buf)
	}
}

type shard struct {
	mu              sync.Mutex
	max             int64 // bytes of buffers
	small           queue
	main            queue
	prefetchedBytes int64 // of unused prefetched chunks in small
	table           map[Key]*Chunk
	ghost           ghosts
}

// New makes a cache of at most maxBytes of buffers, which it takes from and
// gives back to pool.
func New(maxBytes int64, pool *slab.Pool) *Cache {
	n := min(max(maxBytes/minShard, 1), maxShards)
	c := &Cache{pool: pool, shard: make([]shard, n)}
	for i := range c.shard {
		s := &c.shard[i]
		s.max, s.table = maxBytes/n, make(map[Key]*Chunk)
		s.ghost.set = make(map[uint64]int)
	}
	return c
}

func (c *Cache) shardFor(k *Key) *shard { return &c.shard[int(k.Chunk[0])%len(c.shard)] }

// Get returns a cached chunk, which the caller must release, or nil.
func (c *Cache) Get(k Key) *Chunk {
	s := c.shardFor(&k)
	s.mu.Lock()
	e := s.table[k]
	first := e != nil && e.prefetched
	if e != nil {
		e.refs.Add(1)
		s.clearPrefetched(e)
	}
	s.mu.Unlock()
	if e != nil && !first && e.freq.Load() < maxFreq {
		e.freq.Add(1)
	}
	return e
}

// Has reports whether a chunk is in the cache, without counting a use.
func (c *Cache) Has(k Key) bool {
	s := c.shardFor(&k)
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.table[k] != nil
}

// Put takes ownership of buf, a chunk's plaintext, and caches it if it fits. The caller must release the result.
func (c *Cache) Put(k Key, buf *slab.Buf) *Chunk {
	e := &Chunk{key: k, buf: buf, pool: c.pool}
	e.refs.Store(1)
	c.put(e)
	return e
}

// PutPrefetched is like Put for a prefetched chunk. Until its first use, which is not counted, it does not count
// against the small queue's share, and it survives one eviction pass.
func (c *Cache) PutPrefetched(k Key, buf *slab.Buf) { c.putAhead(k, buf, 0) }

// PutStreamed is like PutPrefetched for a chunk that is cheap to load again. It is dropped once Served has counted wanted
// bytes (drop-behind), so that a long read recycles a few buffers and does not fill the cache.
func (c *Cache) PutStreamed(k Key, buf *slab.Buf, wanted int) { c.putAhead(k, buf, wanted) }

func (c *Cache) putAhead(k Key, buf *slab.Buf, unread int) {
	e := &Chunk{key: k, buf: buf, pool: c.pool, prefetched: true}
	e.refs.Store(1)
	e.unread.Store(int64(unread))
	c.put(e)
	e.Release()
}

// Served notes that a reader has copied n bytes of a chunk, which it has not released yet.
func (c *Cache) Served(e *Chunk, n int) {
	if e.unread.Load() <= 0 || e.unread.Add(-int64(n)) > 0 {
		return
	}
	s := c.shardFor(&e.key)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.in != nil {
		e.in.remove(e)
		s.drop(e)
	}
}

func (c *Cache) put(e *Chunk) {
	k := e.key
	s := c.shardFor(&k)
	s.mu.Lock()
	defer s.mu.Unlock()
	if size(e) > s.max/2 || s.table[k] != nil {
		return
	}
	e.refs.Add(1)
	s.table[k] = e
	switch {
	case e.prefetched:
		s.small.push(e)
		s.prefetchedBytes += size(e)
	case s.ghost.contains(hash(&k)):
		s.main.push(e)
	default:
		s.small.push(e)
	}
	for s.small.bytes+s.main.bytes > s.max {
		s.evict()
	}
}

// clearPrefetched makes a prefetched chunk an ordinary one. REQUIRES: mu.
func (s *shard) clearPrefetched(e *Chunk) {
	if e.prefetched {
		e.prefetched = false
		s.prefetchedBytes -= size(e)
	}
}

// Resize changes the bound to maxBytes, and evicts what is above it.
func (c *Cache) Resize(maxBytes int64) {
	for i := range c.shard {
		s := &c.shard[i]
		s.mu.Lock()
		for s.max = maxBytes / int64(len(c.shard)); s.small.bytes+s.main.bytes > s.max; {
			s.evict()
		}
		s.mu.Unlock()
	}
}

// Clear evicts all chunks.
func (c *Cache) Clear() {
	for i := range c.shard {
		s := &c.shard[i]
		s.mu.Lock()
		for _, q := range []*queue{&s.small, &s.main} {
			for e := q.pop(); e != nil; e = q.pop() {
				s.drop(e)
			}
		}
		s.mu.Unlock()
	}
}

// Size returns the bytes and the number of cached chunks.
func (c *Cache) Size() (bytes, chunks int64) {
	for i := range c.shard {
		s := &c.shard[i]
		s.mu.Lock()
		bytes += s.small.bytes + s.main.bytes
		chunks += int64(len(s.table))
		s.mu.Unlock()
	}
	return bytes, chunks
}

// evict evicts, promotes or requeues one chunk. REQUIRES: mu, and a non-empty queue.
func (s *shard) evict() {
	if s.small.bytes-min(s.prefetchedBytes, s.max/2) > s.max/10 || s.main.bytes == 0 {
		e := s.small.pop()
		switch {
		case e.freq.Load() > 1:
			e.freq.Store(0)
			s.main.push(e)
			return
		case e.prefetched && !e.requeued:
			e.requeued = true
			s.small.push(e)
			return
		}
		s.ghost.add(hash(&e.key), len(s.table))
		s.drop(e)
		return
	}
	e := s.main.pop()
	if f := e.freq.Load(); f > 0 {
		e.freq.Store(f - 1)
		s.main.push(e)
		return
	}
	s.drop(e)
}

func (s *shard) drop(e *Chunk) {
	s.clearPrefetched(e)
	delete(s.table, e.key)
	e.Release()
}

func size(e *Chunk) int64 { return int64(cap(e.buf.B)) }

func hash(k *Key) uint64 {
	return binary.LittleEndian.Uint64(k.Chunk[8:]) ^ (uint64(k.Volume)<<32|uint64(k.Page))*0x9e3779b97f4a7c15
}
