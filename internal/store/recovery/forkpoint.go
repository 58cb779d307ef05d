package recovery

import (
	"context"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/store/drives"
)

// recordForkPoint records in restored metadata the last batch that its sources hold, so that a drive which
// returns with later batches is noticed and preserved. Batches that the restore skipped on purpose, or reported
// as damaged, lie before the fork point.
func (r *rebuild) recordForkPoint(ctx context.Context, s *staged) error {
	res := &s.end
	rec := rollback.Recovery{Head: checkpoint.Position{Epoch: res.Epoch, Seq: res.Seq, Stamp: res.Stamp}, Time: r.Clock.Now().UTC(), Chosen: r.chosen}
	for _, d := range s.from {
		// An unreadable source is like a missing one.
		if head, err := checkpoint.Head(ctx, d, r.Keys.StoreKey()); err == nil && head.Epoch >= res.Epoch && head.Stamp > rec.Head.Stamp {
			rec.Head = head
		}
	}
	rec.Head.Stamp = max(rec.Head.Stamp, r.voterEnd) // the drives of other nodes may have as much of its log
	return drives.RecordRecovery(ctx, s.meta, rec)
}
