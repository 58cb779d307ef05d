package upkeep

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// runSpread separates replicas and shards that share a failure domain if better drives are now available, for example
// after a machine was added or returned from a long outage.
func (mg *migrator) runSpread(ctx context.Context, t *job.Task) error {
	_, after := parseSegmentCursor(t.Cursor(), 0)
	m := pageMover{migrator: mg, task: t, rateLimited: true}
	err := mg.walkSegments(ctx, t, nil, after, anySegment, func(page []meta.SegmentUse) (int64, int64, error) {
		return m.movePage(ctx, page, func(s *meta.SegmentUse) (bool, error) { return mg.spreadSegment(ctx, &s.Segment) })
	})
	return m.jobError(err, "segments could not be spread")
}

// spreadSegment separates the parts of one segment and reports whether any needed moving.
func (mg *migrator) spreadSegment(ctx context.Context, seg *fsapi.Segment) (moved bool, err error) {
	if !seg.Condemned.IsZero() || len(seg.PendingCopies()) > 0 { // left to GC or the pending queue
		return false, nil
	}
	for i := range seg.Copies {
		c := &seg.Copies[i]
		if isEvictable(seg, c) {
			continue
		}
		for n, from := range c.Drives {
			to, err := mg.findBetterDrive(ctx, seg, i, n)
			if err != nil {
				return moved, err
			}
			if to == 0 {
				continue
			}
			err = mg.copies.MoveOff(ctx, seg.ID, from, to)
			if errors.Is(err, meta.ErrDriveLeft) {
				continue // the next run finds another drive
			}
			if err != nil {
				return true, err
			}
			c.Drives[n], moved = to, true
		}
	}
	return moved, nil
}

// findBetterDrive returns a drive with free space on which part n of copy i would share fewer failure domains with the
// other parts, or 0.
func (mg *migrator) findBetterDrive(ctx context.Context, seg *fsapi.Segment, i, n int) (fsapi.DriveID, error) {
	c := &seg.Copies[i]
	from := c.Drives[n]
	d, err := mg.o.Drives.Drive(from)
	if err != nil || mg.o.Drives.State(from) != drive.Online {
		return 0, nil // left to repair or evacuation
	}
	others := mg.otherDrives(c, n)
	for k := range seg.Copies {
		if k != i {
			others = append(others, mg.otherDrives(&seg.Copies[k], -1)...)
		}
	}
	better := func(to drive.Info) bool {
		return to.Tier == c.Tier && blob.ImprovesSpread(others, mg.o.Drives.WithDiskGroup(d.Info()), mg.o.Drives.WithDiskGroup(to))
	}
	if !mg.anyOnline(better) { // the common case, which avoids measuring free space
		return 0, nil
	}
	to, err := mg.copies.chooseTarget(ctx, seg, c, n, 0)
	if fsapi.KindOf(err) == fsapi.NoSpace || err == nil && !better(to.Info()) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return to.Info().ID, nil
}

func (mg *migrator) anyOnline(match func(drive.Info) bool) bool {
	for _, d := range mg.o.Drives.All() {
		if match(d.Info()) && mg.o.Drives.State(d.Info().ID) == drive.Online {
			return true
		}
	}
	return false
}
