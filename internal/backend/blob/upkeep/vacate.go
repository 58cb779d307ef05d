package upkeep

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// A segment without an intact copy can be neither copied nor repaired in place: each damaged part may hold the last good
// copy of some frame. Its frames move to a new segment instead, each from whichever copy has it (D27). Frames that no copy
// has stay behind, so that status names only their files, and a sector that reads again later is not given up.

// Vacate moves the readable live chunks of one segment into new segments. If none remains, it condemns the segment and
// returns true.
func (cp *compactor) Vacate(ctx context.Context, id fsapi.SegmentID) (bool, error) {
	unlock, err := cp.mu.lock(ctx)
	if err != nil {
		return false, err
	}
	defer unlock()
	var r CompactReport
	p, live, err := cp.o.Meta.SegmentState(ctx, id)
	if err == nil && live != 0 {
		if err = cp.copies.checkMovable(&p.Segment, true); err == nil {
			err = cp.compactGroup(ctx, []meta.SegmentUse{{Segment: p.Segment, LiveBytes: live}}, &r)
		}
	}
	if err != nil {
		return false, err
	}
	if r.Chunks > 0 {
		cp.o.Log.Warn("moved the intact chunks out of a segment with an unreadable copy", "segment", id, "chunks", r.Chunks)
	}
	if err = cp.o.Meta.Condemn(ctx, id); errors.Is(err, fsapi.Busy) { // something still lives in it
		return false, r.WaitCause
	}
	return err == nil, err
}

// vacateIfDamaged takes the result of copying or repairing a segment, and vacates the segment if no copy was intact, or
// if the damaged one cannot be replaced. It returns nil if that has saved everything.
func (cp *compactor) vacateIfDamaged(ctx context.Context, id fsapi.SegmentID, copyErr error) error {
	if !errors.Is(copyErr, blob.ErrNoIntactCopy) && !errors.Is(copyErr, drive.ErrCannotRewrite) {
		return copyErr
	}
	switch emptied, err := cp.Vacate(ctx, id); {
	case emptied:
		return nil
	case err != nil:
		return fsapi.Errorf(fsapi.KindOf(copyErr), "%w; its intact chunks cannot be moved now: %v", copyErr, err)
	}
	return fsapi.Wrap(fsapi.KindOf(copyErr), copyErr, "some chunks cannot be read ('strake fsck --online --deep' names their files: restore or delete these)")
}

// repairOrVacate repairs a segment's parts on one drive. While another of its drives is unreachable, it does not vacate the
// segment, since that drive may have an intact copy.
func (cp *compactor) repairOrVacate(ctx context.Context, s *fsapi.Segment, on fsapi.DriveID) error {
	err := cp.o.Store.Repair(ctx, s.ID, on)
	if len(cp.copies.unreadableDrives(s)) > 0 {
		return err
	}
	return cp.vacateIfDamaged(ctx, s.ID, err)
}

// vacateUndelivered vacates a segment whose part keeps failing with cause although its drive serves other reads, and reports
// whether it has. MinIO, for one, answers for a rotten object as in an outage: with a 503, or by closing the connection.
// The part may yet be intact, so it is neither marked nor replaced in place (D28).
func (cp *compactor) vacateUndelivered(ctx context.Context, p segmentPart, cause error) bool {
	gone := append(cp.copies.unreadableDrives(p.segment), p.drive())
	d, err := cp.o.Drives.Drive(p.drive())
	if err != nil || fsapi.FailureOf(cause) != fsapi.FailureUnavailable || fsapi.KindOf(cause) == fsapi.TimedOut ||
		!tolerance.Readable(p.segment.Copies, func(id fsapi.DriveID) bool { return slices.Contains(gone, id) }) {
		return false
	}
	if _, err := d.ReadAt(drive.Uncached(ctx), "strake-probe", 0, make([]byte, 1)); fsapi.FailureOf(err) != fsapi.FailureAbsent {
		return false
	}
	emptied, _ := cp.Vacate(ctx, p.segment.ID) // otherwise the caller reports cause
	return emptied
}

// moveOrVacate is MoveOff for a segment that may be damaged.
func (mg *migrator) moveOrVacate(ctx context.Context, id fsapi.SegmentID, from fsapi.DriveID) error {
	return mg.collector.compactor.vacateIfDamaged(ctx, id, mg.copies.MoveOff(ctx, id, from, 0))
}
