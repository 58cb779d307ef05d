package fuse

import (
	"cmp"
	"context"
	"log/slog"
	"math/bits"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/vfs"
)

// LossRecord is the lasting record of losses of an FS (D33). The kernel drops cached pages that the FS refuses, and their
// writer may never see the error. The methods are safe for concurrent use.
type LossRecord interface {
	// RecordLoss notes that an open file lacks n bytes at off, until they are written again, truncated or deleted. The
	// kernel's write-back waits for it, so it must not wait for a server or a drive.
	RecordLoss(ino fsapi.Ino, off, n int64, cause error)
	// CheckIntact returns fsapi.Lost, with some paths, while losses are on record.
	CheckIntact(ctx context.Context) error
}

// Options configure Mount. FS and Dir are required. Other fields take their default if they are zero.
type Options struct {
	FS  vfs.FS
	Dir string // where to mount; made if missing
	// Name is the mount's source, as df(1) shows it. The default is "strake".
	Name string
	// Door identifies this mount in Change.Door and in lock owners. The default is "fuse". Two mounts of one
	// volume need different names.
	Door string

	AllowOther bool // allow access by users other than the mount's owner
	ReadOnly   bool
	Suid, Dev  bool // honour setuid bits and device nodes (mount(8)); only for root
	NoExec     bool // run no programs from it
	NoAtime    bool // do not update access times
	NoDirAtime bool // NoAtime for directories alone
	Sync       bool // every file is opened as with O_SYNC

	// Writeback lets the kernel buffer dirty pages (FUSE_WRITEBACK_CACHE). Small writes become faster, but
	// other doors see them later, and the kernel trusts its own sizes and times. Locking or opening a file
	// corrects that for the file.
	Writeback bool

	// AsyncDirect lets io_submit(2) return before direct I/O completes (FUSE_ASYNC_DIO), so that one thread can
	// have many requests in flight. Use it only for files that are never accessed through the page cache. The
	// kernel invalidates pages before such a write but not after it (fuse_aio_complete in fs/fuse/file.c), so a
	// concurrent buffered read leaves stale data in the cache.
	AsyncDirect bool
	// PlainCache is the capacity, in bytes, of a cache in PlainDir that holds unencrypted copies of frequently
	// read files. The kernel reads them directly (FUSE passthrough). 0 disables the cache, which needs a
	// read-only mount.
	PlainCache int64
	PlainDir   string
	// Shared means that FS.Watch may report the changes of other clients late. The mount then provides
	// close-to-open consistency. Watch must still report every earlier change before a lock is granted.
	Shared bool
	// NoDirLeases is the mount option nodirleases. The code that opens a remote FS reads it, and configures the
	// session to send every change to the server before it replies.
	NoDirLeases bool
	// Watched reports whether calls are being observed. Only then do their contexts carry a vfs.Caller. It may
	// be nil.
	Watched func() bool
	// AwaitPages reports whether Unmount must wait without limit for dirty pages that the FS cannot accept yet. It may
	// be nil.
	AwaitPages func() bool
	// Losses gets the cached pages that FS refuses. If it is nil, only the kernel reports them.
	Losses LossRecord
	// Restart lets the mount outlive this process. It has no effect with PlainCache.
	Restart Restart
	// SyncHooked means that HookSync serves sync(2). The mount then does not ask for FUSE_SYNCFS: it can have no request
	// timeout, so a stopped process would block sync(2) until it continues.
	SyncHooked bool

	// These are the timeouts of the kernel's caches of entries, attributes and negative entries. The default is
	// 5 minutes. A negative value disables the cache.
	EntryTimeout, AttrTimeout, NegativeTimeout time.Duration

	Scale memory.Scale // scales the memory for requests in flight; the default is 1

	MaxWrite int // maximum bytes per request; the default is the kernel's limit of 1 MiB, or less with little memory
	// ReadAhead is the kernel's read-ahead window in bytes, 8 MiB by default. Only root can raise it above 128 KiB.
	ReadAhead int64

	Log   *slog.Logger // defaults to slog.Default
	Trace bool         // log every request at debug level
}

func (o *Options) setDefaults() error {
	if o.FS == nil || o.Dir == "" {
		return fsapi.Errorf(fsapi.Invalid, "a mount needs a file system and a directory")
	}
	dir, err := filepath.Abs(o.Dir)
	if err != nil {
		return fsapi.Wrap(fsapi.Invalid, err, "mount point")
	}
	o.Dir = dir
	o.Name = cmp.Or(o.Name, "strake")
	o.Door = cmp.Or(o.Door, "fuse")
	for _, t := range []*time.Duration{&o.EntryTimeout, &o.AttrTimeout, &o.NegativeTimeout} {
		switch {
		case *t == 0:
			*t = 5 * time.Minute
		case *t < 0:
			*t = 0
		}
	}
	// Every request occupies a buffer of this size, even while it waits for a lock. With little memory the
	// buffers shrink, so that at least 64 fit.
	o.MaxWrite = cmp.Or(o.MaxWrite, min(1<<20, 1<<(bits.Len64(uint64(o.inflight()/64))-1)))
	o.ReadAhead = cmp.Or(o.ReadAhead, 8<<20)
	o.Log = cmp.Or(o.Log, slog.Default())
	if o.PlainCache > 0 { // the kernel would go on reading copies that nobody keeps current
		o.Restart.Timeout = 0
	}
	return nil
}

// inflight bounds the bytes of requests being read or served.
func (o *Options) inflight() int64 { return int64(cmp.Or(o.Scale, 1).Buffer(256<<20, 16<<20)) }

// writeLogBytes is the size of the log of unsynced writes.
func (o *Options) writeLogBytes() int { return int(cmp.Or(min(o.Scale, 1), 1).Buffer(32<<20, 4<<20)) }
