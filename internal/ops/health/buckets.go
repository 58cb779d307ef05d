package health

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/store/billing"
	"github.com/strakefs/strake/internal/store/drives"
)

// addBuckets adds this month's use of each bucket by this metadata group. out must have its drives and overhead.
func (n *Status) addBuckets(ctx context.Context, out *api.Status) {
	type place struct {
		bucket, drive string
		stored        int64
		scrubbed      bool
	}
	c, bucketOf := &n.Node.Config, n.Node.Meter.BucketOf
	var places []place
	for _, d := range out.Drives {
		if d.Kind == drives.KindBucket {
			if t := n.Checker.Drives.Table; d.Quota > 0 { // sumBuckets adds the bytes of the other groups
				d.UsedBytes -= t.Sharing.BytesOfOthers(t.ByName(d.Name))
			}
			// UsedBytes includes the metadata backups, but may not be known.
			places = append(places, place{bucketOf(d.Location), d.Name, max(d.UsedBytes, d.Bytes), true})
		}
	}
	copies := n.Checker.Backups.Status()
	for _, where := range c.Backup.To {
		if drives.IsURL(where) { // it has two copies, even if it has not been listed since the start
			places = append(places, place{bucketOf(where), "", 2 * (copies.CheckpointBytes + copies.BytesSinceCheckpoint), true})
		}
	}
	for _, o := range out.Overhead {
		if drives.IsURL(o.Drive) && o.Kind != api.OverheadCopy { // the history in a backup place
			places = append(places, place{bucket: bucketOf(o.Drive), stored: o.Bytes})
		}
	}
	if c.Engine.Bucket() {
		places = append(places, place{bucket: bucketOf(c.Engine.URL), stored: out.Metadata.DiskBytes})
	}
	var inUse []string
	for _, p := range places {
		inUse = append(inUse, p.bucket)
	}
	out.Buckets, _ = n.Ledger.Month(ctx, inUse...) // status must work on damaged metadata
	for _, p := range places {
		b := &out.Buckets[slices.IndexFunc(out.Buckets, func(b api.BucketUse) bool { return b.Bucket == p.bucket })]
		if b.Stored += p.stored; p.drive != "" {
			b.Drives = append(b.Drives, p.drive)
		}
		if p.scrubbed && c.Scrub.Deep > 0 && c.Scrub.Sample > 0 {
			t := n.Checker.Drives.Table
			b.ScrubBudget += max(int64(c.Scrub.Download), drives.ScrubBudget(t).For(t.ByName(p.drive), p.stored).Download)
		}
	}
}

// sumBuckets adds the use of a further metadata group to a list.
func sumBuckets(list, more []api.BucketUse) []api.BucketUse {
	for _, b := range more {
		i := slices.IndexFunc(list, func(o api.BucketUse) bool { return o.Bucket == b.Bucket })
		if i < 0 {
			list = append(list, b)
			continue
		}
		list[i].Add(b.BucketCounts)
		list[i].Stored += b.Stored
		list[i].ScrubBudget = max(list[i].ScrubBudget, b.ScrubBudget) // the groups share it
	}
	return list
}

// priceBuckets estimates the costs, once all groups are added.
func (n *Status) priceBuckets(out *api.Status) {
	note := billing.UnusedPrices(out.Buckets, n.Node.Config.Prices)
	for i := range out.Buckets {
		out.Buckets[i].Cost, out.Buckets[i].PriceNote = billing.Estimate(&out.Buckets[i], n.Node.Config.Prices), note
	}
}

// scrubbedBuckets describes how far a scrub has verified each bucket that it did not read completely (D16).
func scrubbedBuckets(s *upkeep.ScrubResult) (list []api.ScrubbedBucket) {
	for _, b := range s.Buckets {
		var did []string
		if b.Bytes > 0 {
			did = append(did, fmt.Sprintf("read %s of %s", units.FormatSize(b.Read), units.FormatSize(b.Bytes)))
		}
		if b.Compared > 0 {
			did = append(did, "compared the provider's checksums of "+units.FormatSize(b.Compared))
		}
		if b.Unreachable {
			did = append(did, "could not check all of it, as it was unreachable")
		} else if rest := b.Bytes - b.Read - b.Compared; rest > 0 {
			did = append(did, "checked only the names and sizes of "+units.FormatSize(rest))
		}
		if b.MetadataSkipped {
			did = append(did, "did not read its copy of the metadata, to keep to the download budget")
		}
		list = append(list, api.ScrubbedBucket{
			Drive: b.Name, Bytes: b.Bytes, Read: b.Read, Compared: b.Compared, Unreachable: b.Unreachable, MetadataSkipped: b.MetadataSkipped,
			Text: "bucket " + b.Name + ": " + strings.Join(did, "; "),
		})
	}
	return list
}
