package httpdoor

import (
	"context"

	"github.com/strakefs/strake/internal/transport/window"
)

// ownBuffer is the bytes that a transfer has for certain.
const ownBuffer = 64 << 10

// Borrow lends a request a buffer for content on its way, without waiting: of n bytes while the doors have
// memory for that, and otherwise of at most 64 KiB, so that many transfers get slower but none stops another. The
// buffer may hold anything. Call release once, when nothing uses it any more.
func Borrow(ctx context.Context, n int) (buf []byte, release func()) {
	x := exchangeOf(ctx)
	if x == nil || x.Bodies == nil {
		return make([]byte, n), func() {}
	}
	pool, counted := x.Bodies.transfers, 0
	if n > ownBuffer && pool.Reserve(window.Capacity(n)) {
		counted = window.Capacity(n)
	} else {
		n = min(n, ownBuffer)
	}
	b := pool.Buffer(n)
	return (*b)[:n], func() {
		pool.Recycle(b)
		pool.Release(counted)
	}
}
