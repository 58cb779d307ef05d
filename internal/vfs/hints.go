package vfs

import "context"

type namesKey struct{}

// WithNamesWanted says that the function given to Dir.ReadNames will probably stop at the n-th entry, so
// that the FS reads that many at once, and no more.
func WithNamesWanted(ctx context.Context, n int) context.Context {
	return context.WithValue(ctx, namesKey{}, n)
}

// NamesWanted returns the hint of WithNamesWanted, at least 1, or usual if there is none.
func NamesWanted(ctx context.Context, usual int) int {
	if n, ok := ctx.Value(namesKey{}).(int); ok {
		return max(n, 1)
	}
	return usual
}

type readEndKey struct{}

// WithReadEnd returns the context for the File.ReadAt calls of a reader that will read on up to the offset
// end, and no further. It is a hint for read-ahead.
func WithReadEnd(ctx context.Context, end int64) context.Context {
	return context.WithValue(ctx, readEndKey{}, end)
}

// ReadEnd returns the hint of WithReadEnd, if there is one.
func ReadEnd(ctx context.Context) (end int64, ok bool) {
	end, ok = ctx.Value(readEndKey{}).(int64)
	return end, ok
}

type callerCachesKey struct{}

// WithCallerCache returns the context for a File.ReadAt whose bytes go into this machine's page cache. It is a hint that
// they need not be cached a second time.
func WithCallerCache(ctx context.Context) context.Context {
	return context.WithValue(ctx, callerCachesKey{}, true)
}

// CallerCaches reports whether ctx came from WithCallerCache.
func CallerCaches(ctx context.Context) bool { return ctx.Value(callerCachesKey{}) != nil }

type writeEndKey struct{}

// WithWriteEnd returns the context for the File.WriteAt calls of a writer that will write on up to the offset end. It is a hint
// for the size of buffers.
func WithWriteEnd(ctx context.Context, end int64) context.Context {
	return context.WithValue(ctx, writeEndKey{}, end)
}

// WriteEnd returns the hint of WithWriteEnd, or 0.
func WriteEnd(ctx context.Context) int64 {
	end, _ := ctx.Value(writeEndKey{}).(int64)
	return end
}
