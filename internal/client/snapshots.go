package client

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// CreateSnapshot takes a snapshot. It returns fsapi.Exist if the name is taken.
func (c *Client) CreateSnapshot(ctx context.Context, req api.SnapshotCreate) (api.Snapshot, error) {
	return Invoke(ctx, c, apiv1.CreateSnapshot, req)
}

// Snapshots lists the snapshots of a volume, oldest first.
func (c *Client) Snapshots(ctx context.Context, volume string) (api.Snapshots, error) {
	return Invoke(ctx, c, apiv1.ListSnapshots, api.VolumeReq{Volume: volume})
}

// RemoveSnapshot removes a snapshot. Its space is freed in the background.
func (c *Client) RemoveSnapshot(ctx context.Context, volume, name string) error {
	_, err := Invoke(ctx, c, apiv1.DeleteSnapshot, api.SnapshotReq{Volume: volume, Name: name})
	return err
}

// ErrCutShort is the error of a stream that ends before its last value.
var ErrCutShort = errors.New("the server's answer was cut short")

// CopyError is the reason why a restore or clone failed after it had reported progress.
type CopyError struct {
	Reason string
	Kind   fsapi.Kind // fsapi.Other from a server before 0.17.0
}

// Error implements error.
func (e CopyError) Error() string { return e.Reason }

// RestoreSnapshot restores a volume or a path. progress, unless nil, gets every event but a failure. The last of them
// is returned, also with an error: it may name the snapshot that undoes the restore.
func (c *Client) RestoreSnapshot(ctx context.Context, req api.SnapshotRestore, progress func(api.CopyEvent) error) (api.CopyEvent, error) {
	return followCopy(ctx, c, apiv1.RestoreSnapshot, req, progress)
}

// RestoreFolder restores an earlier version of a directory, with the caller's own rights. progress and the result are as
// for RestoreSnapshot.
func (c *Client) RestoreFolder(ctx context.Context, req api.FileVersionReq, progress func(api.CopyEvent) error) (api.CopyEvent, error) {
	return followCopy(ctx, c, apiv1.RestoreFolder, req, progress)
}

// Clone makes a copy that shares its content with the original. The paths may hold any bytes. progress and the result
// are as for RestoreSnapshot.
func (c *Client) Clone(ctx context.Context, req api.Clone, progress func(api.CopyEvent) error) (api.CopyEvent, error) {
	moveToRaw(&req.From, &req.RawFrom)
	moveToRaw(&req.To, &req.RawTo)
	return followCopy(ctx, c, apiv1.Clone, req, progress)
}

func followCopy[Req any](ctx context.Context, c *Client, route apiv1.Stream[Req, api.CopyEvent], req Req,
	progress func(api.CopyEvent) error,
) (last api.CopyEvent, err error) {
	err = Stream(ctx, c, route, req, func(e api.CopyEvent) error {
		if e.Error != "" {
			return CopyError{e.Error, fsapi.Kind(e.Code)}
		}
		if last = e; progress == nil {
			return nil
		}
		return progress(e)
	})
	if err == nil && !last.End {
		err = ErrCutShort
	}
	return last, err
}
