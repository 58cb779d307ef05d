package csi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// server wraps the REST client with idempotent operations. Paths are relative to the root of a Strake volume.
type server struct{ c *client.Client }

func ignoreNotExist(err error) error {
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	return err
}

func ignoreExist(err error) error {
	if errors.Is(err, fsapi.Exist) {
		return nil
	}
	return err
}

// readJSON decodes a JSON file. It returns fsapi.Corrupt if the file is malformed.
func (s server) readJSON(ctx context.Context, volume, path string, to any) error {
	var b bytes.Buffer
	if err := s.c.Download(ctx, client.FilePath(apiv1.ReadFile.Root(), path), apiv1.VolumeQuery{Volume: volume}, &b); err != nil {
		return err
	}
	if err := json.Unmarshal(b.Bytes(), to); err != nil {
		return fsapi.Errorf(fsapi.Corrupt, "%s of volume %s is not a valid record of the CSI driver: %w", path, volume, err)
	}
	return nil
}

// listNames returns one page of a directory's names, and the cookie to pass as after for the next page. A
// missing directory counts as empty.
func (s server) listNames(ctx context.Context, volume, dir, after string, limit int) (names []string, next string, err error) {
	l, err := s.c.ListPage(ctx, volume, dir, client.Page{After: after, Limit: limit})
	for i := range l.Entries {
		names = append(names, l.Entries[i].Name)
	}
	return names, l.Next, ignoreNotExist(err)
}

// purge removes a tree permanently, bypassing the trash. within lists the descendants whose own policy may
// enable the trash. It succeeds if the tree does not exist.
func (s server) purge(ctx context.Context, volume, path string, within ...string) error {
	for _, at := range append(within, path) {
		if err := ignoreNotExist(s.c.SetPolicy(ctx, volume, at, "trash=off")); err != nil {
			return err
		}
	}
	return ignoreNotExist(s.c.Remove(ctx, volume, path, true))
}

// setQuota sets the byte quota of a directory and keeps its inode quota. Size 0 means no limit.
func (s server) setQuota(ctx context.Context, volume, path string, size int64) error {
	q, err := s.c.Quota(ctx, volume, path)
	if err != nil || q.Bytes == size {
		return err
	}
	_, err = client.Invoke(ctx, s.c, apiv1.SetQuota, api.QuotaSet{Volume: volume, Path: path, Bytes: size, Inodes: q.Inodes})
	return err
}

// ensureTempSnapshot snapshots a Strake volume, or returns the snapshot that an earlier attempt took.
func (s server) ensureTempSnapshot(ctx context.Context, volume, name string) (api.Snapshot, error) {
	snap, err := s.c.CreateSnapshot(ctx, api.SnapshotCreate{Volume: volume, Name: name})
	if errors.Is(err, fsapi.Exist) {
		return client.Invoke(ctx, s.c, apiv1.ShowSnapshot, api.SnapshotReq{Volume: volume, Name: name})
	}
	return snap, err
}

func (s server) deleteTempSnapshot(ctx context.Context, volume, snapshot string) error {
	return ignoreNotExist(s.c.RemoveSnapshot(ctx, volume, snapshot))
}

// cloneFromSnapshot clones the path from in a temporary snapshot to the path to, and then deletes the snapshot.
// A clone gets its name only when it is complete, so an existing destination means that only the deletion is
// left.
func (s server) cloneFromSnapshot(ctx context.Context, volume, snapshot, from, to string) error {
	_, err := s.c.Meta(ctx, volume, to)
	if errors.Is(err, fsapi.NotExist) {
		req := api.Clone{Volume: volume, From: "/.strake/snapshots/" + snapshot + from, To: to}
		_, err = s.c.Clone(ctx, req, nil)
		if reason, ok := errors.AsType[client.CopyError](err); ok {
			err = fsapi.Errorf(fsapi.Other, "copy %s of volume %s: %s", from, volume, reason.Reason)
		} else if errors.Is(err, client.ErrCutShort) {
			err = fsapi.Errorf(fsapi.IO, "the server became unreachable while it copied %s of volume %s", from, volume)
		}
	}
	if err != nil {
		return err
	}
	return s.deleteTempSnapshot(ctx, volume, snapshot)
}
