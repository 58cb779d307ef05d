package upkeep

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// BucketTiers are the tiers whose drives are all buckets. A pinned copy on one of them keeps the promise of ack=remote.
type BucketTiers []string

func (t BucketTiers) pins(c fsapi.CopySpec) bool { return !c.Evictable && slices.Contains(t, c.Tier) }

// have reports whether buckets alone can serve a segment, and are to keep it.
func (t BucketTiers) have(s *fsapi.Segment) bool {
	return slices.ContainsFunc(s.Want, func(w fsapi.CopySpec) bool {
		return t.pins(w) && slices.ContainsFunc(s.Copies, func(c fsapi.Placement) bool { return c.Tier == w.Tier && c.Readable() })
	})
}

// lack reports whether a segment is to be in a bucket, and is not yet.
func (t BucketTiers) lack(s *fsapi.Segment) bool {
	return slices.ContainsFunc(s.Want, t.pins) && !t.have(s)
}

// AwaitFiles is the data half of an fsync with ack=remote (D2). It returns when buckets have the segments of all chunks
// that the files had at the call, whoever wrote them first. Frames in the journal travel with the metadata.
//
// It uploads those segments itself, since the queue may be busy with other files, or stuck at another drive. It keeps
// trying until ctx ends. If a segment has no copy left, it returns fsapi.Lost after it has waited for the others. With
// onlyReadable it also does so if an upload fails because no copy can be read now.
func AwaitFiles(ctx context.Context, u *Upkeep, vol fsapi.VolumeID, files []fsapi.Ino, tiers BucketTiers, onlyReadable bool) error {
	if err := u.commits.await(ctx); err != nil { // later rewrites upload before they commit
		return err
	}
	for round := 0; ; round++ {
		w := fileWait{u: u, vol: vol, tiers: tiers, onlyReadable: onlyReadable, first: round == 0, missing: map[fsapi.SegmentID]bool{}}
		for _, ino := range files {
			if err := w.addFile(ctx, ino); err != nil {
				return err
			}
		}
		if err := w.upload(ctx); err != nil {
			return err
		}
		if !w.again {
			return w.lost
		}
		if round > 0 {
			if err := clock.Sleep(ctx, u.o.Clock, min(time.Duration(round)*queueTick, queueBackoff)); err != nil {
				return ctxErr(ctx)
			}
		}
	}
}

// SkipGathering has the queue upload new segments as soon as they are recorded, without waiting for others to merge them with.
func SkipGathering(u *Upkeep, segs []fsapi.Segment) {
	for i := range segs {
		if s := &segs[i]; len(s.PendingCopies()) > 0 {
			u.gathering.release(u.o.Clock.Now(), s.ID)
		}
	}
}

// fileWait is one round of AwaitFiles. Not for concurrent use.
type fileWait struct {
	u     *Upkeep
	vol   fsapi.VolumeID
	tiers BucketTiers

	onlyReadable bool
	first        bool // round

	missing map[fsapi.SegmentID]bool // the segments of the files; true: to be uploaded
	again   bool                     // chunks have moved, or will, so the files must be read once more
	lost    error
}

var errNoSource = fsapi.Errorf(fsapi.Lost, "a part of a file cannot be read, so it cannot be copied to a bucket: 'strake status' names the drive or the damage")

// errVolumeUploaded ends the reading of a file's extents.
var errVolumeUploaded = errors.New("buckets have all of the volume")

// addFile finds the segments of a file. If its data came from under another policy, it applies the file's own now.
func (w *fileWait) addFile(ctx context.Context, ino fsapi.Ino) error {
	queued, err := w.u.o.Meta.AwaitsRecheck(ctx, w.vol, ino)
	if err != nil {
		return ignoreDeleted(err)
	}
	var pending []fsapi.SegmentID
	pages, misplaced := 0, false
	err = w.u.o.Meta.FileChunks(ctx, w.vol, ino, func(page *meta.FileChunks) (err error) {
		if !slices.ContainsFunc(page.Copies, w.tiers.pins) { // it has left its policy meanwhile
			return nil
		}
		for _, c := range page.Chunks {
			id := c.Loc.Segment
			if id.IsJournal() { // it would be packed as its former policy says
				misplaced = misplaced || queued && w.first
			} else if _, seen := w.missing[id]; !seen {
				s, err := w.examine(ctx, id)
				if err != nil {
					return err
				}
				misplaced = misplaced || s != nil && !slices.ContainsFunc(s.Want, w.tiers.pins)
			}
		}
		// To read all extents of a disk image takes far longer than the queue needs for what is usually pending.
		if pages++; pages == 1 || queued {
			return nil
		} else if pages == 2 {
			pending, err = w.u.queue.awaitedSegments(ctx, w.vol)
		}
		if pending = w.skipUploaded(ctx, pending); err == nil && len(pending) == 0 {
			return errVolumeUploaded
		}
		return err
	})
	if err != nil && !errors.Is(err, errVolumeUploaded) {
		return err
	}
	if w.again = w.again || misplaced; misplaced {
		return w.applyPolicy(ctx, ino)
	}
	return nil
}

