package upkeep

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// A write stores a chunk again if its segment is unreachable (safe deduplication, D21), and is acknowledged with its
// first copy. If the old segment comes back, nothing is live in it, but it may have the chunk's only copy in a bucket,
// or its only copy at all. It is therefore kept until it is superseded.

// successorChecker compares dead segments with the segments that their chunks moved to. Guarded by collector.mu.
type successorChecker struct {
	copies  *copyManager
	awaited map[fsapi.SegmentID]fsapi.ChunkID // per dead segment, a chunk whose new location is less redundant
}

// isSuperseded reports whether every chunk of a dead segment is deleted or equally redundant at its new location. It
// restores chunks whose new segment is lost from the dead one.
func (sc *successorChecker) isSuperseded(ctx context.Context, s *fsapi.Segment, r *blob.SegmentReader) (bool, error) {
	targets, moved, err := sc.movedChunks(ctx, s, r)
	if err != nil {
		return false, err
	}
	for _, id := range targets {
		wait, lost, err := sc.successorState(ctx, s, id)
		if lost != nil {
			sc.tryRestore(ctx, s, r, lost, moved[id])
			return false, ctx.Err() // the next pass checks their new segment
		}
		if wait {
			if sc.awaited == nil {
				sc.awaited = map[fsapi.SegmentID]fsapi.ChunkID{}
			}
			sc.awaited[s.ID] = moved[id][0].ID
		}
		if wait || err != nil {
			return false, err
		}
	}
	return true, nil
}

// movedChunks returns the other segments that now hold chunks of s, and those chunks in the order of its directory.
func (sc *successorChecker) movedChunks(ctx context.Context, s *fsapi.Segment, r *blob.SegmentReader) (targets []fsapi.SegmentID, moved map[fsapi.SegmentID][]fsapi.Chunk, err error) {
	moved = map[fsapi.SegmentID][]fsapi.Chunk{}
	for _, e := range r.Directory() {
		c, err := sc.copies.o.Meta.Chunk(ctx, s.Volume, e.Chunk)
		if ignoreNotExist(err) != nil {
			return nil, nil, err
		}
		if to := c.Loc.Segment; err == nil && to != s.ID {
			if moved[to] == nil {
				targets = append(targets, to)
			}
			moved[to] = append(moved[to], c)
		}
	}
	return targets, moved, nil
}

// directoryReads is how many directories restoreFromOld reads at once, to hide the latency of buckets.
const directoryReads = 32

// RestoreFromOldFrames writes chunks again whose segment is unreadable, if an older segment still has their frames. While
// a volume has an unreadable segment, it reads the directory of each of its segments with dead frames. Chunks that cannot
// be restored are no error.
func RestoreFromOldFrames(ctx context.Context, u *Upkeep) error {
	return u.successors.restoreFromOld(ctx)
}

// restoreFromOld implements RestoreFromOldFrames. It does not need collector.mu.
func (sc *successorChecker) restoreFromOld(ctx context.Context) error {
	o := &sc.copies.o
	readable := func(s *fsapi.Segment) bool { return tolerance.Readable(s.Copies, blob.Unreadable(o.Drives)) }
	volumes := map[fsapi.VolumeID]bool{}
	err := o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if s.LiveBytes > 0 && !readable(&s.Segment) {
			volumes[s.Volume] = true
		}
		return true
	})
	if err != nil || len(volumes) == 0 {
		return err
	}
	var sources []fsapi.SegmentID
	err = o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if volumes[s.Volume] && s.LiveBytes < s.Payload && readable(&s.Segment) {
			sources = append(sources, s.ID)
		}
		return true
	})
	var restoring sync.Mutex // several sources may have the same chunk
	errs := forEachParallel(sources, directoryReads, func(id *fsapi.SegmentID) error {
		s, err := o.Meta.Segment(ctx, *id)
		if err != nil {
			return ignoreNotExist(err)
		}
		r, err := o.Store.Open(ctx, &s)
		if err != nil {
			return ctxErr(ctx) // damage is left to the scrub
		}
		restoring.Lock()
		defer restoring.Unlock()
		targets, moved, err := sc.movedChunks(ctx, &s, r)
		if err != nil {
			return err
		}
		for _, to := range targets {
			if next, err := o.Meta.Segment(ctx, to); err == nil && !readable(&next) {
				sc.tryRestore(ctx, &s, r, &next, moved[to])
			}
		}
		return nil
	})
	return cmp.Or(err, cmp.Or(errs...), ctxErr(ctx))
}

