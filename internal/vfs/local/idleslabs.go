package local

import (
	"slices"
	"sync"
	"time"
)

// slabIdleTime is the interval of expiry. A slab is freed when it was unused for a whole interval.
const slabIdleTime = time.Second

// idleSlabs recycles the memory of the largest slabs among the volumes of a Budget. A sync.Pool would strand one on each
// processor, and frequent collections would empty it between two segments of a stream. Safe for concurrent use.
type idleSlabs struct {
	mu       sync.Mutex
	stack    [][]byte // guarded by mu
	unused   int      // slabs at the bottom of stack that nobody took since the last expiry; guarded by mu
	expiring bool     // a timer runs; guarded by mu
}

// get returns maxSlab bytes of arbitrary content.
func (s *idleSlabs) get() (mem []byte) {
	s.mu.Lock()
	if n := len(s.stack) - 1; n >= 0 {
		mem = s.stack[n]
		s.stack, s.unused = slices.Delete(s.stack, n, n+1), min(s.unused, n)
	}
	s.mu.Unlock()
	if mem == nil {
		mem = make([]byte, maxSlab)
	}
	return mem
}

func (s *idleSlabs) put(mem []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stack = append(s.stack, mem); !s.expiring {
		s.expireLocked()
	}
}

// expireLocked frees the unused slabs, and runs again while others are left. REQUIRES s.mu.
func (s *idleSlabs) expireLocked() {
	s.stack = slices.Delete(s.stack, 0, s.unused)
	if s.unused, s.expiring = len(s.stack), len(s.stack) > 0; s.expiring {
		time.AfterFunc(slabIdleTime, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.expireLocked()
		})
	}
}
