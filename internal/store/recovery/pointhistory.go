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

// contentHistory says for which states of the metadata the drives have the data.
type contentHistory struct {
	since  time.Time                              // see meta.Store.ContentSince
	points map[fsapi.DriveID][]meta.CompletePoint // of each drive's tier
}

// readContentHistory reads the newest metadata. The result is empty if that fails: the history is most needed then.
func (r *rebuild) readContentHistory(ctx context.Context) (h contentHistory) {
	e, err := mem.Open(mem.Options{})
	if err != nil {
		return h
	}
	defer func() { _ = e.Close() }() // it is only in memory
	m, err := meta.Open(ctx, e, meta.Options{})
	if err != nil {
		return h
	}
	_, err = checkpoint.RestoreInOnePass(ctx, r.finder.drives(), r.Keys.StoreKey(), func(b kv.Batch) error {
		b.Ops = slices.DeleteFunc(slices.Clone(b.Ops), func(op kv.Op) bool {
			return !meta.IsDriveKey(op.Key) && !meta.IsSettingKey(op.Key, meta.CompletePointSettings)
		})
		return replayInto(ctx, e)(b)
	})
	if err != nil {
		return h
	}
	h.points = map[fsapi.DriveID][]meta.CompletePoint{}
	h.since, _ = m.ContentSince(ctx)
	recs, _ := m.Drives(ctx)
	for _, rec := range recs {
		h.points[rec.ID], _ = m.CompletePoints(ctx, rec.Tier)
	}
	return h
}

// describe sets the times of out, which is the span s of a drive.
func (h *contentHistory) describe(out *MetaSpan, s checkpoint.Span, on fsapi.DriveID) {
	if h.since.After(out.From) {
		out.ContentFrom = h.since
	}
	for _, p := range h.points[on] {
		if p.Epoch == s.Epoch && s.FromSeq <= p.Seq && p.Seq <= s.Seq && !p.Partial {
			out.CompleteAt = p.Time.UTC()
		}
	}
}
