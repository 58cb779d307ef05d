package recovery

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
)

// adopt brings restored metadata up to date with the drives: it records their new locations, and the segments
// written after the last restored batch. After a gap it also restores the later files.
func (r *rebuild) adopt(ctx context.Context, n *store.Store) error {
	if err := r.moveDrives(ctx, n); err != nil {
		return err
	}
	finished, err := r.reconcile(ctx, n)
	if err != nil {
		return err
	}
	if r.pending.JournalGap {
		if !finished {
			return fsapi.Errorf(fsapi.IO, "later segments could not be read, and are kept: check the drives, and repeat the command")
		}
		return r.restoreAfterJournalGap(ctx, n)
	}
	if !finished {
		err := r.problem("some segments that are newer than the restored metadata could not be read, and are kept: " +
			"check the drives, and the next start of the server tries again")
		if err != nil {
			return err
		}
	}
	if r.gap == nil {
		return nil
	}
	return r.restoreLate(ctx, n, r.gap.Later(n.Drives.Guard.Claimed(), n.Keys.StoreKey()))
}

// reconcile does at once what upkeep would do after meta.Store.RecordRewind, and reports its progress and problems.
// finished is false if an outage has left something to upkeep.
func (r *rebuild) reconcile(ctx context.Context, n *store.Store) (finished bool, err error) {
	var emitErr error
	report, err := n.Upkeep.Reconcile(ctx, upkeep.Observer{
		Progress: func(done, total int64) error {
			return r.emit(api.FsckEvent{Phase: "read segments' directories", Done: done, Total: total})
		},
		Problem: func(text string) { emitErr = errors.Join(emitErr, r.problem(text)) },
	})
	if err := errors.Join(err, emitErr); err != nil {
		return false, err
	}
	for _, unlisted := range report.Skipped {
		if err := r.skipDrive("that cannot be listed", unlisted.Err); err != nil {
			return false, err
		}
	}
	return !report.Unfinished && len(report.Skipped) == 0, n.Meta.Sync(ctx)
}
