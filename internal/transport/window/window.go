// Package window provides flow control: it limits each client's requests in flight and their buffer memory.
//
// The clients of a door share a Pool, and each has a Window on it. Even when the pool is exhausted, a client
// may run one request with one small buffer. It thus waits only for its own requests, and a stalled client
// cannot block another.
package window

import (
	"cmp"
	"math/bits"
	"sync"
)

const (
	maxRequests     = 128       // requests in flight per client
	poolBytes       = 64 << 20  // default size of a Pool
	windowBytes     = 16 << 20  // the share of the pool that one client's pieces may take
	guaranteedPiece = 128 << 10 // size in bytes of the buffer that each client is guaranteed
	requestBytes    = 8 << 10   // estimated overhead of a request, mainly its goroutine's stack
)

// MaxPiece is the maximum size of a Piece in bytes. It is large enough for one read of a kernel client.
const MaxPiece = 4 << 20

// Pool is the memory that the clients of a door share. Safe for concurrent use.
type Pool struct {
	size    int
	mu      sync.Mutex
	free    int           // bytes; guarded by mu
	buffers [32]sync.Pool // of *[]byte, by the logarithm of their size
}

// NewPool returns a pool of size bytes, or of 64 MiB if size is 0.
func NewPool(size int) *Pool {
	size = cmp.Or(size, poolBytes)
	return &Pool{size: size, free: size}
}

// Used returns the number of reserved bytes.
func (p *Pool) Used() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.size - p.free
}

// Reserve charges n bytes to the pool, or returns false if they are not available. It never waits.
func (p *Pool) Reserve(n int) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.free < n {
		return false
	}
	p.free -= n
	return true
}

// Release returns n reserved bytes to the pool.
func (p *Pool) Release(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.free += n
}

// Piece is a buffer for all or part of a request's data. Buf is not zeroed.
type Piece struct {
	Buf     []byte
	backing *[]byte
	shared  bool // charged to the pool; otherwise the client's guaranteed buffer
}

// Window tracks one client's requests and buffers. Only the goroutine that reads requests may call Enter and
// Take. Any goroutine may call Leave and Put.
type Window struct {
	pool *Pool

	mu              sync.Mutex
	released        sync.Cond // signalled when a request ends or a piece is returned
	requests        int       // guarded by mu
	bytes           int       // taken from the pool; guarded by mu
	guaranteedInUse bool      // the guaranteed buffer is in use; guarded by mu
}

// Window returns a Window for a new client.
func (p *Pool) Window() *Window {
	w := &Window{pool: p}
	w.released.L = &w.mu
	return w
}

// Enter blocks until another request may start. If none is in flight, it is admitted without charge.
func (w *Window) Enter() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for w.requests > 0 && (w.requests >= maxRequests || !w.pool.Reserve(requestBytes)) {
		w.released.Wait()
	}
	w.requests++
}

// Leave ends a request.
func (w *Window) Leave() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.requests--; w.requests > 0 {
		w.pool.Release(requestBytes)
	}
	w.released.Signal()
}

// Take returns a buffer of min(n, MaxPiece) bytes, for n > 0. If memory is short, it returns the guaranteed
// buffer of at most 128 KiB, or waits until this client returns a piece. The caller must therefore not hold
// one.
func (w *Window) Take(n int) *Piece {
	w.mu.Lock()
	defer w.mu.Unlock()
	for {
		want := min(n, MaxPiece)
		if size := Capacity(want); w.bytes+size <= windowBytes && w.pool.Reserve(size) {
			w.bytes += size
			return w.pool.piece(want, true)
		}
		if !w.guaranteedInUse {
			w.guaranteedInUse = true
			return w.pool.piece(min(n, guaranteedPiece), false)
		}
		w.released.Wait()
	}
}

// Put returns a piece to the window. The caller must not use it afterwards.
func (w *Window) Put(p *Piece) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if size := cap(*p.backing); p.shared {
		w.bytes -= size
		w.pool.Release(size)
	} else {
		w.guaranteedInUse = false
	}
	w.pool.Recycle(p.backing)
	w.released.Signal()
}

// Capacity returns the bytes allocated for a buffer of n bytes: the next power of two, and at least 512.
func Capacity(n int) int { return max(512, 1<<bits.Len(uint(max(n, 1)-1))) }

// Buffer returns a buffer of Capacity(n) bytes. It is neither zeroed nor charged to the pool.
func (p *Pool) Buffer(n int) *[]byte {
	size := Capacity(n)
	if b, ok := p.buffers[bits.Len(uint(size))].Get().(*[]byte); ok {
		return b
	}
	b := make([]byte, size)
	return &b
}

// Recycle makes a buffer from Buffer available for reuse.
func (p *Pool) Recycle(b *[]byte) { p.buffers[bits.Len(uint(cap(*b)))].Put(b) }

func (p *Pool) piece(n int, shared bool) *Piece {
	backing := p.Buffer(n)
	return &Piece{Buf: (*backing)[:n], backing: backing, shared: shared}
}
