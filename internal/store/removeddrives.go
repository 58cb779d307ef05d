package store

import (
	"context"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// RepairRemovedDrives has upkeep replace the copies that segment records list on removed drives. Releases before 0.14.0 could
// record a copy while its drive was being removed. No such record is added now (meta.ErrDriveLeft), so one call after
// the store opens is enough. It waits for the tally, and scans the segments only if that has counted such a copy.
func (n *Store) RepairRemovedDrives(ctx context.Context) error {
	if err := n.Tally.Wait(ctx); err != nil {
		return err
	}
	sum, err := n.Tally.Summary(ctx)
	if err != nil {
		return err
	}
	recs, err := n.Meta.Drives(ctx) // not n.Drives, which lacks a drive while it is reopened
	if err != nil {
		return err
	}
	removed := slices.DeleteFunc(slices.Sorted(maps.Keys(sum.Drives)), func(id fsapi.DriveID) bool {
		return sum.Drives[id].Parts.Segments == 0 || slices.ContainsFunc(recs, func(r meta.DriveRecord) bool { return r.ID == id })
	})
	return n.Upkeep.UnrecordRemovedDrives(ctx, removed)
}
