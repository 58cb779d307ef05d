package httpdoor

import (
	"context"

	"github.com/strakefs/strake/internal/transport/window"
)

// guaranteedBuffer is the buffer size in bytes that every transfer gets without using the shared budget.
const guaranteedBuffer = 64 << 10

// Borrow returns a buffer for streaming file content, and never blocks. The buffer has n bytes if the shared
// budget allows, and otherwise at most 64 KiB, so that under load transfers slow down but none starves. It is
// not zeroed. Call release exactly once, after the last use.
func Borrow(ctx context.Context, n int) (buf []byte, release func()) {
	x := exchangeOf(ctx)
	if x == nil || x.Bodies == nil {
		return make([]byte, n), func() {}
	}
	pool, counted := x.Bodies.transfers, 0
	if n > guaranteedBuffer && pool.Reserve(window.Capacity(n)) {
		counted = window.Capacity(n)
	} else {
		n = min(n, guaranteedBuffer)
	}
	b := pool.Buffer(n)
	return (*b)[:n], func() {
		pool.Recycle(b)
		pool.Release(counted)
	}
}

// Reserve charges n bytes to the shared budget until release is called, for a body that the caller wants to
// buffer completely. If ok is false, the caller should stream the body. Up to 64 KiB are always granted.
func Reserve(ctx context.Context, n int64) (release func(), ok bool) {
	x := exchangeOf(ctx)
	if n <= guaranteedBuffer || x == nil || x.Bodies == nil {
		return func() {}, true
	}
	pool := x.Bodies.transfers
	if !pool.Reserve(int(n)) {
		return func() {}, false
	}
	return func() { pool.Release(int(n)) }, true
}
