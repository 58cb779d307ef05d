package rpc

import (
	"math/bits"
	"sync"
	"sync/atomic"
)

// Pool bounds the memory for call and reply data across a server's connections. Safe for concurrent use.
type Pool struct {
	mu      sync.Mutex
	freed   sync.Cond
	used    int // bytes; guarded by mu
	max     int
	buffers [32]sync.Pool // of *[]byte, by the logarithm of their size
}

// poolShare is one connection's use of a pool. It is limited to a quarter, so that a client that reads no replies
// cannot starve the others.
type poolShare struct {
	p    *Pool
	used int // bytes; guarded by p.mu

	sending atomic.Int32 // buffers that only wait for the client to read them; decremented before put
}

// NewPool makes a pool of max bytes.
func NewPool(max int) *Pool {
	p := &Pool{max: max}
	p.freed.L = &p.mu
	return p
}

func sizeClass(n int) int { return bits.Len(uint(max(n, 4<<10) - 1)) }

// take returns n bytes of undefined content. It blocks while the limits are reached, which applies back-pressure to the
// client. A connection may always have one buffer.
func (s *poolShare) take(n int) []byte { return s.takeAfter(n, false) }

// takeAfter implements take. With sentOnly it waits only while buffers are being sent, and otherwise exceeds the limits.
func (s *poolShare) takeAfter(n int, sentOnly bool) []byte {
	if n == 0 {
		return nil
	}
	k, p := sizeClass(n), s.p
	p.mu.Lock()
	for s.used > 0 && (!sentOnly || s.sending.Load() > 0) && (p.used+1<<k > p.max || s.used+1<<k > p.max/4) {
		p.freed.Wait()
	}
	s.used += 1 << k
	p.used += 1 << k
	p.mu.Unlock()
	if b, ok := p.buffers[k].Get().(*[]byte); ok {
		return (*b)[:n]
	}
	return make([]byte, n, 1<<k)
}

// put returns a buffer from take to the pool. It ignores nil.
func (s *poolShare) put(b []byte) {
	if cap(b) == 0 {
		return
	}
	b = b[:0]
	k, p := sizeClass(cap(b)), s.p
	p.buffers[k].Put(&b)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.used -= 1 << k
	s.used -= 1 << k
	p.freed.Broadcast()
}
