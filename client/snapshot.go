package client

import (
	"context"
	"fmt"
	"io/fs"
	"time"

	"github.com/strakefs/strake/internal/core/api"
)

// Snapshot describes a read-only image of a volume. [Volume.SnapshotFS] reads its files.
type Snapshot struct {
	Name    string
	Created time.Time
}

// CreateSnapshot takes a snapshot of the volume. It needs the rights of an administrator.
func (v *Volume) CreateSnapshot(ctx context.Context, name string) (Snapshot, error) {
	s, err := v.rest.CreateSnapshot(ctx, api.SnapshotCreate{Volume: v.name, Name: name})
	return Snapshot{s.Name, s.Created}, pathError("create snapshot", name, classify(ctx, err))
}

// Snapshots returns the snapshots of the volume, oldest first.
func (v *Volume) Snapshots(ctx context.Context) ([]Snapshot, error) {
	all, err := v.rest.Snapshots(ctx, v.name)
	if err != nil {
		return nil, opError("list snapshots", classify(ctx, err))
	}
	var list []Snapshot
	for _, s := range all.Snapshots {
		if !s.Deleting {
			list = append(list, Snapshot{s.Name, s.Created})
		}
	}
	return list, nil
}

// RemoveSnapshot removes a snapshot. It needs the rights of an administrator.
func (v *Volume) RemoveSnapshot(ctx context.Context, name string) error {
	return pathError("remove snapshot", name, classify(ctx, v.rest.RemoveSnapshot(ctx, v.name, name)))
}

// RestoreSnapshot makes a file or directory, or with "/" the whole volume, what it was in a snapshot. It needs the
// rights of an administrator, and a name in valid UTF-8. It is not atomic.
//
// The server first takes a snapshot of the present state, and undo is its name. If files under retention were left
// unchanged, RestoreSnapshot returns undo and an error that matches [fs.ErrPermission]. If the restore fails halfway,
// undo is "", and the text of the error names that snapshot.
func (v *Volume) RestoreSnapshot(ctx context.Context, snapshot, name string) (undo string, err error) {
	var done api.CopyEvent
	err = request(ctx, "restore", name, func(path string) (err error) {
		done, err = v.rest.RestoreSnapshot(ctx, api.SnapshotRestore{Volume: v.name, Name: snapshot, Path: path}, nil)
		return err
	})
	if left := append(done.Skipped, done.Denied...); err == nil && len(left) > 0 {
		text := fmt.Sprintf("protected files were left unchanged, such as %q", left[0])
		err = pathError("restore", name, &classified{text, []error{fs.ErrPermission}})
	}
	return done.UndoSnapshot, err
}
