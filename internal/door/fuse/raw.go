//go:build linux

package fuse

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/door/fuse/plain"
	"github.com/strakefs/strake/internal/transport/fuseconn"
	"github.com/strakefs/strake/internal/vfs"
)

// raw answers the kernel's requests. Its methods are called concurrently.
type raw struct {
	o        Options
	fs       vfs.FS
	log      *slog.Logger
	creds    creds
	files    table[fileHandle]
	dirs     table[dirHandle]
	inval    *invalidator
	pages    pageWriter
	lost     untoldLoss
	folded   *foldedNames
	plain    *plain.Cache // nil if passthrough is disabled
	versions cachedVersions
	conn     *fuseconn.Conn

	// These let the next process continue the mount. Only handles and locks are recorded unless restartable is set.
	state       *mountstate.State
	restartable bool
	held        heldLocks
	names       nameLog
	unsynced    unsyncedFiles
	cached      kernelCache

	aborted chan struct{} // closed by Server.abort, which cancels even uninterruptible calls
	// directMmap is whether the kernel maps files opened for direct I/O
	// (FUSE_DIRECT_IO_ALLOW_MMAP); set before the first request is served.
	directMmap bool
	writeback  bool        // whether the kernel buffers dirty pages; set before the first request
	caches     *vfs.Caches // of all mounts of the volume in this process; nil: not known

	changes atomic.Uint64 // counts the changes through this mount, after each is made
	synced  atomic.Uint64 // a value of changes that a Syncfs has covered

	scanning      sync.Mutex // held by syncWritable; taken before a sizeLock
	selfTruncates sync.Map   // thread id (uint32) to *selfTruncate

	locks       sync.Mutex
	writeLocked map[fsapi.Ino]int // with writeback, the handles that may have a write lock; guarded by locks
}

var _ fuse.RawFileSystem = (*raw)(nil)

// String implements fuse.RawFileSystem.
func (r *raw) String() string { return "strake" }

// SetDebug implements fuse.RawFileSystem.
func (r *raw) SetDebug(bool) {}

// Init implements fuse.RawFileSystem. It is never called, because fuseconn does the handshake: see Server.mount.
func (r *raw) Init(*fuse.Server) {}

// OnUnmount implements fuse.RawFileSystem. It closes the handles that the kernel did not release because the
// connection was aborted.
func (r *raw) OnUnmount() {
	r.files.each(func(_ uint64, f *fileHandle) { r.closeFile(f.number) })
	r.dirs.each(func(_ uint64, d *dirHandle) { r.closeDir(d.number) })
}

// openInodes returns the inodes of the open files, without duplicates.
func (r *raw) openInodes() (inos []fsapi.Ino) {
	r.files.each(func(_ uint64, f *fileHandle) { inos = append(inos, f.ino) })
	slices.Sort(inos)
	return slices.Compact(inos)
}

// Forget implements fuse.RawFileSystem. Inode numbers are never reused, so no lookup counts are needed.
func (r *raw) Forget(uint64, uint64) {}

// interruptible returns a context that the request's INTERRUPT cancels. See requestCtx for when to use it.
func (r *raw) interruptible(cancel <-chan struct{}, h *fuse.InHeader) context.Context {
	return r.withCaller(requestCtx{cancel}, h)
}

// uninterruptible returns a context that ignores signals, and ends only when the mount is aborted. h may be nil.
func (r *raw) uninterruptible(h *fuse.InHeader) context.Context {
	return r.withCaller(requestCtx{r.aborted}, h)
}

// withCaller attaches the request's caller to c while calls are being observed.
func (r *raw) withCaller(c requestCtx, h *fuse.InHeader) context.Context {
	if h == nil || r.o.Watched == nil || !r.o.Watched() {
		return c
	}
	return vfs.WithCaller(c, vfs.Caller{Door: r.o.Door, Uid: h.Uid, HasUid: true, Pid: h.Pid})
}

// status converts err to a FUSE status. It logs errors that become EIO, because the program cannot see their cause.
func (r *raw) status(op string, h *fuse.InHeader, err error) fuse.Status {
	if err == nil {
		return fuse.OK
	}
	st := errno(err)
	if st == fuse.EIO && !errors.Is(err, errWritesLost) && !errors.Is(err, errLocksLost) { // Resume has logged those
		r.log.Error("request failed", "op", op, "inode", h.NodeId, "caller", caller(h), "err", err)
	}
	return st
}

// ino returns the inode that a request refers to.
func ino(h *fuse.InHeader) fsapi.Ino { return fsapi.Ino(h.NodeId) }
