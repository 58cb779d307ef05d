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

// aheadOfJournal lets 'gc --now' free space in a bucket that is too full to take metadata commits. It returns the
// function for upkeep.GCOptions.AheadOfJournal, which finds the dropped segments that the durable metadata would
// still need after a crash. If commits are queued for lack of space, it first deletes superseded metadata. It
// returns nil without --now, or if the metadata is not in a bucket.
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
