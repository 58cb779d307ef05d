package upkeep

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// diskTolerance returns the number of further disk failures that a segment is certain to survive, or -1 if it is
// unreadable. The drives without count as lost.
func (m *copyManager) diskTolerance(seg *fsapi.Segment, without ...fsapi.DriveID) int {
	return tolerance.Failures(seg.Copies, blob.Unreadable(m.o.Drives).Or(without...), blob.Disks(m.o.Drives))
}

// EachLostWithout calls fn, until it returns false, for each live segment on a drive that would be unreadable without it,
// including those that already are. They must be copied before the drive is removed. Damaged parts, suspect drives and
// drives that await reconciliation count as lost.
func (m *copyManager) EachLostWithout(ctx context.Context, id fsapi.DriveID, fn func(meta.SegmentUse) bool) error {
	return m.EachLostWithoutAll(ctx, []fsapi.DriveID{id}, fn)
}

// EachLostWithoutAll is like EachLostWithout for drives that leave together, such as those of a node.
func (m *copyManager) EachLostWithoutAll(ctx context.Context, ids []fsapi.DriveID, fn func(meta.SegmentUse) bool) error {
	gone := blob.Unreliable(m.o.Drives).Or(ids...)
	return m.o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		affected := s.LiveBytes != 0 && slices.ContainsFunc(ids, func(id fsapi.DriveID) bool { return hasPartOn(&s.Segment, id) })
		return !affected || tolerance.Readable(s.Copies, gone.Or(m.o.Damage.Confirmed(s.ID)...)) || fn(s)
	})
}

// AcceptDriveLoss removes a drive from the records of the segments that are unreadable without it, and returns their number and
// live bytes. That data is lost, unless the drive is added again: its parts are then adopted as pending copies.
func (m *copyManager) AcceptDriveLoss(ctx context.Context, id fsapi.DriveID) (segments int, bytes int64, err error) {
	gone := blob.Unreadable(m.o.Drives).Or(id)
	return m.unrecordDrive(ctx, id, func(s *meta.SegmentUse) bool {
		return !tolerance.Readable(s.Copies, gone.Or(m.o.Damage.Confirmed(s.ID)...))
	})
}

// UnrecordDeadParts removes a retired drive from the records of segments without live data. No job rebuilds those, so they
// would reference the drive until GC deletes them, which GC cannot do without the drive.
func (m *copyManager) UnrecordDeadParts(ctx context.Context, id fsapi.DriveID) error {
	_, _, err := m.unrecordDrive(ctx, id, func(s *meta.SegmentUse) bool { return s.LiveBytes == 0 })
	return err
}

// UnrecordRemovedDrives removes drives that the store no longer has from segment records, which makes their parts pending
// copies. A live segment that cannot be read without them keeps its record, so that adding the drive again restores it.
func (m *copyManager) UnrecordRemovedDrives(ctx context.Context, ids []fsapi.DriveID) error {
	for _, id := range ids {
		lost := 0
		n, _, err := m.unrecordDrive(ctx, id, func(s *meta.SegmentUse) bool {
			if s.LiveBytes == 0 || tolerance.Readable(s.Copies, tolerance.Without(ids...)) {
				return true
			}
			lost++
			return false
		})
		if err != nil {
			return err
		}
		if n > 0 {
			m.o.Log.Warn("copies were recorded on a removed drive: writing them again on others", "drive", id, "segments", n)
		}
		if lost > 0 {
			m.o.Log.Error("data is only on a removed drive: add that drive again with 'strake drive add'", "drive", id, "segments", lost)
		}
	}
	return nil
}

// unrecordDrive removes a drive from the records of matching segments, and returns their number and live bytes. It
// deletes nothing on the drive.
func (m *copyManager) unrecordDrive(ctx context.Context, id fsapi.DriveID, match func(*meta.SegmentUse) bool) (segments int, bytes int64, err error) {
	var list []meta.SegmentUse
	err = m.o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if hasPartOn(&s.Segment, id) && match(&s) {
			list = append(list, s)
		}
		return true
	})
	if err != nil || len(list) == 0 {
		return 0, 0, err
	}
	for _, s := range list {
		left, err := m.o.Meta.ChangeSegment(ctx, s.ID, func(seg *fsapi.Segment) error {
			seg.Copies = fsapi.SurvivingCopies(seg.Copies, func(d fsapi.DriveID) bool { return d == id })
			return nil
		})
		if err == nil && s.LiveBytes == 0 && !tolerance.Readable(left.Copies, nil) {
			// Status would count the segment as lost data until the next GC condemns it.
			if err = m.o.Meta.Condemn(ctx, s.ID); errors.Is(err, fsapi.Busy) {
				err = nil // it is live again
			}
		}
		if err := ignoreNotExist(err); err != nil {
			return segments, bytes, err
		}
		m.o.Store.InvalidateLocation(s.ID)
		segments++
		bytes += s.LiveBytes
	}
	return segments, bytes, m.o.Meta.Sync(ctx)
}
