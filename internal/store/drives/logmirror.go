package drives

import (
	"cmp"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Bounds of the mirror files on one drive.
const (
	minMirrorBytes  = 16 << 20
	maxMirrorBytes  = 256 << 20
	mirrorDiskShare = 32 // the drive is at least so many times as large
)

// MirrorDrives implements checkpoint.MirrorOptions.Drives: the healthy, writable directories that do not spin down. It takes one for
// each failure domain, and none in that of the data directory, which is on dataDisk. Local disks precede a NAS. It does no I/O.
func (t *Table) MirrorDrives(dataDisk string) (list []checkpoint.MirrorDrive) {
	entries, places := t.List(), t.Places()
	taken := map[string]bool{}
	for _, e := range entries {
		if e.Kind == KindDir && device.Overlap(e.Disk, dataDisk) {
			taken[places[e.ID].Domain] = true
		}
	}
	slices.SortStableFunc(entries, func(a, b Entry) int {
		return cmp.Or(cmp.Compare(fsapi.TierRank(a.Tier), fsapi.TierRank(b.Tier)), cmp.Compare(a.Share, b.Share))
	})
	for _, e := range entries {
		at := places[e.ID]
		if e.Kind != KindDir || e.Spindown || !at.Available || taken[at.Domain] || !t.Wanted(e.DriveRecord).Writable() {
			continue
		}
		d, err := t.Set.Drive(e.ID)
		if err != nil || drive.LogCreatorOf(d) == nil {
			continue
		}
		limit := int64(maxMirrorBytes)
		if c, known := t.LastCapacity(e.ID); known {
			limit = min(limit, max(c.Total/mirrorDiskShare, minMirrorBytes))
		}
		list, taken[at.Domain] = append(list, checkpoint.MirrorDrive{Drive: d, MaxBytes: limit}), true
	}
	return list
}

// lostDurable implements rollback.Survey.LostDurable.
func (g *Guard) lostDurable(ctx context.Context, d drive.Drive) bool {
	if drive.LogCreatorOf(d) == nil {
		return false
	}
	lost, _ := within(ctx, g.n.Clock, OpenTimeout, func() (bool, error) {
		return checkpoint.LostDurable(ctx, d, g.n.Keys.StoreKey(), g.o.OpenedAt), nil
	}, func(bool) {})
	return lost
}
