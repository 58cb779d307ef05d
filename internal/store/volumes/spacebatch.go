package volumes

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Compaction, a pending copy or another program may take the space that a buffered write has reserved. Its write-back then
// waits as in an outage, for as long as space is being given up.

const (
	// writebackTimeout is how long write-back waits for a round, which may need the locks that it holds.
	writebackTimeout = time.Second
	// A failed write-back is retried if space was freed within the last justFreed.
	justFreed = 2 * time.Second
)

// spaceBlob is a local.Blob whose batches try to free space when they fail with fsapi.NoSpace.
type spaceBlob struct {
	local.Blob
	s *Space
}

func (b spaceBlob) NewBatch(ctx context.Context, vol fsapi.VolumeID, c blob.Class) local.BlobBatch {
	return &spaceBatch{b.Blob.NewBatch(ctx, vol, c), b.s, c.Copies}
}

type spaceBatch struct {
	local.BlobBatch
	s      *Space
	copies []policy.Copy
}

func (b *spaceBatch) Add(ctx context.Context, ino fsapi.Ino, off int64, data []byte, hold bool) (int, error) {
	n, err := b.BlobBatch.Add(ctx, ino, off, data, hold)
	return n, b.delayIfFull(ctx, err)
}

func (b *spaceBatch) AddNew(ctx context.Context, ino fsapi.Ino, off int64, data []byte, hold bool) (int, error) {
	n, err := b.BlobBatch.AddNew(ctx, ino, off, data, hold)
	return n, b.delayIfFull(ctx, err)
}

func (b *spaceBatch) AddInline(ctx context.Context, ino fsapi.Ino, data []byte) error {
	return b.delayIfFull(ctx, b.BlobBatch.AddInline(ctx, ino, data))
}

func (b *spaceBatch) Finish(ctx context.Context, mode blob.Mode) (*fsapi.StoredData, error) {
	stored, err := b.BlobBatch.Finish(ctx, mode)
	return stored, b.delayIfFull(ctx, err)
}

// delayIfFull turns fsapi.NoSpace into fsapi.CodeOutage if another attempt may find space.
func (b *spaceBatch) delayIfFull(ctx context.Context, err error) error {
	s := b.s
	if err == nil || !errors.Is(err, fsapi.NoSpace) || !s.isActive() {
		return err
	}
	// Free space may be spread so thinly that no drive can take a segment, so ask for one on every drive of the tier.
	// Starting a segment takes at least 1 MiB.
	c, size := b.copies[0], min(b.Size(), s.o.Config.MemorySizes().Segment)+1<<20
	onTier := len(s.o.Drives.FreeOn(c.Tier, func(fsapi.DriveID) int64 { return 0 }, nil))
	need := max(s.o.Budget.Used()+1<<20, size*int64((onTier+c.Width()-1)/c.Width()))
	why := s.freeing.run(ctx, s.o.Clock.After(writebackTimeout), func(ctx context.Context) error {
		if s.evictFor(ctx, b.copies, need) {
			return nil
		}
		return s.roundUnlessFutile(ctx, local.RoomRequest{Copies: b.copies, Need: need, Urgent: true})
	})
	if errors.Is(why, fsapi.CodeOutage) {
		return why
	}
	if errors.Is(why, fsapi.Busy) || errors.Is(why, fsapi.TimedOut) || s.o.Clock.Now().Sub(time.Unix(0, s.freedAt.Load())).Abs() < justFreed {
		return fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "space is being freed: %s", err.Error())
	}
	return err
}

// evictFor frees space on the tiers of evictable copies, and reports whether it freed any. Writes may use those
// tiers, but a round considers only the tiers of permanent copies.
func (s *Space) evictFor(ctx context.Context, copies []policy.Copy, need int64) bool {
	f, err := s.measure(ctx, copies)
	sh := &upkeep.Shortage{Lacks: f.Caches(need), Planned: upkeep.DriveBytes{}}
	if sh.IsMet = func() bool { return len(sh.Drives()) == 0 }; err != nil || sh.IsMet() {
		return false
	}
	freed, _ := s.o.Upkeep.Space.FreeEvictable(ctx, sh) // the round that follows meets the error, too
	if freed {
		s.freedAt.Store(s.o.Clock.Now().UnixNano())
	}
	return freed
}
