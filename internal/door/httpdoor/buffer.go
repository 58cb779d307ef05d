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

// Reserve counts a body of n bytes that a request wants to hold whole, until release is called. ok is false if the
// doors have no memory for it now: the request should stream it then. Up to 64 KiB are always granted.
func Reserve(ctx context.Context, n int64) (release func(), ok bool) {
	x := exchangeOf(ctx)
	if n <= ownBuffer || x == nil || x.Bodies == nil {
		return func() {}, true
	}
	pool := x.Bodies.transfers
	if !pool.Reserve(int(n)) {
		return func() {}, false
	}
	return func() { pool.Release(int(n)) }, true
}
