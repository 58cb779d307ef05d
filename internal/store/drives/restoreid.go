package drives

import (
	"context"

	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/osfs"
)

// RestoreID identifies the restore of metadata that is Unserved, and returns "" for any other metadata. The first call
// after a restore stores fresh as its id.
func RestoreID(ctx context.Context, m *meta.Store, fresh string) (string, error) {
	var rec struct {
		ID string `json:"id"`
	}
	restored, err := m.SettingJSON(ctx, anyClaimSetting, "the record of a restore", &rec)
	if err != nil || !restored || rec.ID != "" {
		return rec.ID, err
	}
	rec.ID = fresh
	return rec.ID, m.PutSettingJSON(ctx, anyClaimSetting, &rec)
}

// HasLocalDrive reports whether one of the recorded drives is a directory that this machine can read.
func HasLocalDrive(ctx context.Context, fsys osfs.FS, m *meta.Store) (bool, error) {
	recs, err := m.Drives(ctx)
	for i := range recs {
		if recs[i].Kind != KindDir {
			continue
		}
		if found, err := dir.ReadIdentity(fsys, recs[i].Where); err == nil && found.ID == recs[i].ID {
			return true, nil
		}
	}
	return false, err
}
