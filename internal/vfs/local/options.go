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
	DefaultMaxDirtyBytes  = 256 << 20
	DefaultFlushAge       = 5 * time.Second
	DefaultFlushers       = 2
	DefaultSegmentBytes   = 64 << 20
	DefaultCachedInodes   = 50_000
	DefaultReadAheadBytes = 16 << 20
	DefaultMaxInlineBytes = 2048
)

// Options of New. Meta, Blob and Volume must be set; a zero field of the rest
// takes its default.
type Options struct {
	Meta   *meta.Store
	Blob   Blob
	Volume fsapi.VolumeID

	// Budget bounds dirty data in memory; volumes may share one. nil makes
	// one of MaxDirtyBytes bytes for this volume alone.
	Budget        *Budget
	MaxDirtyBytes int64 // bytes; DefaultMaxDirtyBytes

	// Outages, if set, makes calls wait for unavailable storage instead of failing, and closes too (see closewait.go).
	// Volumes may share one.
	Outages *Outages
	// Intents, if set, keeps closed files through a crash during an outage (see intentlog.go).
	Intents *Intents

	FlushAge       time.Duration // age at which dirty data is written back; DefaultFlushAge
	Flushers       int           // goroutines that write back; DefaultFlushers
	SegmentBytes   int64         // bytes of one file that are streamed into one batch; DefaultSegmentBytes
	CachedInodes   int           // clean inodes kept in memory; DefaultCachedInodes
	ReadAheadBytes int64         // bytes prefetched ahead of a sequential reader; DefaultReadAheadBytes; negative: none
	MaxInlineBytes int           // bytes of the largest file offered for inline storage; DefaultMaxInlineBytes; negative: none

	// ReadOnly opens a volume that another machine writes. Changes fail with fsapi.ReadOnly, and the caller passes that machine's
	// changes to Refresh. CatchUp, if set, loads all metadata that the writer had made durable before the call.
	ReadOnly bool
	CatchUp  func(ctx context.Context) error
	// ReadOnlyErr, if set, replaces the default error for a change. Its kind is fsapi.ReadOnly.
	ReadOnlyErr error

	// Frozen opens the volume as after Freeze. ServedSnapshot, unless it is 0, is served instead of the live tree.
	Frozen bool
	// FrozenErr, if set, replaces the default error for a change of a frozen volume.
	FrozenErr      error
	ServedSnapshot fsapi.SnapshotID

	// FreeSpace returns the free space for data with these copies. If it is nil, no write is refused in advance.
	FreeSpace func(ctx context.Context, copies []policy.Copy) (FreeSpace, error)
	// Offer is FreeSpace plus the space that MakeRoom would give up (D30). trash is the part of the volume's usage that
	// statfs leaves out. Offer and MakeRoom are set together, or both nil.
	Offer func(ctx context.Context, copies []policy.Copy) (free FreeSpace, trash int64, err error)
	// MakeRoom gives up some space, and returns fsapi.NoSpace or fsapi.CodeOutage if it cannot.
	MakeRoom func(context.Context, RoomRequest) error
	// PurgeTrash, if set, deletes the oldest files of the trash to free bytes under the volume's quota, which is limit bytes.
	// It reports whether the trash has that many. If not, or with dryRun, it deletes nothing.
	PurgeTrash func(ctx context.Context, bytes, limit int64, dryRun bool) (bool, error)
	// PurgeTrashInodes is PurgeTrash for the volume's quota of inodes.
	PurgeTrashInodes func(ctx context.Context, inodes, limit int64, dryRun bool) (bool, error)
	// IsLocal reports whether a small segment with these copies is cheap (blob.DriveSet.IsLocal). Write-back then
	// gathers files that are not due yet, and avoids the journal. It must be fast. nil: never.
	IsLocal func(copies []policy.Copy) bool
	// ValidatePolicy, if set, rejects a policy that this store cannot satisfy, such as a tier without drives. effective
	// is own merged with the inherited policy.
	ValidatePolicy func(own, effective policy.Policy) error
	// AwaitBucket implements ack=remote: it blocks until a bucket has the metadata and the data that w names. It fails
	// if none of the copies is sure to be in one. If it is nil, such an fsync returns fsapi.NotSupported.
	AwaitBucket func(ctx context.Context, w BucketWait) error
	// StartUploads, if set, is given the new segments of files with ack=remote. It must not block.
	StartUploads func([]fsapi.Segment)
	// StoreStaged has staged pieces stored by the machine that buffers them. The pieces of a file are consecutive,
	// sorted and disjoint. If it fails or is nil, the volume fetches them.
	StoreStaged func(ctx context.Context, vol fsapi.VolumeID, c blob.Class, pieces []vfs.StagedRange) (*fsapi.StoredData, error)
	// Locate completes the extents of a read with their segments and drives, and reports whether a session's machine can read
	// all of them there. nil: none can.
	Locate func(ctx context.Context, l *vfs.Layout) bool
	// OnCopiesChanged, if set, is called after a policy change alters the copies required for an inode and its
	// descendants. It may be called concurrently.
	OnCopiesChanged func(ino fsapi.Ino)
	// BeforeSnapshot, if set, is called before each snapshot, and each clone of open files, so that mounts can write back the
	// kernel's dirty pages. It may call the FS, and must not wait without a bound.
	BeforeSnapshot func(ctx context.Context)
	// StartInGrace keeps unlinked files until EndGrace, because sessions of the previous server may reopen them.
	StartInGrace bool
	// OnLockConflict, if set, is called with the owner of a lock that blocks another request. It must neither block nor
	// call the volume.
	OnLockConflict func(holder vfs.LockOwner, ino fsapi.Ino)
	// OpenVolumes lists the open volumes of the store, for ReclaimComplete; nil: this is the only one.
	OpenVolumes func() []*FS
	// Linger is how long a file that a rename has replaced can still be opened for reading (see linger.go); 0 disables
	// that. A full quota ends it early.
	Linger time.Duration
	// VirtualFiles are the files of .strake besides stats and trash.
	VirtualFiles []VirtualFile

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
	o.MaxDirtyBytes = cmp.Or(o.MaxDirtyBytes, DefaultMaxDirtyBytes)
	o.FlushAge = cmp.Or(o.FlushAge, DefaultFlushAge)
	o.Flushers = cmp.Or(o.Flushers, DefaultFlushers)
	o.SegmentBytes = cmp.Or(o.SegmentBytes, DefaultSegmentBytes)
	o.CachedInodes = cmp.Or(o.CachedInodes, DefaultCachedInodes)
	o.ReadAheadBytes = cmp.Or(o.ReadAheadBytes, DefaultReadAheadBytes)
	o.MaxInlineBytes = cmp.Or(o.MaxInlineBytes, DefaultMaxInlineBytes)
	if o.Budget == nil {
		o.Budget = NewBudget(o.MaxDirtyBytes)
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
	ReadAhead(vol fsapi.VolumeID, exts []fsapi.Extent, once bool) int
	EncodeAhead(vol fsapi.VolumeID, c blob.Class, ino fsapi.Ino, off int64, data []byte)
	RecordAccess(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent)
	DropCaches()
}

// BlobBatch is what vfs needs of blob.Batch, with its contracts.
type BlobBatch interface {
	Add(ctx context.Context, ino fsapi.Ino, off int64, data []byte, hold bool) (int, error)
	AddNew(ctx context.Context, ino fsapi.Ino, off int64, data []byte, hold bool) (int, error)
	AddInline(ctx context.Context, ino fsapi.Ino, data []byte) error
	LastCut() int64
	Size() int64
	RemainingBytes() int64
	Finish(ctx context.Context, mode blob.Mode) (*fsapi.StoredData, error)
	Abort()
}

// AdaptBlobStore adapts a blob.Store to Blob.
func AdaptBlobStore(s *blob.Store) Blob { return blobAdapter{s} }

type blobAdapter struct{ *blob.Store }

func (a blobAdapter) NewBatch(ctx context.Context, vol fsapi.VolumeID, c blob.Class) BlobBatch {
	return a.Store.NewBatch(ctx, vol, c)
}

var (
	_ Blob      = blobAdapter{}
	_ BlobBatch = (*blob.Batch)(nil)
)

// RoomRequest is the argument of Options.MakeRoom.
type RoomRequest struct {
	Copies []policy.Copy
	// Need is the number of bytes that should be free. With 0, MakeRoom works ahead in the background, and does not block.
	Need int64
	// Urgent means that a write fails without the space. Only then does MakeRoom wait for space that cannot be given up right now.
	Urgent bool
	// KeepHistory spares all that a user may miss, such as the trash and snapshots.
	KeepHistory bool
}
