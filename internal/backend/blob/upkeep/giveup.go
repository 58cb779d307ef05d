package upkeep

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// GiveUp takes a drive out of the records of segments that cannot be read without it,
// and returns how many these are, and their live bytes: what is there is lost, unless
// the drive is added again, whose parts are found then as any that are owed.
func (u *copies) GiveUp(ctx context.Context, id fsapi.DriveID) (segments int, bytes int64, err error) {
	return u.disown(ctx, id, func(s *meta.SegmentUse) bool { return u.tolerance(&s.Segment, id) < 0 })
}

// ReleaseDead takes a retired drive out of the records of segments without live data. No job rebuilds
// these, so they would keep the drive on record until gc deletes them, which it cannot without the drive.
func (u *copies) ReleaseDead(ctx context.Context, id fsapi.DriveID) error {
	_, _, err := u.disown(ctx, id, func(s *meta.SegmentUse) bool { return s.Live == 0 })
	return err
}

// disown takes a drive out of the records of the segments that match, and returns their number and live bytes.
// It deletes nothing on the drive.
func (u *copies) disown(ctx context.Context, id fsapi.DriveID, match func(*meta.SegmentUse) bool) (segments int, bytes int64, err error) {
	var list []meta.SegmentUse
	err = u.o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if holds(&s.Segment, id) && match(&s) {
			list = append(list, s)
		}
		return ctx.Err() == nil
	})
	if err != nil || len(list) == 0 {
		return 0, 0, err
	}
	for _, s := range list {
		_, err := u.o.Meta.ChangeSegment(ctx, s.ID, func(seg *fsapi.Segment) error {
			seg.Copies = leftOf(seg.Copies, id)
			return nil
		})
		if err := notGone(err); err != nil {
			return segments, bytes, err
		}
		u.o.Store.Forget(s.ID)
		segments++
		bytes += s.Live
	}
	return segments, bytes, u.o.Meta.Sync(ctx)
}

// leftOf is what is left of copies without a drive.
func leftOf(copies []fsapi.CopyPlace, id fsapi.DriveID) (list []fsapi.CopyPlace) {
	for i := range copies {
		c := copies[i].Clone()
		if c.Sharded() {
			for n, d := range c.Drives {
				if d == id {
					c.Drives[n] = 0
				}
			}
		} else {
			c.Drives = slices.DeleteFunc(c.Drives, func(d fsapi.DriveID) bool { return d == id })
		}
		if c.Count() > 0 {
			list = append(list, c)
		}
	}
	return list
}
