package upkeep

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// CountSegmentsOn returns the number and total size of the segments with a part on a drive. A drive without any can be removed.
func (m *copyManager) CountSegmentsOn(ctx context.Context, id fsapi.DriveID) (segments int, bytes int64, err error) {
	err = m.o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if hasPartOn(&s.Segment, id) {
			segments++
			bytes += s.Size
		}
		return true
	})
	return segments, bytes, err
}

// runRescue rebuilds the unreachable parts of all segments that would not survive another drive failure.
func (mg *migrator) runRescue(ctx context.Context, t *job.Task) error {
	m := pageMover{migrator: mg, task: t}
	_, after := parseSegmentCursor(t.Cursor(), 0)
	if after.IsZero() {
		if err := mg.reportTotal(ctx, t, func(s *meta.SegmentUse) int64 {
			if mg.isCritical(s) {
				return s.Size
			}
			return 0
		}); err != nil {
			return err
		}
	}
	err := mg.walkWide(ctx, t, nil, after, mg.isCritical, func(page []meta.SegmentUse) (int64, int64, error) {
		return m.movePage(ctx, page, func(s *meta.SegmentUse) (bool, error) {
			if !mg.isCritical(s) {
				return false, nil
			}
			var errs []error
			for _, d := range mg.copies.drivesToRebuild(&s.Segment) {
				errs = append(errs, mg.moveOrVacate(ctx, s.ID, d))
			}
			return true, errors.Join(errs...)
		})
	})
	return m.jobError(err, "segments that would not survive another drive failure could not be repaired")
}

// isCritical reports whether a segment has parts to rebuild and would not survive another drive failure.
func (mg *migrator) isCritical(s *meta.SegmentUse) bool {
	return s.Condemned.IsZero() && mg.copies.diskTolerance(&s.Segment) == 0 && len(mg.copies.drivesToRebuild(&s.Segment)) > 0
}

// drivesToRebuild returns the unreadable drives of a segment whose parts cannot wait for them.
func (m *copyManager) drivesToRebuild(seg *fsapi.Segment) []fsapi.DriveID {
	return slices.DeleteFunc(m.unreadableDrives(seg), func(id fsapi.DriveID) bool { return m.waitsForDrive(seg, id) })
}

// waitsForDrive reports whether the parts of a segment on an offline drive stay there until it returns or is removed. That holds
// for copies that a repair would only evict. A NAS that is off for a night would lose all of them, each after a download
// from the bucket, and no data would be safer.
func (m *copyManager) waitsForDrive(seg *fsapi.Segment, id fsapi.DriveID) bool {
	if m.o.Drives.State(id) != drive.Offline || m.o.Leaving != nil && m.o.Leaving(id) {
		return false
	}
	for i := range seg.Copies {
		c := &seg.Copies[i]
		backs := func(w fsapi.CopySpec) bool { return m.usablePinned(seg, w, fsapi.TierRank(c.Tier)) != nil }
		if slices.Contains(c.Drives, id) && (!isEvictable(seg, c) || !slices.ContainsFunc(seg.Want, backs)) {
			return false
		}
	}
	return true
}

// The passes of a repair, by the number of further failures that a segment tolerates.
const (
	passUrgent = iota // none
	passNext          // one
	passRest          // more
	passCount
)

// runRepair rebuilds the data of an unreadable drive, least redundant segments first. It stops if the drive returns.
func (mg *migrator) runRepair(ctx context.Context, t *job.Task) error {
	id, err := fsapi.ParseDriveID(t.Args()[0])
	if err != nil {
		return err
	}
	prefix, after := parseSegmentCursor(t.Cursor(), 1)
	if len(t.Cursor()) == 0 {
		if err := mg.reportDriveTotal(ctx, t, id); err != nil {
			return err
		}
	}
	var m pageMover
	lost := new(atomic.Int64)
	for pass := int(prefix[0]); pass < passCount; pass++ {
		m = pageMover{migrator: mg, task: t} // every pass retries failures; only the last one reports them
		err := mg.walkWide(ctx, t, []byte{byte(pass)}, after, partOn(id), func(page []meta.SegmentUse) (int64, int64, error) {
			if mg.o.Drives.State(id).Readable() {
				return 0, 0, errDriveReturned
			}
			return m.movePage(ctx, page, func(s *meta.SegmentUse) (bool, error) {
				n := mg.copies.diskTolerance(&s.Segment)
				if n > pass && pass != passRest || mg.copies.waitsForDrive(&s.Segment, id) {
					return false, nil
				}
				if n < 0 {
					if pass == passRest {
						lost.Add(1)
					}
					return false, nil
				}
				return true, mg.moveOrVacate(ctx, s.ID, id)
			})
		})
		if errors.Is(err, errDriveReturned) {
			t.SetNote("the drive is back: the rest of what it holds needs no repair")
			return nil
		}
		if err == nil && pass < passRest {
			err = beginPass(ctx, t, pass+1)
		}
		if err != nil {
			return err
		}
		after = fsapi.SegmentID{}
	}
	if mg.collector.isLeaving(id) {
		if _, err := mg.collector.EvacuateQuarantine(ctx, id); err != nil {
			return err
		}
	}
	if n := lost.Load(); n > 0 {
		return errors.Join(m.jobError(nil, "segments could not be repaired"),
			fsapi.Errorf(fsapi.Corrupt, "%d segments cannot be read without drive %v: bring it back", n, id))
	}
	return m.jobError(nil, "segments could not be repaired")
}

