package recovery

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// recordedPoints returns the complete points that the newest metadata has for the tier of each drive. It returns none if that
// cannot be read: the history is most needed then.
func (r *rebuild) recordedPoints(ctx context.Context) map[fsapi.DriveID][]meta.CompletePoint {
	e, err := mem.Open(mem.Options{})
	if err != nil {
		return nil
	}
	defer func() { _ = e.Close() }() // it is only in memory
	m, err := meta.Open(ctx, e, meta.Options{})
	if err != nil {
		return nil
	}
	_, err = checkpoint.RestoreInOnePass(ctx, r.finder.drives(), r.Keys.StoreKey(), func(b kv.Batch) error {
		b.Ops = slices.DeleteFunc(slices.Clone(b.Ops), func(op kv.Op) bool {
			return !meta.IsDriveKey(op.Key) && !meta.IsSettingKey(op.Key, meta.CompletePointSettings)
		})
		return replayInto(ctx, e)(b)
	})
	if err != nil {
		return nil
	}
	points := map[fsapi.DriveID][]meta.CompletePoint{}
	recs, _ := m.Drives(ctx)
	for _, rec := range recs {
		points[rec.ID], _ = m.CompletePoints(ctx, rec.Tier)
	}
	return points
}

// completeWithin returns the time of the newest of some points that a span can restore, or nil.
func completeWithin(s checkpoint.Span, points []meta.CompletePoint) *time.Time {
	for _, p := range slices.Backward(points) {
		if p.Epoch == s.Epoch && s.FromSeq <= p.Seq && p.Seq <= s.Seq && !p.Partial && !p.Time.IsZero() {
			at := p.Time.UTC()
			return &at
		}
	}
	return nil
}
