package drives

import (
	"cmp"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Forecast predicts the free space for data with a given set of copies after bytes have been freed on some
// drives. It uses the last reported capacities and queries no drive.
type Forecast struct {
	t       *Table
	copies  []policy.Copy
	held    map[fsapi.DriveID]redundancy.DriveUsage
	pending [3]int64 // as in redundancy.Summary.PendingBytes
}

// NewForecast returns the Forecast for data with these copies.
func NewForecast(ctx context.Context, t *Table, copies []policy.Copy) (Forecast, error) {
	sum, err := t.tally.Summary(ctx)
	return Forecast{t, copies, sum.Drives, sum.PendingBytes}, err
}

// With returns the free space after freed[id] bytes have been deleted from each drive. If evicted is set, all
// evictable data counts as deleted too. It always does on a tier where the new data is itself evictable,
// because one evictable copy may displace another.
func (f Forecast) With(ctx context.Context, freed map[fsapi.DriveID]int64, evicted bool) local.FreeSpace {
	return availableWith(ctx, f.t, f.copies, f.pending, func(id fsapi.DriveID) int64 {
		rec, c, more := f.t.recs[id], f.t.capacities[id].cap, freed[id]
		if evicted || !slices.ContainsFunc(f.copies, func(c policy.Copy) bool { return c.Tier == rec.Tier && !c.Evictable }) {
			more += f.held[id].Evictable.Bytes
		}
		if isCapped(&rec, c) {
			return 0
		}
		return max(more-excessBytes(&rec, c), 0)
	})
}

// excessBytes returns how far a drive is beyond its quota or into its reserve.
func excessBytes(rec *meta.DriveRecord, c drive.Capacity) int64 {
	switch {
	case c.Avail > 0:
	case rec.Quota > 0:
		return max(c.Used-rec.Quota, 0)
	case rec.Kind == KindDir:
		return max(cmp.Or(rec.Reserve, dir.DefaultReserve)-(c.Total-c.Used), 0)
	}
	return 0
}

// isCapped reports whether a bucket is full because of its provider's limit and not its quota. It is then
// unknown how much would have to be deleted, or whether deleting helps at all.
func isCapped(rec *meta.DriveRecord, c drive.Capacity) bool {
	return rec.Kind == KindBucket && c.Avail == 0 && (rec.Quota == 0 || c.Used < rec.Quota)
}

// Size returns the total capacity for data, used or free, in bytes. The smallest tier with a permanent copy
// decides.
func (f Forecast) Size(ctx context.Context) int64 {
	all := map[fsapi.DriveID]int64{}
	for id, u := range f.held {
		all[id] = u.Parts.Bytes
	}
	return f.With(ctx, all, false).AllCopies
}

// Short returns the drives that are too full for the permanent copies of bytes of new data, each with an upper
// bound of the bytes to free there. unreachable names a drive on one of the copies' tiers that is unreadable or
// not yet reconciled (D17), or is "".
func (f Forecast) Short(ctx context.Context, bytes int64) (short map[fsapi.DriveID]int64, unreachable string) {
	short, places := map[fsapi.DriveID]int64{}, f.t.Places()
	for _, c := range f.copies {
		lacks := !c.Evictable && Forecast{f.t, []policy.Copy{c}, f.held, f.pending}.With(ctx, nil, false).AllCopies < bytes
		enough := (bytes + 2*f.t.o.Space.JournalBytes(ctx)) * int64(c.Width()) // the drives may share a disk
		for id, p := range places {
			rec, _ := f.t.Record(id)
			switch last, known := f.t.LastCapacity(id); {
			case rec.Tier != c.Tier || f.t.Wanted(rec).Leaving() || f.t.Successor(id) != 0:
			case !p.Available:
				unreachable = max(unreachable, rec.Name)
			case lacks && known && f.t.Wanted(rec).Writable() && last.Avail < enough && !isCapped(&rec, last):
				short[id] = enough - last.Avail + excessBytes(&rec, last)
			}
		}
	}
	return short, unreachable
}

// Usage returns the used bytes that some drives reported last, and the bytes of the segments that are recorded on them.
func (f Forecast) Usage(ids []fsapi.DriveID) (reported, recorded int64) {
	for _, id := range ids {
		c, _ := f.t.LastCapacity(id)
		reported, recorded = reported+c.Used, recorded+f.held[id].Parts.Bytes
	}
	return reported, recorded
}

// Caches returns the drives that hold evictable data for these copies and have less than bytes free, each with
// its shortfall in bytes.
func (f Forecast) Caches(bytes int64) map[fsapi.DriveID]int64 {
	short := map[fsapi.DriveID]int64{}
	for id, u := range f.held {
		rec, _ := f.t.Record(id)
		last, _ := f.t.LastCapacity(id)
		if u.Evictable.Bytes > 0 && last.Avail < bytes && slices.ContainsFunc(f.copies, func(c policy.Copy) bool { return c.Evictable && c.Tier == rec.Tier }) {
			short[id] = bytes - last.Avail + excessBytes(&rec, last)
		}
	}
	return short
}

// Held returns the usage of each drive, and the bytes of all segments, each counted once.
func Held(ctx context.Context, t *Table) (byDrive map[fsapi.DriveID]redundancy.DriveUsage, bytes int64, err error) {
	sum, err := t.tally.Summary(ctx)
	for _, s := range sum.Classes {
		bytes += s.Bytes
	}
	return sum.Drives, bytes, err
}
