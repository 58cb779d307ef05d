package upkeep

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A rollback can bring back a file whose segment has been compacted away. Its chunks may still be in the successor, as dead
// frames. That segment has a record if other files use it, so it is no orphan.

// adoptDeadFrames looks for such chunks after a rewind. If a volume has a live segment that no drive has, it reads the
// directory of each of its segments with dead frames.
func (s *orphanSweep) adoptDeadFrames(ctx context.Context) error {
	if !s.rewound {
		return nil
	}
	lacks, sources := map[fsapi.VolumeID]bool{}, map[fsapi.VolumeID][]fsapi.SegmentID{}
	err := s.o.Meta.Segments(ctx, fsapi.SegmentID{}, func(u meta.SegmentUse) bool {
		_, own := s.o.Store.IssuedAt(u.ID) // it may be newer than the listing
		// If some of its drives lack it, those that are unreachable most likely do, too.
		lookedFor := isLost(&u.Segment) || slices.ContainsFunc(s.listed, func(id fsapi.DriveID) bool { return hasPartOn(&u.Segment, id) })
		missing := lookedFor && !s.present[u.ID] && !own
		switch {
		case s.present[u.ID] && u.LiveBytes < u.Payload:
			sources[u.Volume] = append(sources[u.Volume], u.ID)
		case missing && u.LiveBytes > 0:
			lacks[u.Volume] = true
		}
		return true
	})
	if err != nil {
		return err
	}
	for vol := range lacks {
		for _, id := range sources[vol] {
			err := s.adoptDeadFramesOf(ctx, id)
			if ctx.Err() != nil {
				return ctxErr(ctx)
			}
			if err != nil && isTransient(err) { // damage is left to the scrub
				s.report.Unfinished = true
			}
		}
	}
	return nil
}

func (s *orphanSweep) adoptDeadFramesOf(ctx context.Context, id fsapi.SegmentID) error {
	unlock, err := s.mu.lock(ctx) // or Collect could drop the segment meanwhile
	if err != nil {
		return err
	}
	defer unlock()
	seg, err := s.o.Meta.Segment(ctx, id)
	if err != nil || s.copies.diskTolerance(&seg) < 0 { // the sweep for its other drives gets to it
		return err
	}
	c, err := s.adopter.ExamineRecorded(ctx, &seg)
	if err != nil || !c.IsNeeded() {
		return err
	}
	if err := s.adopter.Adopt(ctx, c, false); err != nil {
		return err
	}
	return s.o.Meta.Uncondemn(ctx, id)
}