// skipUploaded returns ids from the first segment on that a bucket may lack, and has the queue hold that no longer.
func (w *fileWait) skipUploaded(ctx context.Context, ids []fsapi.SegmentID) []fsapi.SegmentID {
	for ; len(ids) > 0; ids = ids[1:] {
		if s, err := w.u.o.Meta.Segment(ctx, ids[0]); err != nil || w.tiers.lack(&s) {
			w.u.gathering.release(w.u.o.Clock.Now(), ids[0])
			w.u.WakeQueue()
			break
		}
	}
	return ids
}

// applyPolicy is a recheck of one file, ahead of the others. Its failure is like that of an upload: the next round tries again.
func (w *fileWait) applyPolicy(ctx context.Context, ino fsapi.Ino) error {
	unlock, err := w.u.rechecker.mu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if err = w.u.o.Meta.QueueRechecks(ctx, w.vol, ino); err == nil {
		_ = w.u.rechecker.relayoutRecords(ctx, w.vol, []meta.Recheck{{Volume: w.vol, Ino: ino}}) // the record stays, and the backlog shows why
	}
	return err
}

// examine notes whether a segment is to be uploaded. It returns its record, or nil if its chunks have left or are lost.
func (w *fileWait) examine(ctx context.Context, id fsapi.SegmentID) (live *fsapi.Segment, err error) {
	s, err := w.u.o.Meta.Segment(ctx, id)
	switch w.missing[id] = false; {
	case ignoreNotExist(err) != nil:
		return nil, err
	case id == (fsapi.SegmentID{}) || err == nil && s.Condemned.IsZero() && isLost(&s):
		w.lost = errNoSource
	case err != nil || !s.Condemned.IsZero() && !w.tiers.have(&s):
		w.again = true
	default:
		w.missing[id], live = w.tiers.lack(&s), &s
	}
	return live, nil
}

// maxUploadBackoff bounds the pause of a waiting fsync between its attempts, as an argument of pendingCopier.backoff.
const maxUploadBackoff = 3

// upload returns when no segment is missing.
func (w *fileWait) upload(ctx context.Context) error {
	var retry <-chan time.Time // nil: an attempt is due
	for failures := 0; ; {
		changed := w.u.queue.changed.Next()
		maps.DeleteFunc(w.missing, func(_ fsapi.SegmentID, missing bool) bool { return !missing })
		var ids []fsapi.SegmentID
		for id := range w.missing {
			if s, err := w.examine(ctx, id); err != nil {
				return err
			} else if w.missing[id] && w.onlyReadable && failures > 0 && !hasIntactCopy(&w.u.o, s) {
				w.missing[id], w.lost = false, errNoSource
			} else if w.missing[id] {
				ids = append(ids, id)
			} else if s != nil && !w.tiers.have(s) { // a relayout has parted the file from it
				w.again = true
			}
		}
		if len(ids) == 0 {
			return nil
		}
		if retry == nil {
			tried, failed := w.attempt(ctx, ids)
			if failed {
				retry, failures = w.u.o.Clock.After(w.u.backoff(failures)), min(failures+1, maxUploadBackoff)
			}
			if tried {
				continue
			}
		}
		select {
		case <-changed:
		case <-retry:
			retry = nil
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the bucket")
		}
	}
}

// attempt uploads as many of the segments as there are free slots, except those that another is uploading.
func (w *fileWait) attempt(ctx context.Context, ids []fsapi.SegmentID) (tried, failed bool) {
	q := w.u.queue
	w.u.gathering.release(w.u.o.Clock.Now(), ids...)
	var uploads sync.WaitGroup
	var failure atomic.Bool
	for _, id := range ids {
		if failure.Load() || !q.trySyncSlot() {
			break
		}
		unlock, ok := w.tryLockUploads(id)
		if !ok {
			<-q.syncSlots
			continue
		}
		tried = true
		uploads.Go(func() {
			defer q.changed.Notify()
			defer func() { <-q.syncSlots }()
			defer unlock()
			if !w.uploadSegment(ctx, id) {
				failure.Store(true)
			}
		})
	}
	uploads.Wait()
	return tried, failure.Load()
}

func (q *pendingQueue) trySyncSlot() bool {
	select {
	case q.syncSlots <- struct{}{}:
		return true
	default:
		return false
	}
}

// uploadSegment reports whether the segment is no longer missing. The queue tries it too, and reports the errors. Safe for
// concurrent use.
func (w *fileWait) uploadSegment(ctx context.Context, id fsapi.SegmentID) bool {
	s, err := w.u.o.Meta.Segment(ctx, id)
	for _, spec := range s.PendingCopies() {
		if w.tiers.pins(spec) && w.tiers.lack(&s) {
			_ = w.u.fillCopy(drive.Background(ctx), &s, spec)
		}
	}
	if len(s.PendingCopies()) == 0 {
		w.u.gathering.forget(id)
	}
	return ignoreNotExist(err) == nil && !w.tiers.lack(&s)
}

// tryLockUploads keeps the queue from uploading a segment too. It fails if another is doing so.
func (w *fileWait) tryLockUploads(id fsapi.SegmentID) (unlock func(), ok bool) {
	var held []func()
	unlock = func() {
		for _, fn := range held {
			fn()
		}
	}
	for _, tier := range slices.Compact(slices.Sorted(slices.Values(w.tiers))) {
		fn, ok := w.u.filling.TryLock(fillKey(id, tier))
		if !ok {
			unlock()
			return nil, false
		}
		held = append(held, fn)
	}
	return unlock, true
}
