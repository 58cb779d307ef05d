package local

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Media servers and indexers repeatedly read the head and the tail of every file. Such scans must not make a file hot for tiering.
// They are recognized by their offsets, which do not depend on the protocol, the open flags or the request size.

// maxEdge bounds a file's head and its tail, in bytes: a few MiB of probing, and what the kernel reads
// ahead of that.
const maxEdge = 8 << 20

// scanRegions are the parts of a file that scans read: [0, head) and [tail, size). At least a quarter of the file lies
// between them, so a full read always counts as an access.
type scanRegions struct{ head, tail int64 }

func scanRegionsOf(size int64) scanRegions {
	return scanRegions{head: min(size/2, maxEdge), tail: size - min(size/4, maxEdge)}
}

// contain reports whether a read of [off, end) stays within the head or the tail.
func (r scanRegions) contain(off, end int64) bool { return end <= r.head || off >= r.tail }

// extentLookup is extentsAt of one file.
type extentLookup func(ctx context.Context, off, limit int64, sequential bool) ([]fsapi.Extent, int64, error)

// classifyRead reports whether a read of [off, end) counts as an access for tiering, and otherwise marks the context as
// a scan. An access that adjoins the head or the tail is recorded for that region too, since a sequential reader has
// read it or is about to.
func (v *volume) classifyRead(ctx context.Context, flags vfs.OpenFlags, size, off, end int64, lookup extentLookup) (_ context.Context, isAccess bool) {
	e := scanRegionsOf(size)
	if flags&(vfs.OpenScan|vfs.OpenUncached) != 0 || e.contain(off, end) {
		return blob.Scanning(ctx), false
	}
	if off > 0 && off <= e.head {
		v.recordAccess(ctx, 0, off, lookup)
	}
	if end >= e.tail && end < size {
		v.recordAccess(ctx, end, size, lookup)
	}
	return ctx, true
}

// recordAccess records an access to a range, as far as one extent lookup reaches.
func (v *volume) recordAccess(ctx context.Context, off, end int64, lookup extentLookup) {
	exts, _, _ := lookup(ctx, off, end, true) // after an error there are none, and only statistics suffer
	for i := range exts {
		v.o.Blob.RecordAccess(ctx, v.vol, &exts[i])
	}
}

// classifyNode is classifyRead for a live file.
func (v *volume) classifyNode(ctx context.Context, n *node, flags vfs.OpenFlags, off, end int64) (_ context.Context, isAccess bool) {
	n.mu.RLock()
	size := n.in.Size
	n.mu.RUnlock()
	return v.classifyRead(ctx, flags, size, off, end, func(ctx context.Context, off, limit int64, sequential bool) ([]fsapi.Extent, int64, error) {
		return v.extentsAt(ctx, n, off, limit, sequential)
	})
}

// classifyRead returns the context for a read through the handle. After one access all its reads count, because disk
// images and databases have hot blocks at their start.
func (f *file) classifyRead(ctx context.Context, off int64, n int) context.Context {
	marked, isAccess := f.fs.classifyNode(ctx, f.n, f.flags, off, off+int64(n))
	if f.accessed.Load() {
		return ctx
	}
	if isAccess {
		f.accessed.Store(true)
	}
	return marked
}
