// Package progress lets a long transfer show the layer that times it that bytes are still arriving.
//
// It owns: a counter in a context. It must not know what is transferred, nor any timeout.
package progress

import (
	"context"
	"io"
	"sync/atomic"
)

type key struct{}

// With returns a context whose transfers add their bytes to moved as they arrive.
func With(ctx context.Context, moved *atomic.Int64) context.Context {
	return context.WithValue(ctx, key{}, moved)
}

// Add reports that n more bytes have arrived. It does nothing unless ctx came from With.
func Add(ctx context.Context, n int) {
	if moved, ok := ctx.Value(key{}).(*atomic.Int64); ok {
		moved.Add(int64(n))
	}
}

// Reader returns r, which may be nil, with its reads reported as by Add.
func Reader(ctx context.Context, r io.ReadCloser) io.ReadCloser {
	if moved, ok := ctx.Value(key{}).(*atomic.Int64); ok && r != nil {
		return reader{r, moved}
	}
	return r
}

type reader struct {
	io.ReadCloser
	moved *atomic.Int64
}

// Read implements io.Reader.
func (r reader) Read(p []byte) (int, error) {
	n, err := r.ReadCloser.Read(p)
	r.moved.Add(int64(n))
	return n, err
}
