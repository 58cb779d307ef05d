package vfs

import "context"

type shortReadsKey struct{}

// WithShortReads is a hint from a caller of File.ReadAt that streams a large range: it accepts short reads at any
// offset, and takes only 0 for the end of file. The file may then end reads at chunk boundaries to avoid copying.
func WithShortReads(ctx context.Context) context.Context {
	return context.WithValue(ctx, shortReadsKey{}, true)
}

// TakesShortReads reports whether ctx has the hint of WithShortReads.
func TakesShortReads(ctx context.Context) bool { return ctx.Value(shortReadsKey{}) != nil }
