package local

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// Defaults of Options.
const (
	DefaultDirtyMax  = 256 << 20
	DefaultFlushAge  = 5 * time.Second
	DefaultFlushers  = 2
	DefaultSegment   = 64 << 20
	DefaultNodes     = 50_000
	DefaultReadAhead = 16 << 20
	DefaultInlineMax = 2048
)

// Options of New. Meta, Blob and Volume must be set; a zero field of the rest
// takes its default.
type Options struct {
	Meta   *meta.Store
	Blob   Blob
	Volume fsapi.VolumeID

	// Budget bounds dirty data in memory; volumes may share one. nil makes
	// one of DirtyMax bytes for this volume alone.
	Budget   *Budget
	DirtyMax int64 // bytes; DefaultDirtyMax

	FlushAge  time.Duration // age at which dirty data is written back; DefaultFlushAge
	Flushers  int           // goroutines that write back; DefaultFlushers
	Segment   int64         // bytes of one file that are streamed into one batch; DefaultSegment
	Nodes     int           // clean inodes kept in memory; DefaultNodes
	ReadAhead int64         // bytes prefetched ahead of a sequential reader; DefaultReadAhead; negative: none
	InlineMax int           // bytes of the largest file offered for inline storage; DefaultInlineMax; negative: none

	// ReadOnly opens a volume that another machine writes. Changes fail with fsapi.ReadOnly, and the caller passes that machine's
	// changes to Refresh. CatchUp, if set, loads all metadata that the writer had made durable before the call.
	ReadOnly bool
	CatchUp  func(ctx context.Context) error
	// ReadOnlyErr, if set, replaces the default error for a change. Its kind is fsapi.ReadOnly.
	ReadOnlyErr error

	// Frozen opens the volume as after Freeze. ShownSnapshot, unless it is 0, is served instead of the live tree.
	Frozen bool
	// FrozenErr, if set, replaces the default error for a change of a frozen volume.
	FrozenErr     error
	ShownSnapshot fsapi.SnapshotID

	// Available returns the free space for data with these copies. If it is nil, no write is refused in advance.
	Available func(ctx context.Context, copies []policy.Copy) (FreeSpace, error)
	// ValidatePolicy, if set, rejects a policy that this store cannot satisfy, such as a tier without drives. effective
	// is own merged with the inherited policy.
	ValidatePolicy func(own, effective policy.Policy) error
	// AwaitBucket implements ack=remote: it blocks until all that was locally durable before the call is also in a bucket. It fails
	// if none of the copies is sure to be in one. If it is nil, such an fsync returns fsapi.NotSupported.
	AwaitBucket func(ctx context.Context, copies []policy.Copy) error
	// StoreStaged has staged pieces stored by the machine that buffers them. The pieces of a file are consecutive,
	// sorted and disjoint. If it fails or is nil, the volume fetches them.
	StoreStaged func(ctx context.Context, vol fsapi.VolumeID, c blob.Class, pieces []vfs.StagedRange) (*fsapi.Stored, error)
	// Locate completes the extents of a read with their segments and drives, and reports whether a session's machine can read
	// all of them there. nil: none can.
	Locate func(ctx context.Context, l *vfs.Layout) bool
	// CopiesChanged, if set, is called after a policy change alters the copies required for an inode and its
	// descendants. It may be called concurrently.
	CopiesChanged func(ino fsapi.Ino)
	// Reclaim keeps unlinked files until EndReclaim, because sessions of the previous server may reopen them.
	Reclaim bool
	// OnLockConflict, if set, is called with the owner of a lock that blocks another request. It must neither block nor
	// call the volume.
	OnLockConflict func(holder vfs.LockOwner, ino fsapi.Ino)
	// Siblings lists the open volumes of the store, for ReclaimComplete; nil: this is the only one.
	Siblings func() []*FS
	// Linger is how long a file that a rename has replaced can still be opened for reading (see linger.go); 0 disables
	// that. A full quota ends it early.
	Linger time.Duration
	// Virtual are the files of .strake besides stats and trash.
	Virtual []VirtualFile

	Clock clock.Clock  // clock.Real
	Log   *slog.Logger // discards
}

// FreeSpace is how many more bytes of data can be stored.
type FreeSpace struct {
	AllCopies int64 // with all copies of the policy; statfs reports this
	MinCopies int64 // with the fewest copies that let a write succeed; beyond it writes fail
}

func (o *Options) setDefaults() error {
	if o.Meta == nil || o.Blob == nil || o.Volume == 0 {
		return fsapi.Errorf(fsapi.Invalid, "vfs: Meta, Blob and Volume must be set")
	}
	o.DirtyMax = cmp.Or(o.DirtyMax, DefaultDirtyMax)
	o.FlushAge = cmp.Or(o.FlushAge, DefaultFlushAge)
	o.Flushers = cmp.Or(o.Flushers, DefaultFlushers)
	o.Segment = cmp.Or(o.Segment, DefaultSegment)
	o.Nodes = cmp.Or(o.Nodes, DefaultNodes)
	o.ReadAhead = cmp.Or(o.ReadAhead, DefaultReadAhead)
	o.InlineMax = cmp.Or(o.InlineMax, DefaultInlineMax)
	if o.Budget == nil {
		o.Budget = NewBudget(o.DirtyMax)
	}
	o.Clock = cmp.Or(o.Clock, clock.Real)
	o.Log = cmp.Or(o.Log, slog.New(slog.DiscardHandler))
	return nil
}

// Blob is what vfs needs of blob.Store. Safe for concurrent use.
type Blob interface {
	NewBatch(ctx context.Context, vol fsapi.VolumeID, c blob.Class) BlobBatch
	ReadExtent(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent, off int64, p []byte) error
	Prefetch(vol fsapi.VolumeID, exts []fsapi.Extent) int
	ReadsLocally(ctx context.Context, ext *fsapi.Extent) bool
	Used(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent)
	DropCaches()
}

// BlobBatch is what vfs needs of blob.Batch, with its contracts.
type BlobBatch interface {
	Add(ctx context.Context, ino fsapi.Ino, off int64, data []byte, hold bool) (int, error)
	AddNew(ctx context.Context, ino fsapi.Ino, off int64, data []byte, hold bool) (int, error)
	AddInline(ctx context.Context, ino fsapi.Ino, data []byte) error
	Size() int64
	Remaining() int64
	Finish(ctx context.Context, mode blob.Mode) (*fsapi.Stored, error)
	Abort()
}

// FromStore adapts a blob.Store to Blob.
func FromStore(s *blob.Store) Blob { return blobAdapter{s} }

type blobAdapter struct{ *blob.Store }

func (s blobAdapter) NewBatch(ctx context.Context, vol fsapi.VolumeID, c blob.Class) BlobBatch {
	return s.Store.NewBatch(ctx, vol, c)
}

var (
	_ Blob      = blobAdapter{}
	_ BlobBatch = (*blob.Batch)(nil)
)
