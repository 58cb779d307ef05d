package admin

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/bucket"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// aheadOfJournal returns the upkeep.GCOptions.AheadOfJournal of 'gc --now', or nil if the metadata is in no bucket. If that
// is full, it first deletes superseded metadata.
func (h *Metadata) aheadOfJournal(ctx context.Context, req api.GC) (upkeep.NeededAfterCrash, error) {
	e, ok := h.engine.(*bucket.Engine)
	if !ok || !req.SkipDelay {
		return nil, nil
	}
	err := e.Sync(ctx)
	if meta.IsQueued(err) {
		if name, ok := e.Rival(); ok && !req.TakeOver {
			return nil, fsapi.Errorf(fsapi.NoSpace, "the bucket is too full to shut out the server that had it last, on host %s: "+
				"make sure that no other server of this store runs, and then run 'strake gc --now --take-over'", name)
		}
		e.DismissRival()
		err = e.DeleteGarbage(ctx)
	}
	return func(ctx context.Context, dropped []meta.DroppedSegment) (needed map[fsapi.SegmentID]bool, err error) {
		err = e.ViewDurable(ctx, func(durable kv.Reader) (err error) {
			needed, err = meta.NeededAfterCrash(ctx, h.meta, durable, dropped)
			return err
		})
		return needed, err
	}, err
}
