package config

import (
	"sync"
	"sync/atomic"
)

// All metadata groups of a node run within its one memory.limit. Each has a fixed share of the caches and buffers, so
// that a group without a leader or drives cannot take the memory of another.
const (
	groupMemory Size = 48 << 20 // of a busy further group with the smallest caches and buffers
	minBuffer   Size = 8 << 20  // to which a cache or buffer shrinks
)

// MemoryFor is the lowest memory.limit for a node with further groups.
func MemoryFor(groups int) Size { return 2*baseMemory + Size(groups)*groupMemory }

// Share counts the further groups among which a node divides its caches and buffers. A nil Share has none. Safe for
// concurrent use.
type Share struct {
	groups atomic.Int64 // further groups on this node

	mu        sync.Mutex // held while followers are called
	followers map[*func()]struct{}
}

// NewShare returns the Share of a node without further groups.
func NewShare() *Share { return &Share{followers: map[*func()]struct{}{}} }

// Groups is the number of further groups on the node.
func (s *Share) Groups() int {
	if s == nil {
		return 0
	}
	return int(s.groups.Load())
}

// SetGroups changes Groups, and returns when all followers have adapted.
func (s *Share) SetGroups(n int) {
	if s == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.groups.Swap(int64(n)) == int64(n) {
		return
	}
	for fn := range s.followers {
		(*fn)()
	}
}

// Follow calls fn now and after each change, until stop is called. fn must not call SetGroups or Follow.
func (s *Share) Follow(fn func()) (stop func()) {
	if s == nil {
		fn()
		return func() {}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.followers[&fn] = struct{}{}
	fn()
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.followers, &fn)
	}
}

// shareOf scales a count or size of the node to c.Group. Group 0 has the doors, and so gets twice as much as another,
// and at least a third.
func (c *Config) shareOf(n int64) int64 {
	groups := int64(c.Share.Groups())
	first := max(2*n/(groups+2), n/3)
	switch {
	case groups == 0 || c.Memory.Limit == 0 && c.Group == 0:
		return n
	case c.Memory.Limit == 0:
		return n / 2
	case c.Group == 0:
		return first
	}
	return (n - first) / groups
}

// sizeOf is shareOf for a cache or buffer, which does not shrink below minBuffer.
func (c *Config) sizeOf(size Size) int64 {
	return max(c.shareOf(int64(size)), int64(min(size, minBuffer)))
}

// MemoryLimit is the share that c.Group has of memory.limit now; 0: no limit.
func (c *Config) MemoryLimit() Size { return Size(c.shareOf(int64(c.Memory.Limit))) }