// tryRestore calls restoreChunks with the reader of old, and logs the result.
func (sc *successorChecker) tryRestore(ctx context.Context, old *fsapi.Segment, r *blob.SegmentReader, lost *fsapi.Segment, chunks []fsapi.Chunk) {
	if err := sc.restoreChunks(ctx, r, lost, chunks); err != nil {
		sc.copies.o.Log.Warn("cannot restore lost chunks from an older segment yet", "segment", old.ID, "err", err)
	} else {
		sc.copies.o.Log.Info("restored lost chunks from an older segment", "segment", old.ID, "chunks", len(chunks))
	}
}

// stillAwaited reports whether the chunk that last kept a dead segment still keeps it. It reads only
// metadata, so that waiting costs no requests to a bucket.
func (sc *successorChecker) stillAwaited(ctx context.Context, s *fsapi.Segment) bool {
	id, ok := sc.awaited[s.ID]
	if !ok {
		return false
	}
	if c, err := sc.copies.o.Meta.Chunk(ctx, s.Volume, id); err == nil {
		if wait, _, err := sc.successorState(ctx, s, c.Loc.Segment); err == nil && wait {
			return true
		}
	}
	delete(sc.awaited, s.ID)
	return false
}

// successorState checks a segment to which chunks of old have moved. wait means that it is still less redundant than
// old. lost is its record if too few undamaged parts remain to read it.
func (sc *successorChecker) successorState(ctx context.Context, old *fsapi.Segment, id fsapi.SegmentID) (wait bool, lost *fsapi.Segment, err error) {
	if id.IsJournal() { // packing writes only the first copy at once
		return len(old.Want) > 1, nil, nil
	}
	s, err := sc.copies.o.Meta.Segment(ctx, id)
	if err != nil {
		return false, nil, ignoreNotExist(err)
	}
	s.Copies = fsapi.SurvivingCopies(s.Copies, tolerance.Without(sc.copies.o.Damage.Confirmed(id)...))
	if isLost(&s) {
		return false, &s, nil
	}
	if sc.copies.diskTolerance(&s) < 0 {
		// It cannot be read now, and its drives may never return.
		return true, nil, nil
	}
	for _, tier := range sc.copies.durableTiers(old) {
		if coversTiers(&s, []string{tier}) {
			continue
		}
		if sc.needsSpace(ctx, &s, tier) {
			// Each would wait for the other: the new copy needs the space of the old one.
			continue
		}
		return true, nil, nil
	}
	return false, nil, nil
}

// needsSpace reports whether a segment's pending copy on a tier waits for free space, which only deleting can give.
// That never justifies the loss of a copy in a bucket on which ack=remote may have relied (D2).
func (sc *successorChecker) needsSpace(ctx context.Context, s *fsapi.Segment, tier string) bool {
	if isBucketTier(sc.copies.o.Drives, tier) {
		if remote, err := sc.copies.o.Meta.AcksRemote(ctx, s.Volume); remote || ignoreNotExist(err) != nil {
			return false
		}
	}
	return sc.copies.lacksSpace(ctx, s, tier)
}

// lacksSpace reports whether no drive of a tier has room for a segment's pending copy.
func (m *copyManager) lacksSpace(ctx context.Context, s *fsapi.Segment, tier string) bool {
	return m.tierWritable(tier) && slices.ContainsFunc(s.PendingCopies(), func(c fsapi.CopySpec) bool {
		if c.Tier != tier {
			return false
		}
		size := blob.PartSize(s.Size, &fsapi.Placement{K: c.K, M: c.M}, 0)
		_, err := m.o.Drives.Place(ctx, blob.PlacementRequest{Tier: tier, Min: c.WriteQuorum(), BytesPerDrive: size})
		return errors.Is(err, fsapi.NoSpace)
	})
}

// restoreChunks writes chunks of a lost segment again, from their frames in another one.
func (sc *successorChecker) restoreChunks(ctx context.Context, from *blob.SegmentReader, lost *fsapi.Segment, chunks []fsapi.Chunk) error {
	class, err := sc.copies.classOf(ctx, lost.Volume)
	if err != nil {
		return err
	}
	class.Copies = lost.Want
	w := sc.copies.newRewriter(lost.Volume, class)
	defer w.abort()
	var unread error
	for _, e := range from.Directory() { // chunks are in the same order
		if len(chunks) == 0 || chunks[0].ID != e.Chunk {
			continue
		}
		if data, err := from.ReadFrame(ctx, e); err != nil {
			unread = err
		} else if err := w.add(ctx, e.Chunk, chunks[0].Loc, e.Ino, e.FileOff, data); err != nil {
			return err
		}
		chunks = chunks[1:]
	}
	return errors.Join(w.flush(ctx), unread)
}

// isLost reports whether too few parts of a segment are on record to read it.
func isLost(s *fsapi.Segment) bool {
	return !tolerance.Readable(s.Copies, nil)
}
