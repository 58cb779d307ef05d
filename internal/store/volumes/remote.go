package volumes

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/drives"
)

// RemoteAck implements the acknowledgement class remote, which waits for a bucket. Callers that arrive during
// one upload share the next. Safe for concurrent use.
type RemoteAck struct {
	o    *Options
	mu   sync.Mutex
	busy bool        // an upload is running; guarded by mu
	next *remoteWait // for the callers that arrived since; guarded by mu
}

// remoteWait is one upload that several callers wait for.
type remoteWait struct {
	done chan struct{} // closed when err is valid
	err  error
}

// wait returns when everything that was locally durable before the call is in a bucket: pending copies of
// segments, and the metadata with the frames in its journal. While the bucket is unreachable it waits until
// ctx ends. It fails at once if none of the data's copies is sure to be in a bucket.
func (r *RemoteAck) wait(ctx context.Context, copies []policy.Copy) error {
	if err := r.o.Drives.CheckRemoteAck(copies); err != nil {
		return err
	}
	return r.join(ctx)
}

// Flush is the part of a flush that keeps ack=remote. If any policy of a volume has that class, it waits as an fsync there
// does, until ctx ends. It does nothing where no upload can happen: on a read-only server, and if every bucket drive is retired.
func (r *RemoteAck) Flush(ctx context.Context) error {
	if r.o.Drives.Guard.ReadOnly() {
		return nil
	}
	recs, err := r.o.Meta.Drives(ctx)
	if err != nil || !slices.ContainsFunc(recs, func(d meta.DriveRecord) bool {
		return d.Kind == drives.KindBucket && drives.WantedState(d) != drive.Retired
	}) {
		return err
	}
	vols, err := r.o.Meta.Volumes(ctx)
	for _, v := range vols {
		switch remote, err := r.o.Meta.AcksRemote(ctx, v.ID); {
		case remote:
			return r.join(ctx)
		case err != nil && !errors.Is(err, fsapi.NotExist):
			return err
		}
	}
	return err
}

// join waits for an upload that begins after the call.
func (r *RemoteAck) join(ctx context.Context) error {
	r.mu.Lock()
	w := r.next
	if w == nil {
		w = &remoteWait{done: make(chan struct{})}
		if r.busy {
			r.next = w
		} else {
			r.busy = true
			r.o.Go(func() { r.run(w) })
		}
	}
	r.mu.Unlock()
	select {
	case <-w.done:
		return w.err
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the bucket")
	}
}

// run uploads in the store's background, and repeats while more callers are waiting.
func (r *RemoteAck) run(w *remoteWait) {
	for w != nil {
		w.err = r.upload(r.o.Context())
		close(w.done)
		r.mu.Lock()
		w = r.next
		r.next = nil
		r.busy = w != nil
		r.mu.Unlock()
	}
}

// Bounds of the backoff between attempts to copy the metadata to a bucket.
const (
	minRemoteBackoff = 100 * time.Millisecond
	maxRemoteBackoff = 10 * time.Second
)

// upload copies all pending data and the metadata to a bucket.
func (r *RemoteAck) upload(ctx context.Context) error {
	if err := r.o.Upkeep.AwaitCopies(ctx); err != nil {
		return err
	}
	seq := r.o.Engine.LastSeq() // only this metadata names the uploaded copies
	if !r.o.Shared {
		if err := r.o.Engine.Sync(ctx); err != nil {
			return err
		}
	}
	for pause := minRemoteBackoff; ; pause = min(2*pause, maxRemoteBackoff) {
		err := r.o.Backups.Flush(ctx)
		if r.inBucket(seq) {
			return nil
		}
		if ctx.Err() != nil {
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the bucket")
		}
		r.o.Log.Warn("the metadata is not in the bucket yet; an fsync of class remote waits", "err", err)
		_ = clock.Sleep(ctx, r.o.Clock, pause)
	}
}

// inBucket reports whether a bucket has the metadata up to a batch.
func (r *RemoteAck) inBucket(seq kv.Seq) bool {
	if r.o.Shared {
		return r.o.Engine.DurableSeq() >= seq
	}
	st := r.o.Backups.Status()
	for _, d := range st.Drives {
		if st.HasBase && !d.Behind && d.Seq >= seq && r.o.Drives.Kind(d.ID) == drives.KindBucket {
			return true
		}
	}
	return false
}
