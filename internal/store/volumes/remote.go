package volumes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/checkpoint"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs/local"
)

// RemoteAck implements the acknowledgement class remote, which waits for a bucket. Each caller waits for its own
// data. Those that arrive during one upload of the metadata share the next. Safe for concurrent use.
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

// wait blocks until a bucket has the data that w selects, and then the metadata, which includes the journal's
// frames. While the bucket is unreachable it waits until ctx ends or the store closes. It fails at once if none of
// w.Copies is sure to be in a bucket.
func (r *RemoteAck) wait(ctx context.Context, w local.BucketWait) error {
	if err := r.o.Drives.CheckRemoteAck(w.Copies); err != nil {
		return err
	}
	err := r.awaitData(ctx, w)
	if w.DataOnly || err != nil && !errors.Is(err, fsapi.Lost) {
		return err
	}
	return cmp.Or(r.awaitMetadata(ctx), err)
}

func (r *RemoteAck) startUploads(segs []fsapi.Segment) { upkeep.SkipGathering(r.o.Upkeep, segs) }

func (r *RemoteAck) awaitData(ctx context.Context, w local.BucketWait) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.o.Context(), cancel)()
	var tiers upkeep.BucketTiers
	for _, tier := range fsapi.Tiers() {
		if r.o.Drives.CheckRemoteAck([]policy.Copy{{Tier: tier, Replicas: 1}}) == nil {
			tiers = append(tiers, tier)
		}
	}
	if w.Others != local.NoOtherData {
		if err := upkeep.AwaitVolume(ctx, r.o.Upkeep, w.Volume, tiers, w.Others == local.ReadableData); err != nil {
			return err
		}
	}
	return upkeep.AwaitFiles(ctx, r.o.Upkeep, w.Volume, w.Files, tiers, w.Shared)
}

// Flush waits, like syncfs, until a bucket has the data and metadata of every volume that uses ack=remote in any
// policy, or until ctx ends. It does nothing if no upload can happen: on a read-only server, or if every bucket
// drive is retired.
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
	promised := false
	for _, v := range vols {
		remote, err := r.o.Meta.AcksRemote(ctx, v.ID)
		if remote {
			promised, err = true, r.awaitData(ctx, local.BucketWait{Volume: v.ID, Others: local.AllData})
		}
		if err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	if !promised {
		return err
	}
	return r.awaitMetadata(ctx)
}

// awaitMetadata waits for an upload of the metadata that begins after the call.
func (r *RemoteAck) awaitMetadata(ctx context.Context) error {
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

// upload copies the metadata to a bucket.
func (r *RemoteAck) upload(ctx context.Context) error {
	seq := r.o.Engine.LastSeq() // includes the records of the uploaded data
	if !r.o.Shared {
		if err := r.o.Engine.Sync(ctx); err != nil {
			return err
		}
	}
	for pause := minRemoteBackoff; ; pause = min(2*pause, maxRemoteBackoff) {
		err := r.flushUntilInBucket(ctx, seq)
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

// flushUntilInBucket updates the copies of the metadata. It returns as soon as a bucket has batch seq, because
// another drive may hang.
func (r *RemoteAck) flushUntilInBucket(ctx context.Context, seq kv.Seq) error {
	if r.engineSuffices() { // the copies on the drives follow at their own pace
		return r.o.Engine.Sync(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel()
	watcher.Go(func() {
		for clock.Sleep(ctx, r.o.Clock, minRemoteBackoff) == nil {
			if r.inBucket(seq) {
				cancel()
			}
		}
	})
	return r.o.Backups.Flush(ctx)
}

// engineSuffices reports whether the metadata is safe once a shared engine has it. Not so if a bucket follows a disk: the engine
// may then get a later write before the bucket has its data, and a recovery looks for the synced state in the bucket's log (D34).
func (r *RemoteAck) engineSuffices() bool { return r.o.Shared && !r.o.Drives.BucketFollowsDisk() }

// inBucket reports whether a bucket has the metadata up to a batch.
func (r *RemoteAck) inBucket(seq kv.Seq) bool {
	if r.o.Shared && r.o.Engine.DurableSeq() < seq {
		return false
	}
	if r.engineSuffices() {
		return true
	}
	st := r.o.Backups.Status()
	buckets := slices.DeleteFunc(st.Drives, func(d checkpoint.DriveStatus) bool { return r.o.Drives.Kind(d.ID) != drives.KindBucket })
	leaves := func(d checkpoint.DriveStatus) bool {
		rec, _ := r.o.Drives.Record(d.ID)
		return drives.WantedState(rec).Leaving()
	}
	if staying := slices.DeleteFunc(slices.Clone(buckets), leaves); len(staying) > 0 { // the others may be gone in a moment
		buckets = staying
	}
	return st.HasBase && slices.ContainsFunc(buckets, func(d checkpoint.DriveStatus) bool { return !d.Behind && d.Seq >= seq })
}
