package oncrpc

import (
	"sync"

	"github.com/strakefs/strake/internal/transport/window"
)

// Flow control parameters.
const (
	maxInFlight = 128     // calls per connection
	callBytes   = 8 << 10 // estimated overhead of a call, besides its buffers
)

// limiter bounds the number and memory of one connection's calls in flight. It is safe for concurrent use.
type limiter struct {
	pool *window.Pool

	mu       sync.Mutex
	released sync.Cond // a call has ended
	calls    int       // guarded by mu
}

func newLimiter(p *window.Pool) *limiter {
	w := &limiter{pool: p}
	w.released.L = &w.mu
	return w
}

// enter blocks until a call with n bytes of buffers may start, and returns a function to call when it ends. An
// idle connection's call is admitted without charge, so a connection never waits for other clients.
func (w *limiter) enter(n int) (leave func()) {
	n += callBytes
	w.mu.Lock()
	defer w.mu.Unlock()
	for w.calls > 0 && (w.calls >= maxInFlight || !w.pool.Reserve(n)) {
		w.released.Wait()
	}
	uncharged := w.calls == 0
	w.calls++
	return func() {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.calls--
		if !uncharged {
			w.pool.Release(n)
		}
		w.released.Signal()
	}
}

func (w *limiter) idle() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.calls == 0
}
