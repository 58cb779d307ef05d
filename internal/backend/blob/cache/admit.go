package cache

import "sync/atomic"

// admitAllBytes is the size up to which the cache admits every chunk.
const admitAllBytes = 1 << 20

// doorkeeper has the hashes of recently refused keys, as in TinyLFU (Einziger et al., 2017).
type doorkeeper [128]atomic.Uint64

// Admits reports whether a chunk that is cheap to load again is worth its memory: while the cache is nearly empty, or if it
// was refused a short while ago. So a hot set gets in, and reads that are spread widely do not fill the cache.
func (c *Cache) Admits(k Key) bool {
	s, h := c.shardFor(&k), hash(&k)
	s.mu.Lock()
	used := s.small.bytes + s.main.bytes
	s.mu.Unlock()
	return used*int64(len(c.shard)) < admitAllBytes || c.refused[h%uint64(len(c.refused))].Swap(h) == h
}
