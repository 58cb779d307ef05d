package upkeep

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// awaitPending waits for the copies of the pending segments on which an fsync with ack=remote may rely: all that were
// never complete, and those that a bucket lacks in a volume that makes this promise. If one is emptied before it has its
// copies, the wait follows its data (D2).
func (c *pendingCopier) awaitPending(ctx context.Context) error {
	if err := c.copies.commits.await(ctx); err != nil {
		return err
	}
	emptied := map[fsapi.SegmentID]bool{}
	for again := true; again; {
		waiting, err := c.queue.awaitedSegments(ctx)
		if err != nil {
			return err
		}
		w := copyWait{pendingCopier: c, waiting: waiting, emptied: emptied}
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
		case len(seg.PendingCopies()) == 0:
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
