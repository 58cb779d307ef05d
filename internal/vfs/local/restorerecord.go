package local

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A restore in place is recorded before its first change, so that the next start finishes one that a crash, a stop or a
// failover has interrupted. If it fails or is cancelled, its caller learns that, and nothing continues it.

const (
	// maxRestoreAge bounds the work that finishing a restore reverts, if an earlier release has ignored its record meanwhile.
	maxRestoreAge = 24 * time.Hour
	// maxRestoreRuns keeps a restore that crashes the server from doing so at each start.
	maxRestoreRuns = 4
)

// restoreRecord is the stored intent to restore a path in place. A volume has at most one.
type restoreRecord struct {
	Snapshot      fsapi.SnapshotID `json:"snapshot"`
	Name          string           `json:"name"` // of Snapshot
	Path          []byte           `json:"path"`
	RemoveMissing bool             `json:"remove_missing,omitempty"`
	Before        string           `json:"before"` // the snapshot that undoes it
	Began         time.Time        `json:"began"`
	Runs          int              `json:"runs"`
}

func restoreSetting(vol fsapi.VolumeID) string { return fmt.Sprintf("restore/%d", vol) }

// ForgetRestore keeps a volume's interrupted restore, if any, from being finished.
func ForgetRestore(ctx context.Context, m *meta.Store, vol fsapi.VolumeID) error {
	return m.DeleteSetting(ctx, restoreSetting(vol))
}

// loadRestore returns nil if there is no record.
func (v *volume) loadRestore(ctx context.Context) (*restoreRecord, error) {
	rec := new(restoreRecord)
	if found, err := v.o.Meta.SettingJSON(ctx, restoreSetting(v.vol), "the record of an interrupted restore", rec); !found {
		return nil, err
	}
	return rec, nil
}

// endRestore deletes the record of a restore that has ended with err, unless a stop of the server has caused that.
func (v *volume) endRestore(ctx context.Context, err error) error {
	if err != nil && (v.closed.Load() || errors.Is(context.Cause(ctx), vfs.ErrStopping)) {
		return fsapi.Errorf(fsapi.KindOf(err), "%w; the server finishes the restore when it starts again", err)
	}
	if failed := ForgetRestore(context.WithoutCancel(ctx), v.o.Meta, v.vol); failed != nil {
		return errors.Join(err, fsapi.Wrap(fsapi.KindOf(failed), failed, "the server may repeat the restore when it starts again"))
	}
	return err
}

// FinishRestore completes a restore in place that an earlier process has begun, and reports whether there was one. It takes
// another safety snapshot, because files may have been written since. lock is called with the path first, and may refuse.
// Cancelling ctx leaves the restore to the next start.
func FinishRestore(ctx context.Context, fs *FS, c *fsapi.Cred, lock func(path string) (unlock func(), err error)) (found bool, err error) {
	if fs.readOnly() {
		return false, nil
	}
	if rec, err := fs.loadRestore(ctx); rec == nil {
		return false, err
	}
	resume, err := fs.leases.suspend(ctx)
	if err != nil {
		return false, err
	}
	defer resume()
	fs.copyMu.Lock()
	defer fs.copyMu.Unlock()
	rec, err := fs.loadRestore(ctx)
	if rec == nil { // another restore has ended meanwhile
		return false, err
	}
	done, err := fs.repeatRestore(ctx, c, rec, lock)
	if err != nil && ctx.Err() != nil {
		return true, err
	}
	if err = fs.endRestore(ctx, err); err != nil {
		return true, fsapi.Errorf(fsapi.KindOf(err), "%s is partly restored from snapshot %s: %w. Restore it again, or undo that with snapshot %s",
			cleanPath(string(rec.Path)), rec.Name, err, rec.Before)
	}
	fs.o.Log.Info("finished an interrupted restore", "path", cleanPath(string(rec.Path)), "snapshot", rec.Name, "undo", rec.Before, "interrupted", done.SafetySnapshot)
	return true, nil
}

// repeatRestore runs a recorded restore again. REQUIRES copyMu.
func (fs *FS) repeatRestore(ctx context.Context, c *fsapi.Cred, rec *restoreRecord, lock func(path string) (unlock func(), err error)) (done RestoreResult, err error) {
	if rec.Runs >= maxRestoreRuns || fs.o.Meta.Ages().Since(rec.Began) > maxRestoreAge {
		return done, fsapi.Errorf(fsapi.Interrupted, "it began over a day ago, or was interrupted too often")
	}
	r := RestoreRequest{Snapshot: rec.Name, Path: string(rec.Path), RemoveMissing: rec.RemoveMissing}
	id, src, err := fs.findRestoreSource(ctx, &r)
	if err != nil {
		return done, err
	}
	if id != rec.Snapshot {
		return done, fsapi.Errorf(fsapi.NotExist, "that snapshot has been deleted")
	}
	unlock, err := lock(r.Path)
	if err != nil {
		return done, err
	}
	defer unlock()
	return fs.runRestore(ctx, c, rec, src, nil)
}
