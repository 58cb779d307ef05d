package recovery

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
)

// RollForward restores the embedded metadata of a starting server from the newest copies on drives, with their
// keyring if that is newer. n has the data directory locked and the keyring open; its engine may be open or
// not. Copies that end at or before after are refused. path says where a restored drive is now.
//
// It returns drives.ErrReopen when the restored metadata is ready. The caller then closes the store, calls
// CommitRestored and opens it again. As after any rollback, the store is held read-only if the drives show
// later changes. With any other error the metadata stays as it is.
func RollForward(ctx context.Context, n *datadir.Node, from []drive.Drive, after clock.Stamp, path func(meta.DriveRecord) string) error {
	r := unattendedRebuild(n)
	_, err := r.stage(ctx, dirTarget{r}, procedure{
		automatic: true,
		probed:    true,
		load:      func(ctx context.Context, s *staged) error { return r.loadLog(ctx, s, from, checkpoint.Restore) },
		adjust: func(ctx context.Context, s *staged) error {
			if s.end.Stamp <= after {
				return fsapi.Errorf(fsapi.Corrupt, "the newer copies are damaged: %v", slices.Concat(s.end.Problems, r.skipped))
			}
			return markRestored(ctx, s.meta, s.end.Stamp, path)
		},
		consent: consent{gap: true}, // the drives then show later changes, so the store is held read-only
		install: func(ctx context.Context) error { return drives.MergeKeyring(ctx, n, from, datadir.RestoredMetadata) },
	})
	if err != nil {
		return err
	}
	return drives.ErrReopen
}

// CommitRestored replaces the metadata by the result of RollForward, and keeps the previous one as
// meta.before-TIME. n must be closed.
func CommitRestored(ctx context.Context, n *datadir.Node) error {
	lock, err := n.Dir.Take(n.FS)
	if err != nil {
		return err
	}
	kept, err := dirTarget{&rebuild{Node: n.Bare()}}.commit(ctx)
	if err == nil {
		n.Log.Warn("the metadata was restored from the drives", "previous", kept)
	}
	return errors.Join(err, lock.Close())
}

// markRestored records in metadata that it was rolled forward to a stamp.
func markRestored(ctx context.Context, m *meta.Store, asOf clock.Stamp, path func(meta.DriveRecord) string) error {
	recs, err := m.Drives(ctx)
	if err != nil {
		return err
	}
	ledger, err := rollback.OpenLedger(ctx, m)
	if err != nil {
		return err
	}
	for _, rec := range recs {
		if at := path(rec); at != rec.Where {
			rec.Where = at
			if err := m.PutDrive(ctx, rec); err != nil {
				return err
			}
			// The note is for the next start: a drive that is still unreachable may have even newer metadata.
			if err := ledger.Move(ctx, rec.ID); err != nil {
				return err
			}
		}
	}
	return ledger.ChangeRun(ctx, func(r *rollback.Run) { r.Restored, r.AsOf, r.Conflict, r.Accepted = true, asOf, 0, false })
}
