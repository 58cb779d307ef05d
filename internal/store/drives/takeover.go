package drives

import (
	"context"
	"crypto/rand"
	"errors"
	"path/filepath"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/backend/drive/device"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/backend/object"
	"github.com/strakefs/strake/internal/backend/object/provider"
	"github.com/strakefs/strake/internal/backend/rollback"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/tolerance"
	"github.com/strakefs/strake/internal/store/datadir"
)

// This file has the checks that a recovery runs before it takes over the drives of a store.

// InUse reports whether a server still has the drive at where open (D17). keys may be nil.
//
// For a local directory its lock decides. On a NAS or in a bucket, InUse may have to call waiting, write a
// knock file, and watch whether a server responds by advancing the drive's mark. That takes up to 25 seconds
// plus BucketIdlePoll. quick omits the latter, and so misses a server that is idle on a bucket. An idle cluster
// never responds through a bucket.
func InUse(ctx context.Context, n *datadir.Node, where string, keys *api.BucketKeys, quick bool, waiting func()) (bool, error) {
	knock := []byte(rand.Text())
	if !IsURL(where) {
		d, err := dir.Open(dir.Options{FS: n.FS, Path: where, ReadOnly: true, Name: where})
		if err != nil {
			return false, err
		}
		defer func() { _ = d.Close() }() // nothing was written
		if locked := dir.Locked(n.FS, where); locked || !device.Shared(where) {
			return locked, nil
		}
		return ownerRuns(ctx, d, func(m rollback.Mark) (bool, error) {
			waiting()
			if err := osfs.ReplaceFile(n.FS, filepath.Join(where, rollback.KnockName), knock, 0o600); err != nil {
				return false, fsapi.Wrap(fsapi.IO, err, "write to "+where)
			}
			return rollback.Self("").Answered(ctx, n.Clock, d, m, dirPoll)
		})
	}
	store, err := OpenBucketOn(ctx, n.Machine, where, keys, provider.Options{})
	if err != nil {
		return false, err
	}
	d, err := bucket.Open(ctx, bucket.Options{Store: store, ReadOnly: true, Name: where, Clock: n.Clock})
	if err != nil {
		return false, errors.Join(err, store.Close())
	}
	defer func() { _ = d.Close() }() // the knock is complete when it returns
	return ownerRuns(ctx, d, func(m rollback.Mark) (bool, error) {
		waiting()
		if _, err := object.PutBytes(ctx, store, rollback.KnockName, knock, object.Condition{}); err != nil {
			return false, err
		}
		if quick {
			m.IdlePoll = 0
		}
		return rollback.Self("").Answered(ctx, n.Clock, d, m, bucketPoll)
	})
}

// ownerRuns reports whether the server that wrote a drive's mark is still running. It calls knock only if
// neither the mark nor this machine's processes settle that.
func ownerRuns(ctx context.Context, d drive.Drive, knock func(rollback.Mark) (bool, error)) (bool, error) {
	m, err := rollback.ReadMark(ctx, d)
	if err != nil || m.Closed || m.Generation == 0 {
		return false, err
	}
	if runs, known := rollback.Self("").Runs(m.Process); known {
		return runs, nil
	}
	return knock(m)
}

// Unserved reports whether metadata was restored from the drives, and no server has changed it since.
func Unserved(ctx context.Context, m *meta.Store) (bool, error) {
	return (&claims{meta: m}).restored(ctx)
}

// UnreadableWithout returns the live bytes that cannot be read without some drives. It reads every segment record.
func UnreadableWithout(ctx context.Context, m *meta.Store, gone func(fsapi.DriveID) bool) (bytes int64, err error) {
	err = m.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if !tolerance.Readable(s.Copies, gone) {
			bytes += s.LiveBytes
		}
		return true
	})
	return bytes, err
}
