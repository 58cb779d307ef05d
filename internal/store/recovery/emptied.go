package recovery

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// dropDeadOnMissing deletes the records of unreferenced segments (D4) that exist only on missing drives. GC
// cannot read their directories, and would keep them forever. No blob is deleted. Each missing drive must have
// an upkeep.UnadoptedSetting, so that adoptReturned examines its segments if it returns.
func dropDeadOnMissing(ctx context.Context, m *meta.Store, missing func(fsapi.DriveID) bool) error {
	dead := map[fsapi.SegmentID]bool{}
	err := m.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if s.LiveBytes == 0 && !slices.ContainsFunc(fsapi.SurvivingCopies(s.Copies, missing), func(c fsapi.Placement) bool { return c.Count() > 0 }) {
			dead[s.ID] = true
		}
		return true
	})
	if err != nil || len(dead) == 0 {
		return err
	}
	referrers, err := m.ReferencedSegments(ctx, dead)
	if errors.Is(err, fsapi.Corrupt) { // all stay, and the check that follows names the damage
		return nil
	}
	for id := range dead {
		if _, used := referrers[id]; err == nil && !used {
			if err = m.Condemn(ctx, id); err == nil {
				err = m.DropSegment(ctx, id, nil)
			}
		}
	}
	return err
}

// condemnEmptied condemns the segments that moves have left without live data, so that status does not count them as lost.
func condemnEmptied(ctx context.Context, m *meta.Store, moves []fsapi.ChunkMove) error {
	seen := map[fsapi.SegmentID]bool{}
	for i := range moves {
		id := moves[i].From.Segment
		if seen[id] {
			continue
		}
		seen[id] = true
		if err := m.Condemn(ctx, id); err != nil && !errors.Is(err, fsapi.Busy) && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	return nil
}
