package csi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"net/http"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// server is what the driver asks of a Strake server. Paths are those of a Strake volume.
type server struct{ c *client.Client }

// absent takes away the error that something is not there.
func absent(err error) error {
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	return err
}

// present takes away the error that something is there already.
func present(err error) error {
	if errors.Is(err, fsapi.Exist) {
		return nil
	}
	return err
}

// read decodes a file that holds JSON.
func (s server) read(ctx context.Context, volume, path string, to any) error {
	var b bytes.Buffer
	if err := s.c.Download(ctx, client.FilePath("/v1/files", path), api.VolumeReq{Volume: volume}, &b); err != nil {
		return err
	}
	if err := json.Unmarshal(b.Bytes(), to); err != nil {
		return fsapi.Errorf(fsapi.Corrupt, "%s of volume %s is not as the driver wrote it: %w", path, volume, err)
	}
	return nil
}

// names is a page of a directory, from what the page before gave as next. A directory that
// is missing is empty.
func (s server) names(ctx context.Context, volume, dir, after string, limit int) (names []string, next string, err error) {
	l, err := s.c.ListPage(ctx, volume, dir, client.Page{After: after, Limit: limit})
	for i := range l.Entries {
		names = append(names, l.Entries[i].Name)
	}
	return names, l.Next, absent(err)
}

// destroy removes a path for good, with what is in it: what of that may have a policy of its own
// is named, too.
func (s server) destroy(ctx context.Context, volume, path string, within ...string) error {
	for _, at := range append(within, path) {
		if err := absent(s.c.SetPolicy(ctx, volume, at, "trash=off")); err != nil {
			return err
		}
	}
	return absent(s.c.Remove(ctx, volume, path, true))
}

// setQuota bounds the bytes of a directory; 0: it does not.
func (s server) setQuota(ctx context.Context, volume, path string, size int64) error {
	q, err := s.c.Quota(ctx, volume, path)
	if err != nil || q.Bytes == size {
		return err
	}
	_, err = client.Call[api.Quota](ctx, s.c, http.MethodPost, "/v1/admin/quota", api.QuotaSet{Volume: volume, Path: path, Bytes: size, Inodes: q.Inodes})
	return err
}

// take takes a snapshot of a Strake volume, or finds the one that was taken before.
func (s server) take(ctx context.Context, volume, name string) (api.Snapshot, error) {
	snap, err := s.c.CreateSnapshot(ctx, api.SnapshotCreate{Volume: volume, Name: name})
	if errors.Is(err, fsapi.Exist) {
		return client.Call[api.Snapshot](ctx, s.c, http.MethodGet, "/v1/admin/snapshots/show", api.SnapshotReq{Volume: volume, Name: name})
	}
	return snap, err
}

func (s server) giveUp(ctx context.Context, volume, snapshot string) error {
	return absent(s.c.RemoveSnapshot(ctx, volume, snapshot))
}

// copy makes `to` what `from` was in a snapshot, and gives that up. It goes on where it was
// broken off.
func (s server) copy(ctx context.Context, volume, snapshot, from, to string) error {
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
	return s.giveUp(ctx, volume, snapshot)
}
