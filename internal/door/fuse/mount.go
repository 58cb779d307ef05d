package fuse

import (
	"cmp"
	"log/slog"
	"math/bits"
	"path/filepath"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/memory"
	"github.com/strakefs/strake/internal/vfs"
)

// Options of Mount. FS and Dir are needed; zero values elsewhere take the
// defaults named.
type Options struct {
	FS  vfs.FS
	Dir string // where to mount; made if missing
	// Name is shown as the mount's source by df(1): "strake".
	Name string
	// Door names this mount in Change.Door and in the owners of locks: "fuse".
	// Two mounts of one volume need different names.
	Door string

	AllowOther bool // other users than the one who mounts may use it
	ReadOnly   bool
	Suid, Dev  bool // honour setuid bits and device nodes (mount(8)); only for root
	NoExec     bool // run no programs from it
	NoAtime    bool // reading a file or directory does not change when it was read
	NoDirAtime bool // NoAtime for directories alone
	Sync       bool // every file is opened as with O_SYNC

	// Writeback lets the kernel hold written pages back (FUSE_WRITEBACK_CACHE).
	// Small writes are faster; other doors see them late, and times and sizes
	// are the kernel's. Locks and OPEN make up for that, for their own file.
	Writeback bool

	// AsyncDirect lets io_submit(2) return before a direct read or write is done
	// (FUSE_ASYNC_DIO), so that one thread has many under way. The kernel then drops
	// its pages of what is written before the write only, and not again after it
	// (fuse_aio_complete in fs/fuse/file.c): who reads the file through the page
	// cache at that time brings old bytes back into it, and they stay. It is for
	// files that are only ever read and written directly.
	AsyncDirect bool
	// PlainCache is how many bytes of unencrypted copies there may be of files that are read often, in PlainDir. The kernel
	// reads these by itself. 0: none. The mount must be read only.
	PlainCache int64
	PlainDir   string
	// Shared says that others may change files without FS.Watch telling of it at once. The mount promises
	// close-to-open then. Watch must still tell of every earlier change before a lock is granted.
	Shared bool
	// NoDirLeases is the mount option nodirleases, for whoever opens a remote FS: it is to send every change before it answers.
	NoDirLeases bool
	// Watched reports whether anybody wants to know who makes each call (vfs.Caller); nil:
	// nobody does.
	Watched func() bool

	// How long the kernel trusts names, attributes and the absence of names
	// when nothing invalidates them: 5 minutes. Negative is not at all.
	EntryTimeout, AttrTimeout, NegativeTimeout time.Duration

	Scale memory.Scale // of the memory for requests in flight: 1

	MaxWrite int // bytes in a request: 1 MiB, the kernel's limit, or less where memory is short
	// ReadAhead is how many bytes the kernel reads ahead of a sequential
	// reader: 8 MiB. Only root may set it above 128 KiB; otherwise it stays.
	ReadAhead int64

	Log   *slog.Logger // slog.Default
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
	// Each request takes a buffer of this size, also one that waits for a lock: so they shrink before they get few.
	o.MaxWrite = cmp.Or(o.MaxWrite, min(1<<20, 1<<(bits.Len64(uint64(o.inflight()/64))-1)))
	o.ReadAhead = cmp.Or(o.ReadAhead, 8<<20)
	o.Log = cmp.Or(o.Log, slog.Default())
	return nil
}

// inflight bounds the bytes of requests being read or served.
func (o *Options) inflight() int64 { return int64(cmp.Or(o.Scale, 1).Buffer(256<<20, 16<<20)) }
