package tikv

import (
	"sync"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/lru"
)

// readCache is an LRU cache of TiKV's values, including absent keys. An entry is valid for all timestamps from its own
// on, because this process is the only writer and updates the cache at each commit.
type readCache struct {
	mu       sync.Mutex
	latestTS uint64                        // guarded by mu
	entries  lru.Cache[string, cacheEntry] // weighted by bytes; guarded by mu
}

type cacheEntry struct {
	value       []byte
	exists      bool
	validFromTS uint64
}

const (
	entryOverhead = 160      // bytes per entry in addition to its key and value
	maxCached     = 64 << 10 // size limit of a cached value, in bytes
)

func newReadCache(limit int64) *readCache {
	return &readCache{entries: lru.Cache[string, cacheEntry]{Limit: limit}}
}

// get returns key's value at timestamp ts. ok reports whether the key exists, and hit whether the cache knows.
func (c *readCache) get(key []byte, ts uint64) (value []byte, ok, hit bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	x, hit := c.entries.Get(string(key))
	if !hit || x.validFromTS > ts {
		return nil, false, false
	}
	return x.value, x.exists, true
}

// addRead caches a value that was read at ts. It ignores reads at older timestamps, which may be stale.
func (c *readCache) addRead(key, value []byte, ok bool, ts uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ts == c.latestTS {
		c.putLocked(string(key), value, ok)
	}
}

// applyCommit updates the cache with a transaction committed at ts. Call it before any view uses ts.
func (c *readCache) applyCommit(m *changeMap, ts uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latestTS = ts
	_, _ = m.Scan(nil, nil, func(key []byte, ch keyChange) (bool, error) {
		if ch.kind == kv.OpAdd {
			c.entries.Remove(string(key))
		} else {
			c.putLocked(string(key), ch.value, ch.kind == kv.OpPut)
		}
		return true, nil
	})
}

// advanceTo records that nothing has changed up to ts.
func (c *readCache) advanceTo(ts uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latestTS = ts
}

func (c *readCache) putLocked(key string, value []byte, ok bool) {
	if len(value) > maxCached {
		c.entries.Remove(key)
		return
	}
	// Copy the value, which would otherwise keep its whole batch in memory.
	x := cacheEntry{value: append([]byte{}, value...), exists: ok, validFromTS: c.latestTS}
	c.entries.Put(key, x, int64(len(key)+len(value))+entryOverhead)
}
