package recovery

import (
	"context"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/drives"
)

// recordForkPoint records in restored metadata the last batch that its sources hold, so that a drive which
// returns with later batches is noticed and preserved. Batches that the restore skipped on purpose, or reported
// as damaged, lie before the fork point.
func recordForkPoint(ctx context.Context, r *rebuild, e kv.Engine, from []drive.Drive, res checkpoint.Restored) error {
	rec := rollback.Recovery{Head: checkpoint.Position{Epoch: res.Epoch, Seq: res.Seq, Stamp: res.Stamp}, Time: r.Clock.Now().UTC(), Chosen: r.chosen}
	for _, d := range from {
		// An unreadable source is like a missing one.
		if head, err := checkpoint.Head(ctx, d, r.Keys.StoreKey()); err == nil && head.Epoch >= res.Epoch && head.Stamp > rec.Head.Stamp {
			rec.Head = head
		}
	}
	m, err := meta.Open(ctx, e, meta.Options{})
	if err != nil {
		return err
	}
	return drives.RecordRecovery(ctx, m, rec)
}

// reportPreserved reports each drive that has another history as a problem of the rebuild.
func reportPreserved(r *rebuild, n *store.Store) error {
	for _, p := range n.Drives.Guard.PreservedProblems() {
		if err := r.problem(p.Line); err != nil {
			return err
		}
	}
	return nil
}
