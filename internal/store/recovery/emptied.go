package recovery

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// dropDeadOnMissing deletes the records of unreferenced segments (D4) that exist only on missing drives. GC
// cannot read their directories, and would keep them forever. No blob is deleted: if a drive returns, the orphan
// sweep reads them first.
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
