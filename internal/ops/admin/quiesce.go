package admin

import (
	"cmp"
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/drives"
)

// Quiesce returns when the background work of every metadata group is at rest, so that a test can assert exact values:
//
//   - the drives were probed, and their states are current
//   - dirty data is written back and the journal packed
//   - the records of deleted files, snapshots and volumes are released
//   - every job that is due has ended, or is paused or postponed
//   - every pending copy is written, or has just failed
//   - tiering has nothing to do
//   - the metadata is durable and copied to every drive that takes it, and the counts of status are current
//
// It starts no GC or scrub before its time, and does not reach data that clients still buffer. A steady writer keeps it
// from returning. On a timeout, the error names the unfinished work.
func (h *AllGroups) Quiesce(ctx context.Context, req apiv1.QuiesceRequest) error {
	answers := route.Each(ctx, h.routes, func(_ uint32, c *client.Client) (api.Empty, error) {
		return client.Invoke(ctx, c, apiv1.Quiesce, req)
	})
	if err := route.Failures(answers); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(req.Timeout, 2*time.Minute))
	defer cancel()
	err := h.quiesceOwn(ctx)
	return fsapi.Wrap(fsapi.KindOf(err), err, "background work is not at rest")
}

// quiesceOwn repeats all steps until they leave the metadata unchanged.
func (h *AllGroups) quiesceOwn(ctx context.Context) error {
	m, manager := h.metadata, h.drives.manager
	guard := manager.Table.Guard
	steps := []func(context.Context) error{
		m.reclaim,
		upkeep.NewBarrier(m.upkeep).Pass,
		// These two write metadata after other changes. Any later batch would make the copies of the metadata lag again.
		func(ctx context.Context) error { h.billing.CatchUp(ctx); return nil },
		guard.CatchUp,
		m.copyMetadata,
		h.awaitCount,
	}
	if guard.ReadOnly() { // upkeep does not run
		steps = []func(context.Context) error{h.awaitCount}
	}
	for pass := 1; ; pass++ {
		if err := m.engine.Stats().Failure; err != nil {
			return err
		}
		seq := m.engine.LastSeq()
		err := drives.AwaitHealth(ctx, manager, pass == 1)
		for i := 0; i < len(steps) && err == nil; i++ {
			err = steps[i](ctx)
		}
		switch changed := m.engine.LastSeq() != seq; {
		case err != nil && ctx.Err() != nil && pass > maxQuiescePasses:
			return fsapi.Errorf(fsapi.TimedOut, "the metadata has changed in each of %d passes: %v", pass-1, err)
		case err != nil || !changed && pass > 1: // a failure in the first pass may have changed the state of a drive
			return err
		}
	}
}

// maxQuiescePasses is more than quiesceOwn needs unless something keeps writing.
const maxQuiescePasses = 10

func (h *Metadata) reclaim(ctx context.Context) error {
	for _, v := range h.volumes.All() {
		v.Local.ReclaimNow()
	}
	err := h.volumes.ReclaimDeleted(ctx)
	return fsapi.Wrap(fsapi.KindOf(err), err, "deleted volumes")
}

// copyMetadata makes the metadata durable and updates its copies. A drive that refuses them is no error: status names it.
func (h *Metadata) copyMetadata(ctx context.Context) error {
	err := h.engine.Sync(ctx)
	if err == nil {
		_ = h.backups.Flush(ctx)
		err = ctx.Err()
	}
	return fsapi.Wrap(fsapi.KindOf(err), err, "copies of the metadata")
}

func (h *AllGroups) awaitCount(ctx context.Context) error {
	for {
		if s, err := h.drives.tally.Summary(ctx); err != nil || s.Ready && !s.Stale {
			return err
		}
	}
}
