//go:build linux

package fuse

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/fuse/plain"
	"github.com/strakefs/strake/internal/vfs"
)

// raw answers the kernel's requests. Its methods are called concurrently.
type raw struct {
	o      Options
	fs     vfs.FS
	log    *slog.Logger
	creds  creds
	files  table[fileHandle]
	dirs   table[dirHandle]
	inval  *invalidator
	folded *foldedNames
	plain  *plain.Cache // nil: the kernel reads no file by itself
	seen   seen
	gaveUp chan struct{} // closed when the mount is given up: patient calls end
	// directMmap is whether the kernel maps files opened for direct I/O
	// (FUSE_DIRECT_IO_ALLOW_MMAP); set before the first request is served.
	directMmap bool
	writeback  bool          // the kernel holds written pages back; set as directMmap
	dev        atomic.Uint64 // st_dev of the mount; 0: not known yet
	caches     *vfs.Caches   // of all mounts of the volume in this process; nil: not known

	scanning sync.Mutex     // held by syncWritable; before syncing
	syncing  [64]sync.Mutex // by inode: held while the kernel's size of it is corrected
	resizing sync.Map       // thread id (uint32) to *resizing

	locks       sync.Mutex
	writeLocked map[fsapi.Ino]int // with writeback, the handles that may have a write lock; guarded by locks
}

var _ fuse.RawFileSystem = (*raw)(nil)

// String implements fuse.RawFileSystem.
func (r *raw) String() string { return "strake" }

// SetDebug implements fuse.RawFileSystem.
func (r *raw) SetDebug(bool) {}

// Init implements fuse.RawFileSystem. Nobody calls it: see Server.mount.
func (r *raw) Init(*fuse.Server) {}

// OnUnmount implements fuse.RawFileSystem: handles that the kernel did not
// release, having been cut off, are closed.
func (r *raw) OnUnmount() {
	r.files.each(func(fh uint64, _ *fileHandle) { r.closeFile(fh) })
	r.dirs.each(func(fh uint64, _ *dirHandle) { r.closeDir(fh) })
}

// openInodes are the files that are open, each once.
func (r *raw) openInodes() (inos []fsapi.Ino) {
	r.files.each(func(_ uint64, f *fileHandle) { inos = append(inos, f.ino) })
	slices.Sort(inos)
	return slices.Compact(inos)
}

// Forget implements fuse.RawFileSystem: numbers are never reused, so the
// kernel's knowledge of one is nothing to keep account of.
func (r *raw) Forget(uint64, uint64) {}

// once is the context of a call that may be tried again (see requestCtx).
func (r *raw) once(cancel <-chan struct{}, h *fuse.InHeader) context.Context {
	return r.by(requestCtx{cancel}, h)
}

// patient is the context of a call that a signal does not end. h may be nil.
func (r *raw) patient(h *fuse.InHeader) context.Context { return r.by(requestCtx{r.gaveUp}, h) }

// by adds who asks, while somebody wants to know.
func (r *raw) by(c requestCtx, h *fuse.InHeader) context.Context {
	if h == nil || r.o.Watched == nil || !r.o.Watched() {
		return c
	}
	return vfs.WithCaller(c, vfs.Caller{Door: r.o.Door, Uid: h.Uid, HasUid: true, Pid: h.Pid})
}

// status answers err and logs what a user would not expect: an errno of EIO
// has no cause with it.
func (r *raw) status(op string, h *fuse.InHeader, err error) fuse.Status {
	if err == nil {
		return fuse.OK
	}
	st := errno(err)
	if st == fuse.EIO {
		r.log.Error("request failed", "op", op, "inode", h.NodeId, "caller", caller(h), "err", err)
	}
	return st
}

// ino is the inode a request is about.
func ino(h *fuse.InHeader) fsapi.Ino { return fsapi.Ino(h.NodeId) }
