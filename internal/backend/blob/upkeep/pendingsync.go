package upkeep

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// This file keeps a pendingQueue equal to the table, and has the questions that need it to be current.

// sync reads the entries that have changed.
func (q *pendingQueue) sync(ctx context.Context) error {
	unlock, err := q.syncMu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	ids, all := q.tracker.Take()
	if all {
		q.mu.Lock()
		ids = slices.Collect(maps.Keys(q.entries)) // may have left the table
		q.mu.Unlock()
		err := q.copies.o.Meta.Pending(ctx, fsapi.SegmentID{}, func(p meta.Pending) bool {
			q.mirrorEntry(ctx, p)
			return true
		})
		if err != nil {
			q.tracker.NoteAll()
			return err
		}
	}
	for i, id := range ids {
		p, err := q.copies.o.Meta.PendingOf(ctx, id)
		switch {
		case err != nil:
			q.tracker.Note(ids[i:]...)
			return err
		case p.Since.IsZero():
			q.remove(id)
		default:
			q.mirrorEntry(ctx, p)
		}
	}
	return nil
}

// mirrorEntry puts an entry into the queue. If its segment cannot be read, it counts as fresh, which is never too little.
func (q *pendingQueue) mirrorEntry(ctx context.Context, p meta.Pending) {
	e := queueEntry{size: p.Size, since: p.Since.UnixNano(), next: p.NextAttempt.UnixNano(), attempts: int32(p.Attempts), fresh: true}
	lanes := laneSet{surplusLane: true} // its attempt reports the error, and has the entry read again
	if s, err := q.copies.o.Meta.Segment(ctx, p.Segment); err == nil {
		e.fresh, e.volume, lanes = p.Since.Equal(s.Created), s.Volume, lanesOf(&s)
		e.needsBucket = !e.fresh && len(q.copies.awaitedTiers(&s)) > 0
	}
	q.put(p.Segment, e, lanes, p.Err)
}

// awaitedSegments returns the pending segments of a volume that are new, or that a bucket may lack. For volume 0 it returns
// the new ones of all volumes.
func (q *pendingQueue) awaitedSegments(ctx context.Context, vol fsapi.VolumeID) (ids []fsapi.SegmentID, err error) {
	if err := q.sync(ctx); err != nil {
		return nil, err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for id, e := range q.entries {
		if e.fresh && (vol == 0 || e.volume == 0) || e.volume == vol && (e.fresh || e.needsBucket) {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// recentPending returns the entries that became pending within the last d, in the order of their segments.
func (q *pendingQueue) recentPending(ctx context.Context, d time.Duration) (list []meta.Pending, err error) {
	if err := q.sync(ctx); err != nil {
		return nil, err
	}
	now := q.copies.o.Clock.Now()
	q.mu.Lock()
	for id, e := range q.entries {
		if p := e.pending(id); isRecent(now, p.Since, d) {
			list = append(list, p)
		}
	}
	q.mu.Unlock()
	slices.SortFunc(list, func(a, b meta.Pending) int { return compareIDs(a.Segment, b.Segment) })
	return list, nil
}

// awaitedTiers returns the tiers of a segment's pending copies that may be the one that ack=remote promises. That is never
// so on a tier with a writable drive of another kind, nor if buckets alone can serve the segment already.
func (m *copyManager) awaitedTiers(s *fsapi.Segment) (tiers []string) {
	notBucket := func(id fsapi.DriveID) bool {
		d, err := m.o.Drives.Drive(id)
		return err != nil || d.Info().Kind != bucketKind
	}
	if tolerance.Readable(s.Copies, notBucket) {
		return nil
	}
	for _, w := range s.PendingCopies() {
		if !slices.ContainsFunc(m.o.Drives.All(), func(d drive.Drive) bool {
			i := d.Info()
			return i.Tier == w.Tier && i.Kind != bucketKind && m.o.Drives.State(i.ID).Writable()
		}) {
			tiers = append(tiers, w.Tier)
		}
	}
	return tiers
}
