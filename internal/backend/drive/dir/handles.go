package dir

import (
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/lru"
	"github.com/strakefs/strake/internal/core/osfs"
)

// handles keeps files open for reading, the most recently used ones. Safe for
// concurrent use.
type handles struct {
	mu     sync.Mutex
	byName lru.Cache[string, *handle] // guarded by mu
	// forgotten counts calls of forget: a file opened before one of them may
	// be another than the name has now.
	forgotten uint64
}

// handle is an open file.
type handle struct {
	file osfs.File
	refs atomic.Int32 // one per reader, and one while it is cached
}

func newHandles(limit int) handles {
	return handles{byName: lru.Cache[string, *handle]{Limit: int64(limit), OnRemove: (*handle).release}}
}

// acquire gives the open file of a name, which open opens if need be. The
// caller gives it back with release.
func (h *handles) acquire(name string, open func() (osfs.File, error)) (*handle, error) {
	h.mu.Lock()
	if x, ok := h.byName.Get(name); ok {
		x.refs.Add(1)
		h.mu.Unlock()
		return x, nil
	}
	forgotten := h.forgotten
	h.mu.Unlock()
	f, err := open()
	if err != nil {
		return nil, err
	}
	x := &handle{file: f}
	x.refs.Store(1)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.forgotten == forgotten {
		x.refs.Add(1)
		h.byName.Put(name, x, 1)
	}
	return x, nil
}

// release drops a reference, and closes the file with the last one.
func (x *handle) release() {
	if x.refs.Add(-1) == 0 {
		x.file.Close() // opened for reading: there is nothing to lose
	}
}

// forget makes sure that later readers open the name again.
func (h *handles) forget(name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.forgotten++
	h.byName.Remove(name)
}

// closeAll empties the cache.
func (h *handles) closeAll() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.forgotten++
	h.byName.Shrink(0)
}
