package upkeep

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// AwaitCopies blocks until the new segments that were written before the call have all their copies, or ctx ends.
func (u *Upkeep) AwaitCopies(ctx context.Context) error {
	if err := awaitRechecks(ctx, u.rechecker); err != nil {
		return err
	}
	return u.awaitPending(ctx, 0, func(s *fsapi.Segment) bool { return len(s.PendingCopies()) > 0 })
}

// AwaitVolume is AwaitFiles for all data of a volume that is to be in a bucket, except what a relayout job has yet to reach.
// With onlyReadable it also passes over data that cannot be read now, whose copy may never come.
func AwaitVolume(ctx context.Context, u *Upkeep, vol fsapi.VolumeID, tiers BucketTiers, onlyReadable bool) error {
	if onlyReadable {
		_ = u.rechecker.runPass(ctx) // the backlog shows what fails
	} else if err := awaitRechecks(ctx, u.rechecker); err != nil {
		return err
	}
	return u.awaitPending(ctx, vol, func(s *fsapi.Segment) bool {
		return tiers.lack(s) && (!onlyReadable || !s.Condemned.IsZero() || hasIntactCopy(&u.o, s))
	})
}

// hasIntactCopy reports whether readable drives have enough parts of one copy that are not known to be damaged.
func hasIntactCopy(o *Options, s *fsapi.Segment) bool {
	damaged := o.Store.Options().IsDamaged
	return tolerance.Readable(s.Copies, func(d fsapi.DriveID) bool {
		return !o.Drives.State(d).Readable() || damaged != nil && damaged(s.ID, d)
	})
}

// awaitRechecks applies the changed policies that need no job, and repeats that until it succeeds.
func awaitRechecks(ctx context.Context, u *rechecker) error {
	for {
		list, err := u.o.Meta.Rechecks(ctx, meta.Recheck{}, 1)
		if err != nil || len(list) == 0 || u.runPass(ctx) == nil {
			return err
		}
		if err := clock.Sleep(ctx, u.o.Clock, queueBackoff); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "wait for pending copies")
		}
	}
}

// awaitPending waits while lacks is true of one of pendingQueue.awaitedSegments. If one is emptied before it has its copies,
// the wait follows its data (D2).
func (c *pendingCopier) awaitPending(ctx context.Context, vol fsapi.VolumeID, lacks func(*fsapi.Segment) bool) error {
	resume, err := c.gather.mergeAll(ctx)
	defer resume()
	if err != nil {
		return err
	}
	if err := c.copies.commits.await(ctx); err != nil {
		return err
	}
	emptied := map[fsapi.SegmentID]bool{}
	for again := true; again; {
		waiting, err := c.queue.awaitedSegments(ctx, vol)
		if err != nil {
			return err
		}
		w := copyWait{pendingCopier: c, lacks: lacks, waiting: waiting, emptied: emptied}
		if err := w.run(ctx); err != nil {
			return err
		}
		again = w.lostTrack
	}
	if len(emptied) > 0 { // only the newest metadata names the segments that were uploaded instead
		return c.o.Meta.Sync(ctx)
	}
	return nil
}

// copyWait is one wait for a list of segments. Not for concurrent use.
type copyWait struct {
	*pendingCopier
	lacks     func(*fsapi.Segment) bool
	waiting   []fsapi.SegmentID
	emptied   map[fsapi.SegmentID]bool // before they had their copies; each is followed once
	lostTrack bool                     // the data of one of them may now be in any pending segment
}

// run returns when waiting is empty, or ctx ends.
func (w *copyWait) run(ctx context.Context) error {
	for first := true; len(w.waiting) > 0; first = false {
		// Each scan wakes this loop, so waking the queue every time would spin while a drive is unreachable.
		if opened := w.copies.spindown.openAllWindows(); first || opened {
			w.WakeQueue()
		}
		changed := w.queue.changed.Next()
		if err := w.advance(ctx); err != nil || len(w.waiting) == 0 {
			return err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for pending copies")
		}
	}
	return nil
}

// advance removes the segments before the first whose copies are still to be written.
func (w *copyWait) advance(ctx context.Context) error {
	for ; len(w.waiting) > 0; w.waiting = w.waiting[1:] {
		id := w.waiting[0]
		seg, err := w.o.Meta.Segment(ctx, id)
		switch {
		case w.emptied[id] && (errors.Is(err, fsapi.NotExist) || !seg.Condemned.IsZero()):
		case errors.Is(err, fsapi.NotExist):
			w.emptied[id], w.lostTrack = true, true
		case err != nil:
			return err
		case !w.lacks(&seg):
		case seg.Condemned.IsZero():
			return nil
		default:
			next, err := w.successorsOf(ctx, seg)
			w.waiting = append(w.waiting, next...)
			w.emptied[id], w.lostTrack = true, w.lostTrack || err != nil
		}
	}
	return nil
}

// successorsOf returns the other segments that now hold chunks of s.
func (w *copyWait) successorsOf(ctx context.Context, s fsapi.Segment) (ids []fsapi.SegmentID, err error) {
	dir, err := w.copies.readDirectory(ctx, s)
	if err != nil {
		return nil, err
	}
	for _, e := range dir {
		c, err := w.o.Meta.Chunk(ctx, s.Volume, e.Chunk)
		if ignoreNotExist(err) != nil {
			return nil, err
		}
		if to := c.Loc.Segment; err == nil && to != s.ID && !to.IsJournal() && !slices.Contains(ids, to) {
			ids = append(ids, to)
		}
	}
	return ids, nil
}
