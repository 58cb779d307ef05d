package vfs

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
)

// Cache holds names and attributes of a volume on this machine, as the kernel does for a mount. It learns of changes
// through FS.Watch and applies them a moment later.
type Cache struct {
	// Door names the protocol frontend that owns the cache.
	Door string
	// Await returns when the cache has applied the changes that a door made before the call, or when ctx ends. It must
	// not wait without a bound.
	Await func(ctx context.Context, door string)
}

// Caches lets a door wait until the caches of other doors show its changes. The zero value has none. Safe for
// concurrent use.
type Caches struct {
	mu   sync.Mutex               // held while list is replaced
	list atomic.Pointer[[]*Cache] // never changed in place
}

func (s *Caches) all() []*Cache {
	if l := s.list.Load(); l != nil {
		return *l
	}
	return nil
}

// Add registers a cache until remove is called.
func (s *Caches) Add(c Cache) (remove func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	with := append(slices.Clone(s.all()), &c)
	s.list.Store(&with)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		without := slices.DeleteFunc(slices.Clone(s.all()), func(o *Cache) bool { return o == &c })
		s.list.Store(&without)
	}
}

// Len is the number of caches.
func (s *Caches) Len() int { return len(s.all()) }

// Has reports whether a door has registered a cache.
func (s *Caches) Has(door string) bool {
	return slices.ContainsFunc(s.all(), func(c *Cache) bool { return c.Door == door })
}

// Await returns when the caches of all other doors have applied the changes that door made before the call, or when ctx
// ends.
func (s *Caches) Await(ctx context.Context, door string) {
	for _, c := range s.all() {
		if c.Door != door {
			c.Await(ctx, door)
		}
	}
}
