package local

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Media servers and indexers read the head and the tail of every file, again and again. Such a scan must
// not count as use for tiering. It is told by where it reads, for that is the same through every door,
// however the client opens the file and cuts its requests.

// maxEdge bounds a file's head and its tail, in bytes: a few MiB of probing, and what the kernel reads
// ahead of that.
const maxEdge = 8 << 20

// edges are the parts of a file that scans read: [0, head) and [tail, size). Between them is at least a
// quarter of the file, so whoever reads all of it uses it.
type edges struct{ head, tail, size int64 }

func edgesOf(size int64) edges {
	return edges{head: min(size/2, maxEdge), tail: size - min(size/4, maxEdge), size: size}
}

// scans reports whether a read of [off, end) stays within the head or the tail.
func (e edges) scans(off, end int64) bool { return end <= e.head || off >= e.tail }

// extentLookup is extentsAt of one file.
type extentLookup func(ctx context.Context, off, limit int64, seq bool) ([]fsapi.Extent, int64, error)

// classify returns the context for a read of [off, end) of a file of so many bytes, and whether the read is
// a use. One that leaves the head, or reaches the tail, counts for that, too: its reader has read it, or is
// about to.
func (fs *volume) classify(ctx context.Context, flags vfs.OpenFlags, size, off, end int64, look extentLookup) (_ context.Context, use bool) {
	e := edgesOf(size)
	if flags&vfs.OpenScan != 0 || e.scans(off, end) {
		return blob.Scanning(ctx), false
	}
	if off > 0 && off <= e.head {
		fs.used(ctx, 0, off, look)
	}
	if end >= e.tail && end < size {
		fs.used(ctx, end, size, look)
	}
	return ctx, true
}

// used counts a range as used, as far as one lookup of extents reaches.
func (fs *volume) used(ctx context.Context, off, end int64, look extentLookup) {
	exts, _, _ := look(ctx, off, end, true) // after an error there are none, and only statistics suffer
	for i := range exts {
		fs.o.Blob.Used(ctx, fs.vol, &exts[i])
	}
}

// classifyNode is classify for a live file.
func (fs *volume) classifyNode(ctx context.Context, n *node, flags vfs.OpenFlags, off, end int64) (_ context.Context, use bool) {
	n.mu.RLock()
	size := n.in.Size
	n.mu.RUnlock()
	return fs.classify(ctx, flags, size, off, end, func(ctx context.Context, off, limit int64, seq bool) ([]fsapi.Extent, int64, error) {
		return fs.extentsAt(ctx, n, off, limit, seq)
	})
}

// classify returns the context for a read through the handle. After one use, all its reads are uses:
// a disk image or a database has busy blocks at its start.
func (f *file) classify(ctx context.Context, off int64, n int) context.Context {
	marked, use := f.fs.classifyNode(ctx, f.n, f.flags, off, off+int64(n))
	if f.inUse.Load() {
		return ctx
	}
	if use {
		f.inUse.Store(true)
	}
	return marked
}
