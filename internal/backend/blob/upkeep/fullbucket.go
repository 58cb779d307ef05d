package upkeep

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// NeededAfterCrash is meta.NeededAfterCrash for the state that is durable now.
type NeededAfterCrash func(context.Context, []meta.DroppedSegment) (map[fsapi.SegmentID]bool, error)

// deleteQueued deletes the parts of the segments whose drop had to wait for room in the bucket of the metadata, once that is
// durable. With o.AheadOfJournal it makes the room. Drives outside that bucket keep their parts meanwhile, since their copies of
// the metadata take only durable batches. REQUIRES gc.mu.
func (gc *collector) deleteQueued(ctx context.Context, o GCOptions, r *CollectReport) error {
	if len(gc.queued) == 0 {
		return nil
	}
	deleteExcept := func(needed map[fsapi.SegmentID]bool) {
		var left []meta.DroppedSegment
		for _, s := range gc.queued {
			if needed[s.ID] || ctx.Err() != nil || gc.deleteParts(ctx, blob.DeadUnsynced, &s.Segment, r) != nil {
				left = append(left, s)
			}
		}
		gc.queued = left
	}
	err := gc.o.Meta.Sync(ctx)
	if meta.IsQueued(err) && o.AheadOfJournal != nil {
		needed, unknown := o.AheadOfJournal(ctx, gc.queued)
		if unknown != nil {
			return unknown
		}
		deleteExcept(needed)
		err = gc.o.Meta.Sync(ctx)
	}
	if err == nil {
		deleteExcept(nil)
	}
	return err
}

// jobRecords lets jobs start while the bucket is full. Each failed start would leave another record in the queue.
type jobRecords struct{ Meta }

// PutSetting implements job.Store.
func (r jobRecords) PutSetting(ctx context.Context, name string, value []byte) error {
	return meta.IgnoreQueued(r.Meta.PutSetting(ctx, name, value))
}
