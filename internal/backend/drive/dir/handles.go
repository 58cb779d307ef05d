package dir

import (
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/lru"
	"github.com/strakefs/strake/internal/core/osfs"
)

// handles is an LRU cache of files that are open for reading, and of open logs. It is safe for concurrent use, and nil is an empty one.
type handles struct {
	mu     sync.Mutex
	byName lru.Cache[string, *handle] // guarded by mu
	// generation counts invalidations. A file whose open overlapped one is not cached, because its name may
	// have been deleted or replaced meanwhile. Guarded by mu.
	generation uint64
}

// handle is a reference-counted open file.
type handle struct {
	file osfs.File
	refs atomic.Int32 // one per reader, and one while it is cached
}

// cachedHandles counts the handles in the caches of all drives.
var cachedHandles atomic.Int64

func newHandles(limit int) handles {
	return handles{byName: lru.Cache[string, *handle]{Limit: int64(limit), OnRemove: (*handle).evict}}
}

// acquire returns the cached handle for name, or calls open without holding the lock. The caller must release
// it. A new handle is cached only if keep, which is called under the lock, agrees.
func (h *handles) acquire(name string, open func() (osfs.File, error), keep func() bool) (*handle, error) {
	h.mu.Lock()
	if x, ok := h.byName.Get(name); ok {
		x.refs.Add(1)
		h.mu.Unlock()
		return x, nil
	}
	generation := h.generation
	h.mu.Unlock()
	f, err := open()
	if err != nil {
		return nil, err
	}
	x := &handle{file: f}
	x.refs.Store(1)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.generation == generation && keep() {
		x.refs.Add(1)
		cachedHandles.Add(1)
		h.byName.Put(name, x, 1)
		most := int64(osfs.OpenFileLimit() / 4)
		for n := h.byName.Limit - 1; n >= 0 && cachedHandles.Load() > most; n-- {
			h.byName.Shrink(n)
		}
	}
	return x, nil
}

func (x *handle) evict() {
	cachedHandles.Add(-1)
	x.release()
}

// release drops a reference, and closes the file with the last one.
func (x *handle) release() {
	if x.refs.Add(-1) == 0 {
		x.file.Close() // nothing is unsynced
	}
}

// invalidate makes later readers reopen name. Current readers keep their handle.
func (h *handles) invalidate(name string) {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.generation++
	h.byName.Remove(name)
	h.byName.Remove(directHandleKey(name))
}

// closeAll empties the cache.
func (h *handles) closeAll() {
	if h == nil {
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.generation++
	h.byName.Shrink(0)
}
