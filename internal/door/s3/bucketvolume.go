package s3

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"sync"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/s3/keyspace"
	"github.com/strakefs/strake/internal/vfs"
)

// BucketVolumes makes buckets that are volumes, so that they can be in any metadata group. Safe for concurrent use, with
// different names.
type BucketVolumes interface {
	// Create makes the volume of a new bucket, and calls setUp before clients can find it. If made is false and err is
	// nil, the bucket must be a directory.
	Create(ctx context.Context, name string, setUp func(vfs.FS) error) (made bool, err error)
	// Hide frees the name of a bucket's volume, which is deleted later, once it holds nothing.
	Hide(ctx context.Context, name string) (undo func() error, err error)
}

// createBucketVolume answers CreateBucket if the bucket is to be a volume. REQUIRES the bucket's lock.
func createBucketVolume(q *request, s bucketSettings) (made bool, err error) {
	if q.opts.BucketVolumes == nil {
		return false, nil
	}
	s.OwnVolume = true
	made, err = q.opts.BucketVolumes.Create(q.ctx, q.bucketName, func(fs vfs.FS) error {
		return setBucketRoot(q, fs, &s, vfs.OwnedBy(q.cred), q.opts.Access.DirMode()&fsapi.ModeMask)
	})
	if !made {
		return false, err
	}
	if err := q.opts.Access.Revoke(q.ctx, func() error { return nil }); err != nil { // it returns when all nodes know the volume
		return true, err
	}
	q.bucketEvents.publish(bucketCreated, &bucket{
		name: q.bucketName, settings: s, authorizer: &access.Bucket{Name: q.bucketName, Rules: s.Rules},
	})
	q.w.Header().Set("Location", "/"+q.bucketName)
	return true, q.replyEmpty(http.StatusOK)
}

// setBucketRoot gives the root of a bucket's volume its settings, owner and mode, durably.
func setBucketRoot(q *request, fs vfs.FS, s *bucketSettings, owner vfs.SetAttr, mode uint32) error {
	ctx := context.WithoutCancel(q.ctx)
	text, err := json.Marshal(s)
	if err != nil {
		return fsapi.Wrap(fsapi.Other, err, "encode the settings of a bucket")
	}
	if _, err := fs.Setattr(ctx, q.serverCred, fsapi.RootIno, vfs.SetAttr{Uid: owner.Uid, Gid: owner.Gid, Mode: &mode}); err != nil {
		return err
	}
	if err := fs.Setxattr(ctx, q.serverCred, fsapi.RootIno, vfs.BucketXattr, text, 0); err != nil {
		return err
	}
	return vfs.SyncDir(ctx, fs, fsapi.Root, fsapi.RootIno)
}

// deleteBucketVolume answers DeleteBucket for a volume that has no objects. It looks into the volume again after its
// name is gone and all requests to it have ended, so that no acknowledged object disappears.
func deleteBucketVolume(q *request) error {
	b := q.bucket
	done, err := q.locks.LockContext(q.ctx, "bucket/"+b.name)
	if err != nil {
		return err
	}
	defer done()
	if err := q.reloadBucket(); err != nil {
		return err
	}
	if err := requireNoFiles(q); err != nil {
		return err
	}
	q.ctx = context.WithoutCancel(q.ctx)
	q.guard.forget() // this request must outlast the bucket
	var undo func() error
	err = q.opts.Access.Revoke(q.ctx, func() error {
		back, err := q.opts.BucketVolumes.Hide(q.ctx, b.name)
		if err == nil {
			undo = back
		}
		return err
	})
	if err == nil {
		err = requireNoFiles(q)
	}
	if err != nil {
		if undo != nil {
			err = errors.Join(err, q.opts.Access.Revoke(q.ctx, undo))
		}
		return err
	}
	// Its snapshots and trash remain, for administrators only: policies no longer know its name.
	if err := b.fs.Removexattr(q.ctx, q.serverCred, fsapi.RootIno, access.PolicyXattr); err != nil && !errors.Is(err, fsapi.NoAttr) {
		return err
	}
	if err := setBucketRoot(q, b.fs, &bucketSettings{Versioning: b.settings.Versioning}, vfs.SetAttr{Uid: &fsapi.Root.Uid, Gid: &fsapi.Root.Gid}, 0o700); err != nil {
		return err
	}
	q.bucketEvents.publish(bucketRemoved, &bucket{name: b.name, authorizer: &access.Bucket{Name: b.name}})
	return q.replyEmpty(http.StatusNoContent)
}

// requireNoFiles returns BucketNotEmpty unless the root of the bucket's volume is empty.
func requireNoFiles(q *request) error {
	h, err := q.bucket.fs.OpenDir(q.ctx, q.serverCred, fsapi.RootIno)
	if err != nil {
		return err
	}
	defer h.Close()
	empty := true
	err = h.ReadNames(q.ctx, "", "", func(e fsapi.Dirent, _ []byte) bool {
		empty = e.Ino >= fsapi.FirstVirtualIno
		return empty
	})
	if err == nil && !empty {
		return apiErrorf("BucketNotEmpty", "The bucket you tried to delete has files, which may be no objects, such as symbolic links")
	}
	return err
}

// bucketEvents notifies listeners when a bucket that is a volume is created or removed, because no change feed
// reports that. Safe for concurrent use.
type bucketEvents struct {
	mu        sync.Mutex
	listeners map[chan objectEvent]string // with the bucket that each wants, or ""; guarded by mu
}

// subscribe returns the events of one bucket, or of all for "". The channel is closed if its reader falls behind.
func (n *bucketEvents) subscribe(bucket string) (events <-chan objectEvent, stop func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.listeners == nil {
		n.listeners = map[chan objectEvent]string{}
	}
	ch := make(chan objectEvent, 64)
	n.listeners[ch] = bucket
	return ch, func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.listeners, ch)
	}
}

func (n *bucketEvents) publish(event string, b *bucket) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for ch, wanted := range n.listeners {
		if wanted != "" && wanted != b.name {
			continue
		}
		select {
		case ch <- objectEvent{name: event, bucket: b, object: &keyspace.Object{}}:
		default:
			close(ch)
			delete(n.listeners, ch)
		}
	}
}
