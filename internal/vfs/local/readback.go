package local

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// This file serves the handles that were opened with vfs.OpenUncached.

func newReadBack(lookup extentLookup) *blob.ReadBack {
	return blob.NewReadBack(func(ctx context.Context, off, end int64) []fsapi.Extent {
		if limit, ok := vfs.ReadEnd(ctx); ok && limit > off {
			end = min(end, limit)
		}
		exts, _, _ := lookup(ctx, off, end, true) // after an error there are none, and only speed suffers
		return exts
	})
}

// extentsAt is the file's extentLookup.
func (f *file) extentsAt(ctx context.Context, off, limit int64, sequential bool) ([]fsapi.Extent, int64, error) {
	return f.fs.extentsAt(ctx, f.n, off, limit, sequential)
}

// flushForReadBack stores the dirty data that would answer a read from memory.
func (f *file) flushForReadBack(ctx context.Context) error {
	if f.readBack == nil || !f.n.hasUncommittedData() {
		return nil
	}
	return flushInterruptibly(ctx, &f.fs.writeback, f.n)
}

// prefetcherFor returns the Prefetcher for vfs.ReadExtents: none if the read bypasses the cache.
func prefetcherFor(ctx context.Context, v *volume) vfs.Prefetcher {
	if blob.IsUncached(ctx) {
		return nil
	}
	if blob.IsReadOnce(ctx) {
		return oncePrefetcher{v.o.Blob}
	}
	return v.o.Blob
}

// oncePrefetcher prefetches for a read with blob.ReadOnce.
type oncePrefetcher struct{ b Blob }

// Prefetch implements vfs.Prefetcher.
func (p oncePrefetcher) Prefetch(vol fsapi.VolumeID, exts []fsapi.Extent) int {
	return p.b.ReadAhead(vol, exts, true)
}
