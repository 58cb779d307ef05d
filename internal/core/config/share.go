package config

import (
	"sync"
	"sync/atomic"
)

// A node runs one process for each metadata group, and memory.limit holds for all together. The process of the first
// group, which has the doors, gets two shares, and each further one gets one.
const (
	leastShare  Size = 128 << 20
	fixedMemory Size = 64 << 20 // of a process: it does not shrink with the caches
	leastBuffer Size = 8 << 20  // to which a cache or buffer shrinks
)

// MemoryFor is the lowest memory.limit for a node with further groups.
func MemoryFor(groups int) Size { return Size(groups+2) * leastShare }

// Share is the part of its node's memory that a process may use. It changes when a group is added or removed. A nil
// Share is all of it. Safe for concurrent use.
type Share struct {
	limit  Size // memory.limit; 0: none
	first  bool
	groups atomic.Int64 // further groups on this node

	mu        sync.Mutex // held while followers are called
	followers map[*func()]struct{}
}

// NewShare returns the share of the process that has configuration c, while its node has no further groups.
func NewShare(c *Config) *Share {
	return &Share{limit: c.Memory.Limit, first: c.Group == 0, followers: map[*func()]struct{}{}}
}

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

// Limit is the memory limit of the process; 0: none. Below MemoryFor, the limits of a node add up to that instead.
func (s *Share) Limit() Size {
	groups := s.Groups()
	if groups == 0 || s.limit == 0 {
		return s.limit
	}
	one := max(s.limit/Size(groups+2), leastShare)
	if s.first {
		return min(2*one, s.limit)
	}
	return one
}

// Of scales the node's size of a cache or buffer to this process.
func (s *Share) Of(size Size) int64 { return max(s.Scale(int64(size)), int64(min(size, leastBuffer))) }

// Scale is Of without a lower bound, for counts.
func (s *Share) Scale(n int64) int64 {
	switch {
	case s.Groups() == 0 || s.limit == 0 && s.first:
		return n
	case s.limit == 0:
		return n / 2
	}
	return int64(float64(n) * float64(s.Limit()-fixedMemory) / float64(s.limit-fixedMemory))
}

// MemoryLimit is this process's part of memory.limit now; 0: no limit.
func (c *Config) MemoryLimit() Size {
	if c.Share.Groups() == 0 {
		return c.Memory.Limit
	}
	return c.Share.Limit()
}
