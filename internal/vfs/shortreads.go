package vfs

import "context"

type shortReadsKey struct{}

// WithShortReads returns the context for a caller of File.ReadAt who passes a large range on,
// from one end to the other, and takes fewer bytes than it asked for at any offset: only 0 is
// the end of the file. A file may then end each read where that saves copies.
func WithShortReads(ctx context.Context) context.Context {
	return context.WithValue(ctx, shortReadsKey{}, true)
}

// TakesShortReads reports whether a context is of WithShortReads.
func TakesShortReads(ctx context.Context) bool { return ctx.Value(shortReadsKey{}) != nil }