// errDriveReturned ends a repair whose drive is back.
var errDriveReturned = errors.New("the drive is back")

// reportDriveTotal sets a job's totals from the segments on a drive.
func (mg *migrator) reportDriveTotal(ctx context.Context, t *job.Task, id fsapi.DriveID) error {
	return mg.reportTotal(ctx, t, func(s *meta.SegmentUse) int64 {
		if partOn(id)(s) {
			return s.Size
		}
		return 0
	})
}

// runEvacuate moves data off a draining drive until it is empty.
func (mg *migrator) runEvacuate(ctx context.Context, t *job.Task) error {
	id, err := fsapi.ParseDriveID(t.Args()[0])
	if err != nil {
		return err
	}
	_, after := parseSegmentCursor(t.Cursor(), 0)
	if after.IsZero() {
		if err := mg.reportDriveTotal(ctx, t, id); err != nil {
			return err
		}
	}
	for {
		if st := mg.o.Drives.State(id); !st.Leaving() {
			return fsapi.Errorf(fsapi.Invalid, "drive %v is %v and would be filled again: 'strake drive evacuate' stops that and moves what it holds", id, st)
		}
		m := pageMover{migrator: mg, task: t, rateLimited: true}
		found := new(atomic.Int64)
		err := mg.walkSegments(ctx, t, nil, after, partOn(id), func(page []meta.SegmentUse) (int64, int64, error) {
			return m.movePage(ctx, page, func(s *meta.SegmentUse) (bool, error) {
				found.Add(1)
				return true, mg.moveOrVacate(ctx, s.ID, id)
			})
		})
		fullPass := after.IsZero()
		if err := m.jobError(err, "segments could not be moved away"); err != nil {
			return err
		}
		if fullPass && found.Load() == 0 {
			if _, err := mg.collector.EvacuateQuarantine(ctx, id); err != nil {
				return err
			}
			return mg.awaitHandover(ctx, t, id)
		}
		after = fsapi.SegmentID{} // repeat until a full pass finds nothing
	}
}

// pageMover moves pages of segments concurrently and counts the failures.
type pageMover struct {
	migrator    *migrator
	task        *job.Task // receives progress; may be nil
	rateLimited bool      // false for jobs that restore redundancy
	failed      int
	firstErr    error
}

// movePage calls fn for each segment, and returns the number and size of those that fn reports as moved. It counts the
// errors of fn, and returns only the error of ctx.
func (m *pageMover) movePage(ctx context.Context, page []meta.SegmentUse, fn func(s *meta.SegmentUse) (bool, error)) (items, bytes int64, err error) {
	var done, size atomic.Int64
	errs := forEachParallel(page, m.migrator.o.Copiers+m.migrator.extraWidth(m.rateLimited), func(s *meta.SegmentUse) error {
		unlock, err := m.migrator.moveLocks.LockContext(ctx, string(s.ID[:]))
		if err != nil {
			return err
		}
		did, err := fn(s)
		unlock()
		if !did {
			return err
		}
		if err == nil {
			done.Add(1)
			size.Add(s.Size)
			if m.task != nil {
				m.task.AddInterim(1, s.Size)
			}
		}
		if !m.rateLimited {
			return err
		}
		return errors.Join(err, m.migrator.limiter.Wait(ctx, s.Size))
	})
	if err := ctx.Err(); err != nil {
		return 0, 0, fsapi.Wrap(fsapi.KindOf(err), err, "move segments")
	}
	for i, err := range errs {
		if err == nil || errors.Is(err, fsapi.NotExist) && !m.migrator.copies.stillExists(ctx, page[i].ID) {
			continue
		}
		if m.failed++; m.firstErr == nil {
			m.firstErr = fmt.Errorf("segment %v: %w", page[i].ID, err)
		}
	}
	return done.Load(), size.Load(), nil
}

// jobError returns err if it is not nil, and otherwise a summary of the counted failures, if any.
func (m *pageMover) jobError(err error, what string) error {
	if err != nil || m.failed == 0 {
		return err
	}
	return fsapi.Wrap(fsapi.KindOf(m.firstErr), m.firstErr, fmt.Sprintf("%d %s; the first", m.failed, what))
}
