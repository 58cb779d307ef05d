package upkeep

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// tolerance is how many more disks a segment surely outlives, one drive taken for
// lost already (0: none); -1: it cannot be read as it is.
func (u *copies) tolerance(seg *fsapi.Segment, without fsapi.DriveID) int {
	return u.outlives(seg, func(d fsapi.DriveID) bool { return d != without && u.o.Drives.State(d).Readable() })
}

// outlives is how many more disks a segment surely outlives, of the drives that are
// there; -1: it cannot be read.
func (u *copies) outlives(seg *fsapi.Segment, isThere func(fsapi.DriveID) bool) int {
	return blob.Survives(seg, func(id fsapi.DriveID) (drive.Info, bool) {
		d, err := u.o.Drives.Drive(id)
		if err != nil || !isThere(id) {
			return drive.Info{}, false
		}
		return u.o.Drives.Grouped(d.Info()), true
	})
}

// LostWithout calls fn for the segments with live data that could not be read any
// more if a drive were gone, until fn returns false: what must be copied before
// the drive may go. What cannot be read even with it is among them. A drive that
// does not answer reliably, or waits to be reconciled, counts as gone.
func (u *copies) LostWithout(ctx context.Context, id fsapi.DriveID, fn func(meta.SegmentUse) bool) error {
	sure := func(d fsapi.DriveID) bool {
		st := u.o.Drives.State(d)
		return d != id && st.Readable() && st != drive.Suspect && u.o.Drives.Counts(d)
	}
	return u.o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if s.Live == 0 || !holds(&s.Segment, id) || u.outlives(&s.Segment, sure) >= 0 {
			return ctx.Err() == nil
		}
		return fn(s)
	})
}

// HeldBy is how many segments have something recorded on a drive, and the bytes
// of these segments. A drive that holds nothing may be forgotten.
func (u *copies) HeldBy(ctx context.Context, id fsapi.DriveID) (segments int, bytes int64, err error) {
	err = u.o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if holds(&s.Segment, id) {
			segments++
			bytes += s.Size
		}
		return ctx.Err() == nil
	})
	return segments, bytes, err
}

// runRescue makes parts anew of segments that would not outlive another lost
// drive, whichever drives are away.
func (u *moves) runRescue(ctx context.Context, t *job.Task) error {
	m := mover{moves: u, t: t}
	_, after := cursorSegment(t.Cursor(), 0)
	if after.IsZero() {
		if err := u.total(ctx, t, func(s *meta.SegmentUse) int64 {
			if u.endangered(s) {
				return s.Size
			}
			return 0
		}); err != nil {
			return err
		}
	}
	err := u.walkWide(ctx, t, nil, after, u.endangered, func(page []meta.SegmentUse) (int64, int64, error) {
		return m.move(ctx, page, func(s *meta.SegmentUse) (bool, error) {
			if !u.endangered(s) {
				return false, nil
			}
			var errs []error
			for _, d := range u.copies.gone(&s.Segment) {
				err := u.copies.Leave(ctx, s.ID, d, 0)
				if moved := (*movedError)(nil); !errors.As(err, &moved) { // who moved it looks after it
					errs = append(errs, err)
				}
			}
			return true, errors.Join(errs...)
		})
	})
	return m.verdict(err, "segments that would not survive another drive failure could not be repaired")
}

// endangered reports whether a segment has lost something and would be lost with
// one drive more.
func (u *moves) endangered(s *meta.SegmentUse) bool {
	return s.Condemned.IsZero() && u.copies.tolerance(&s.Segment, 0) == 0 && len(u.copies.gone(&s.Segment)) > 0
}

// The passes of a repair: what tolerates no further loss comes first.
const (
	passUrgent = iota // no further loss
	passNext          // one
	passRest          // more
	passes
)

