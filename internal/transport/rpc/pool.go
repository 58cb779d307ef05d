package rpc

import (
	"math/bits"
	"sync"
	"sync/atomic"
)

// Pool is the memory for data on its way that the connections of a server share. Safe for
// concurrent use.
type Pool struct {
	mu      sync.Mutex
	less    sync.Cond
	used    int // bytes; guarded by mu
	max     int
	buffers [32]sync.Pool // of *[]byte, by the logarithm of their size
}

// share is what one connection has of a pool. It is at most a quarter, so that clients which take
// no answers do not stop the others.
type share struct {
	p    *Pool
	used int // bytes; guarded by p.mu

	sending atomic.Int32 // pieces that only wait for the client to take them; lowered before put
}

// NewPool makes a pool of max bytes.
func NewPool(max int) *Pool {
	p := &Pool{max: max}
	p.less.L = &p.mu
	return p
}

func class(n int) int { return bits.Len(uint(max(n, 4<<10) - 1)) }

// take gives n bytes that may hold anything, when there is room: who reads a connection waits
// here, and the other end with it. A connection may always have one piece.
func (s *share) take(n int) []byte { return s.takeAfter(n, false) }

// takeAfter is take. With sentOnly it waits only for pieces that are being sent, and otherwise exceeds the bounds.
func (s *share) takeAfter(n int, sentOnly bool) []byte {
	if n == 0 {
		return nil
	}
	k, p := class(n), s.p
	p.mu.Lock()
	for s.used > 0 && (!sentOnly || s.sending.Load() > 0) && (p.used+1<<k > p.max || s.used+1<<k > p.max/4) {
		p.less.Wait()
	}
	s.used += 1 << k
	p.used += 1 << k
	p.mu.Unlock()
	if b, ok := p.buffers[k].Get().(*[]byte); ok {
		return (*b)[:n]
	}
	return make([]byte, n, 1<<k)
}

// put gives back what take gave; nil is nothing.
func (s *share) put(b []byte) {
	if cap(b) == 0 {
		return
	}
	b = b[:0]
	k, p := class(cap(b)), s.p
	p.buffers[k].Put(&b)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.used -= 1 << k
	s.used -= 1 << k
	p.less.Broadcast()
}
