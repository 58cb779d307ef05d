package upkeep

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// runSpread moves replicas and shards apart that would be lost together, though there are drives by now
// on which they would not: as after a machine was added, or was away for so long that others have its
// copies.
func (u *moves) runSpread(ctx context.Context, t *job.Task) error {
	_, after := cursorSegment(t.Cursor(), 0)
	m := mover{moves: u, t: t, paced: true}
	err := u.walk(ctx, t, nil, after, anySegment, func(page []meta.SegmentUse) (int64, int64, error) {
		return m.move(ctx, page, func(s *meta.SegmentUse) (bool, error) { return u.separate(ctx, &s.Segment) })
	})
	return m.verdict(err, "segments could not be spread")
}

// separate moves the parts of a segment apart, and says whether there was one to move.
func (u *moves) separate(ctx context.Context, seg *fsapi.Segment) (moved bool, err error) {
	if !seg.Condemned.IsZero() || len(seg.Owed()) > 0 { // the queue has it
		return false, nil
	}
	for i := range seg.Copies {
		c := &seg.Copies[i]
		if u.copies.spare(seg, c) {
			continue
		}
		for n, from := range c.Drives {
			to, err := u.farther(ctx, seg, i, n)
			if err != nil || to == 0 {
				if err != nil {
					return moved, err
				}
				continue
			}
			if err := u.copies.Leave(ctx, seg.ID, from, to); err != nil {
				return true, err
			}
			c.Drives[n], moved = to, true
		}
	}
	return moved, nil
}

// farther is a drive on which the n-th part of a segment's i-th copy would share less with the others;
// 0: there is none with room.
func (u *moves) farther(ctx context.Context, seg *fsapi.Segment, i, n int) (fsapi.DriveID, error) {
	c := &seg.Copies[i]
	from := c.Drives[n]
	d, err := u.o.Drives.Drive(from)
	if err != nil || u.o.Drives.State(from) != drive.Online {
		return 0, nil //nolint:nilerr // another job has it
	}
	others := u.infos(c, n)
	for k := range seg.Copies {
		if k != i {
			others = append(others, u.infos(&seg.Copies[k], -1)...)
		}
	}
	better := func(to drive.Info) bool {
		return to.Tier == c.Tier && blob.Relieves(others, u.o.Drives.Grouped(d.Info()), u.o.Drives.Grouped(to))
	}
	if !u.anyOnline(better) { // as nearly always: no drive need be asked for its room
		return 0, nil
	}
	to, err := u.copies.target(ctx, seg, c, n, 0)
	if fsapi.KindOf(err) == fsapi.NoSpace || err == nil && !better(to.Info()) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return to.Info().ID, nil
}

func (u *moves) anyOnline(is func(drive.Info) bool) bool {
	for _, d := range u.o.Drives.All() {
		if is(d.Info()) && u.o.Drives.State(d.Info().ID) == drive.Online {
			return true
		}
	}
	return false
}