// runRepair makes anew what a drive held that cannot be read, in the order of how
// little else there is. It ends when the drive is back.
func (u *moves) runRepair(ctx context.Context, t *job.Task) error {
	id, err := fsapi.ParseDriveID(t.Args()[0])
	if err != nil {
		return err
	}
	prefix, after := cursorSegment(t.Cursor(), 1)
	if len(t.Cursor()) == 0 {
		if err := u.totalOn(ctx, t, id); err != nil {
			return err
		}
	}
	var m mover
	lost := new(atomic.Int64)
	for pass := int(prefix[0]); pass < passes; pass++ {
		m = mover{moves: u, t: t} // what fails is tried in each pass; the last one counts
		err := u.walkWide(ctx, t, []byte{byte(pass)}, after, partOn(id), func(page []meta.SegmentUse) (int64, int64, error) {
			if u.o.Drives.State(id).Readable() {
				return 0, 0, errBack
			}
			return m.move(ctx, page, func(s *meta.SegmentUse) (bool, error) {
				n := u.copies.tolerance(&s.Segment, 0)
				if n > pass && pass != passRest {
					return false, nil
				}
				if n < 0 {
					if pass == passRest {
						lost.Add(1)
					}
					return false, nil
				}
				return true, u.copies.Leave(ctx, s.ID, id, 0)
			})
		})
		if errors.Is(err, errBack) {
			t.Note("the drive is back: the rest of what it holds needs no repair")
			return nil
		}
		if err != nil {
			return err
		}
		after = fsapi.SegmentID{}
	}
	if n := lost.Load(); n > 0 {
		return errors.Join(m.verdict(nil, "segments could not be repaired"),
			fsapi.Errorf(fsapi.Corrupt, "%d segments cannot be read without drive %v: bring it back", n, id))
	}
	return m.verdict(nil, "segments could not be repaired")
}

// errBack ends a repair whose drive is back.
var errBack = errors.New("the drive is back")

// totalOn says how much a drive holds.
func (u *moves) totalOn(ctx context.Context, t *job.Task, id fsapi.DriveID) error {
	return u.total(ctx, t, func(s *meta.SegmentUse) int64 {
		if partOn(id)(s) {
			return s.Size
		}
		return 0
	})
}

// runEvacuate moves what a drive holds elsewhere, until it holds nothing.
func (u *moves) runEvacuate(ctx context.Context, t *job.Task) error {
	id, err := fsapi.ParseDriveID(t.Args()[0])
	if err != nil {
		return err
	}
	_, after := cursorSegment(t.Cursor(), 0)
	if after.IsZero() {
		if err := u.totalOn(ctx, t, id); err != nil {
			return err
		}
	}
	for {
		if st := u.o.Drives.State(id); !st.Leaving() {
			return fsapi.Errorf(fsapi.Invalid, "drive %v is %v and would be filled again: 'strake drive evacuate' stops that and moves what it holds", id, st)
		}
		m := mover{moves: u, t: t, paced: true}
		held := new(atomic.Int64)
		err := u.walk(ctx, t, nil, after, partOn(id), func(page []meta.SegmentUse) (int64, int64, error) {
			return m.move(ctx, page, func(s *meta.SegmentUse) (bool, error) {
				held.Add(1)
				err := u.copies.Leave(ctx, s.ID, id, 0)
				if moved := (*movedError)(nil); errors.As(err, &moved) { // as by a relayout: the next pass looks again
					return false, nil
				}
				return true, err
			})
		})
		whole := after.IsZero()
		if err := m.verdict(err, "segments could not be moved away"); err != nil || whole && held.Load() == 0 {
			return err
		}
		after = fsapi.SegmentID{} // until a look at all finds nothing
	}
}

// mover moves segments, some at a time, and counts those that would not go.
type mover struct {
	moves  *moves
	t      *job.Task // whose progress it is; nil: none
	paced  bool      // it goes at the rate of jobs: not where redundancy is missing meanwhile
	failed int
	why    error // of the first
}

// move does fn for each of a page, which says whether there was anything to do,
// and returns how many segments and bytes that was. Its errors are counted, but
// for that of ctx.
func (m *mover) move(ctx context.Context, page []meta.SegmentUse, fn func(s *meta.SegmentUse) (bool, error)) (items, bytes int64, err error) {
	var done, size atomic.Int64
	errs := together(page, m.moves.o.Copiers+m.moves.extraWidth(m.paced), func(s *meta.SegmentUse) error {
		unlock, err := m.moves.moving.LockContext(ctx, string(s.ID[:]))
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
			if m.t != nil {
				m.t.Ahead(1, s.Size)
			}
		}
		if !m.paced {
			return err
		}
		return errors.Join(err, m.moves.pace.wait(ctx, s.Size))
	})
	if err := ctx.Err(); err != nil {
		return 0, 0, fsapi.Wrap(fsapi.KindOf(err), err, "move segments")
	}
	for i, err := range errs {
		if err == nil || errors.Is(err, fsapi.NotExist) && !m.moves.copies.needed(ctx, page[i].ID) {
			continue
		}
		if m.failed++; m.why == nil {
			m.why = fmt.Errorf("segment %v: %w", page[i].ID, err)
		}
	}
	return done.Load(), size.Load(), nil
}

// verdict is the error of a job after its walk.
func (m *mover) verdict(err error, what string) error {
	if err != nil || m.failed == 0 {
		return err
	}
	return fsapi.Wrap(fsapi.KindOf(m.why), m.why, fmt.Sprintf("%d %s; the first", m.failed, what))
}
