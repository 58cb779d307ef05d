package upkeep

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// CollectReport is the result of Collect.
type CollectReport struct {
	Condemned int
	Deleted   int   // segments
	Bytes     int64 // of their replicas
	Waiting   int   // condemned, but delayed, on a sleeping or unreachable drive, retained, or not yet superseded
	Skipped   []SkippedItem
	// Lagging are the drives that have kept dead segments for their copy of the metadata.
	Lagging []fsapi.DriveID
	// ForPoint counts the segments of Waiting that a complete point needs.
	ForPoint int

	unreadable []fsapi.Segment // dead but unreadable: to be checked by a full metadata scan
}

func (r *CollectReport) noteHeld(ids []fsapi.DriveID) {
	for _, id := range ids {
		if !slices.Contains(r.Lagging, id) {
			r.Lagging = append(r.Lagging, id)
		}
	}
}

// Collect deletes segments without live data in two steps (deletion fails closed, D4). First it condemns a segment whose live count
// is zero. After Options.DeleteDelay, the segment's own directory must prove that no chunk record points into it. Collect then
// replaces the record by a tombstone, syncs, and only then deletes the parts.
// Without that proof the segment is kept. For drives whose copy of the metadata lags, see copylag.go, and for tiers
// that lag, collectpoint.go.
//
// o.SkipDelay skips the delay. With o.DeleteUnreadable, a full metadata scan replaces a directory that is damaged in
// every copy, provided that all drives of the segment are readable.
func (gc *collector) Collect(ctx context.Context, o GCOptions) (CollectReport, error) {
	var r CollectReport
	err := gc.collectInto(ctx, o, &r)
	return r, err
}

// collectInto is like Collect, but adds to an existing report.
func (gc *collector) collectInto(ctx context.Context, o GCOptions, r *CollectReport) error {
	unlock, err := gc.mu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if o.SkipDelay {
		gc.lag.updated.Store(0)
	}
	if err := gc.points.step(ctx); err != nil {
		return err
	}
	deadAt := map[fsapi.SegmentID]uint64{}
	var due []fsapi.Segment
	deleteDue := func() error {
		if err := gc.releaseFromPoints(ctx, due, o); err != nil {
			return err
		}
		for _, s := range due {
			if err := gc.verifyAndDelete(ctx, s, o, r); err != nil {
				return err
			}
		}
		due = due[:0]
		return nil
	}
	visit := func(s meta.SegmentUse) error {
		if s.LiveBytes > 0 && s.Condemned.IsZero() {
			return nil // it is in use
		}
		urgent := o.SkipDelay && (o.only == nil || o.only[s.ID])
		awaited, err := gc.keepForRound(ctx, s, urgent, r)
		if err != nil || awaited {
			return err
		}
		condemned, err := gc.condemnIfDead(ctx, s, r)
		if err != nil || !condemned {
			return err
		}
		deadAt[s.ID] = gc.lag.note(s)
		if !urgent && !gc.isDue(&s.Segment) {
			if !s.Condemned.IsZero() { // otherwise this pass has counted it as condemned
				r.Waiting++
			}
			return nil
		}
		due = append(due, s.Segment)
		if len(due) < deleteBatch {
			return nil
		}
		return deleteDue()
	}
	var failed error
	err = gc.index.each(ctx, fsapi.SegmentID{}, never, []segmentClass{classDead}, func(s meta.SegmentUse) bool {
		failed = visit(s)
		return failed == nil
	})
	if err := cmp.Or(failed, err); err != nil {
		return err
	}
	gc.lag.deadAt = deadAt // forgets the segments that are gone or live again
	if err := deleteDue(); err != nil {
		return err
	}
	if err := gc.deleteUnreadableSegments(ctx, r); err != nil {
		return err
	}
	return gc.deleteQueued(ctx, o, r)
}

// isDue reports whether a dead segment has been condemned for long enough, and may be deleted from its drives now.
func (gc *collector) isDue(s *fsapi.Segment) bool {
	if s.Condemned.IsZero() {
		return false
	}
	delayOver := gc.o.Ages().Since(s.Condemned) >= gc.o.DeleteDelay
	return delayOver && gc.copies.mayDelete(s)
}

// deleteBatch is how many segments are condemned before any is deleted, so that they share an update of the metadata copies.
const deleteBatch = 4096

// condemnIfDead condemns or reinstates one candidate, as its state requires, and reports whether it is condemned now.
func (gc *collector) condemnIfDead(ctx context.Context, s meta.SegmentUse, r *CollectReport) (condemned bool, err error) {
	switch {
	case s.LiveBytes < 0:
		gc.reportSkipped(&r.Skipped, SkippedItem{Segment: s.ID, Err: fsapi.Errorf(fsapi.Corrupt, "%d bytes are counted live: run fsck", s.LiveBytes)})
		return false, nil
	case s.LiveBytes > 0:
		return false, ignoreNotExist(gc.o.Meta.Uncondemn(ctx, s.ID))
	case s.Condemned.IsZero():
		err := gc.o.Meta.Condemn(ctx, s.ID)
		if errors.Is(err, fsapi.Busy) || errors.Is(err, fsapi.NotExist) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		r.Condemned++
	}
	return true, nil
}

func ignoreNotExist(err error) error {
	if errors.Is(err, fsapi.NotExist) {
		return nil
	}
	return err
}

// verifyAndDelete deletes a condemned segment after proving that it is dead.
func (gc *collector) verifyAndDelete(ctx context.Context, s fsapi.Segment, o GCOptions, r *CollectReport) error {
	if len(s.Copies) == 0 {
		// It was lost with its drive, and only the record remains.
		return gc.deleteSegment(ctx, s, nil, r)
	}

	// These checks read only metadata, so a segment that waits costs no request to its drives.
	if gc.o.MustKeep(&s) {
		// Another history of the store may refer to it.
		r.Waiting++
		return nil
	}
	if gc.successors.stillAwaited(ctx, &s) {
		// A chunk that has moved out of it is still less redundant in its new segment.
		r.Waiting++
		return nil
	}
	lagging, allLag := gc.lag.holders(ctx, &s)
	spaceAwaited := slices.ContainsFunc(lagging, func(id fsapi.DriveID) bool { return slices.Contains(o.awaited, id) })
	if allLag || spaceAwaited {
		// A drive keeps its part while its copy of the metadata refers to it. Dropping the record now would free
		// nothing, or nothing where a writer waits.
		r.Waiting++
		r.noteHeld(lagging)
		return nil
	}
	kept := gc.keptForPoints(&s)
	if len(kept) == len(s.Copies) {
		// Each copy belongs to the last complete state of its tier.
		r.Waiting++
		r.ForPoint++
		return nil
	}

	// The segment's own directory lists the chunks whose records must not point into it.
	reader, err := gc.o.Store.Open(ctx, &s)
	if err != nil && ctx.Err() != nil {
		return err
	}
	if err != nil {
		gc.noteUnopened(&s, err, len(kept) > 0, o, r)
		return nil
	}
	superseded, err := gc.successors.isSuperseded(ctx, &s, reader)
	if err != nil || !superseded {
		// It may have the best copy of a chunk that was stored again.
		r.Waiting++
		return err
	}
	if len(kept) > 0 {
		// The record stays for the tiers that keep their copies.
		return gc.dropUnkeptCopies(ctx, &s, kept, r)
	}
	dir := reader.Directory()
	ids := make([]fsapi.ChunkID, len(dir))
	for i, e := range dir {
		ids[i] = e.Chunk
	}
	return gc.deleteSegment(ctx, s, ids, r)
}

// noteUnopened decides about a condemned segment whose directory cannot be read for the reason why. It deletes nothing: at
// most, it leaves the proof to a full scan of the metadata.
func (gc *collector) noteUnopened(s *fsapi.Segment, why error, pointNeedsIt bool, o GCOptions, r *CollectReport) {
	lost := isLost(s)
	awaitsDrive := !lost && gc.copies.diskTolerance(s) < 0
	scanWanted := lost || o.DeleteUnreadable
	unknownFormat := fsapi.KindOf(why) == fsapi.NotSupported
	allDrivesReadable := len(gc.copies.unreadableDrives(s)) == 0

	switch {
	case pointNeedsIt:
		// Its record stays in any case.
		r.Waiting++
	case awaitsDrive, lost && !allDrivesReadable:
		// Status names the drive, whose return or removal ends the wait.
		r.Waiting++
	case scanWanted && allDrivesReadable && !unknownFormat:
		// Neither a returning drive nor a later release would make it readable.
		r.unreadable = append(r.unreadable, *s)
	default:
		gc.reportSkipped(&r.Skipped, SkippedItem{Segment: s.ID, Err: withUnreadableHint(why)})
	}
}

// withUnreadableHint adds the remedy to a corruption error that prevents a deletion.
func withUnreadableHint(err error) error {
	if !errors.Is(err, fsapi.Corrupt) {
		return err
	}
	return fsapi.Errorf(fsapi.KindOf(err), "%w ('strake gc --unreadable' deletes it, if nothing in all metadata refers to it)", err)
}

// deleteUnmovable deletes condemned segments that cannot be read, and so cannot be moved off the drive from. It keeps and
// counts those of which a complete point needs a copy on other drives, since these may be away, or only partly damaged (D34).
// It returns fsapi.Corrupt if the metadata still refers to one.
func (gc *collector) deleteUnmovable(ctx context.Context, from fsapi.DriveID, ids []fsapi.SegmentID) (forPoint int, err error) {
	if len(ids) == 0 {
		return 0, nil
	}
	unlock, err := gc.mu.lock(ctx)
	if err != nil {
		return 0, err
	}
	defer unlock()
	var dead []fsapi.Segment
	var deadAt meta.Seq
	for _, id := range ids {
		s, _, err := gc.o.Meta.SegmentState(ctx, id)
		if errors.Is(err, fsapi.NotExist) {
			continue // Collect has deleted it meanwhile
		}
		if err != nil {
			return 0, err
		}
		dead = append(dead, s.Segment)
		deadAt = max(deadAt, meta.Seq(gc.lag.note(meta.SegmentUse{Segment: s.Segment})))
	}
	// Collect would never do this for a damaged segment: each attempt to move it restarts its delay.
	if err := gc.hurryPoints(ctx, deadAt); err != nil {
		return 0, err
	}
	var r CollectReport
	for _, s := range dead {
		kept := gc.keptForPoints(&s)
		mayBeRead := func(c fsapi.Placement) bool {
			return slices.Contains(kept, c.Tier) && tolerance.Spare(&c, tolerance.Without(from)) >= 0
		}
		if slices.ContainsFunc(s.Copies, mayBeRead) {
			forPoint++
			continue
		}
		r.unreadable = append(r.unreadable, s)
	}
	if err := gc.deleteUnreadableSegments(ctx, &r); err != nil {
		return 0, err
	}
	for _, skipped := range r.Skipped {
		if errors.Is(skipped.Err, fsapi.Corrupt) { // another pass would find the same
			return 0, fsapi.Wrap(fsapi.Corrupt, skipped.Err, "segment "+skipped.Segment.String())
		}
	}
	return forPoint, nil
}

// deleteUnreadableSegments deletes the segments in r.unreadable to which a full metadata scan finds no reference.
// REQUIRES gc.mu.
func (gc *collector) deleteUnreadableSegments(ctx context.Context, r *CollectReport) error {
	if len(r.unreadable) == 0 {
		return nil
	}
	ids := map[fsapi.SegmentID]bool{}
	for _, s := range r.unreadable {
		ids[s.ID] = true
	}
	referrers, err := gc.o.Meta.ReferencedSegments(ctx, ids)
	if err != nil {
		return err
	}
	for _, s := range r.unreadable {
		if referrer, ok := referrers[s.ID]; ok {
			gc.reportSkipped(&r.Skipped, SkippedItem{Segment: s.ID, Err: fsapi.Errorf(fsapi.Corrupt, "it cannot be read, and %s, though nothing is counted live in it: run fsck", referrer)})
			continue
		}
		gc.o.Log.Warn("deleting a dead segment that cannot be read: nothing in the metadata refers to it", "segment", s.ID)
		if err := gc.deleteSegment(ctx, s, nil, r); err != nil {
			return err
		}
	}
	return nil
}

// deleteSegment deletes a condemned segment unless one of chunks is still located in it. Once the record is deleted, it
// continues despite cancellation so as not to leave orphans. REQUIRES gc.mu.
func (gc *collector) deleteSegment(ctx context.Context, s fsapi.Segment, chunks []fsapi.ChunkID, r *CollectReport) error {
	quarantined, err := gc.quarantineIfHeld(ctx, &s)
	if err != nil {
		return err
	}
	gc.lag.dropped = max(gc.lag.dropped, gc.lag.deathOf(s.ID))
	err = gc.o.Meta.DropSegment(ctx, s.ID, chunks)
	switch {
	case errors.Is(err, fsapi.Busy):
		gc.reportSkipped(&r.Skipped, SkippedItem{Segment: s.ID, Err: err})
		return ignoreNotExist(gc.o.Meta.Uncondemn(ctx, s.ID))
	case err != nil:
		return err
	}
	gc.o.Store.InvalidateLocation(s.ID)
	if quarantined {
		for _, p := range blob.PartsOf(0, s.Copies...) {
			if gc.isLeaving(p.Drive) { // its evacuation has left the segment to GC, and may have ended
				gc.SweepSoon(p.Drive)
			}
		}
		return nil
	}
	ctx, cancel := withCancelGrace(ctx)
	defer cancel()
	if len(gc.queued) == 0 {
		if err := gc.deleteParts(ctx, blob.Dead, &s, r); !meta.IsQueued(err) {
			return err
		}
	}
	gc.queued = append(gc.queued, meta.DroppedSegment{Segment: s, Chunks: chunks})
	return nil
}

// deleteParts deletes a dropped segment from its drives. What stays there is left to the orphan sweep.
func (gc *collector) deleteParts(ctx context.Context, why blob.Reason, s *fsapi.Segment, r *CollectReport) error {
	out, err := gc.deleteDead(ctx, why, s, blob.PartsOf(s.Size, s.Copies...))
	if errors.Is(err, blob.ErrUnproven) { // a sweep has taken it back
		return nil
	}
	if err != nil {
		return err
	}
	r.Deleted++
	deletions := gc.counters.deleted.Add(1)
	for _, p := range out.Deleted {
		r.Bytes += p.Size
		gc.counters.bytesFreed.Add(uint64(p.Size))
	}
	for _, p := range out.Needed {
		r.noteHeld([]fsapi.DriveID{p.Drive})
	}
	if gc.o.OrphanEvery < 0 && deletions%(maxTombstones/16) == 1 {
		return gc.trimTombstones(ctx)
	}
	return nil
}

// deleter returns the Deleter for surplus parts.
func (ss *sharedState) deleter() blob.Deleter {
	return blob.Deleter{Store: ss.o.Store, Records: ss.o.Meta}
}

// deleteDead deletes parts of a segment that has a tombstone. s is its last record, or has only the id. REQUIRES gc.mu.
func (gc *collector) deleteDead(ctx context.Context, why blob.Reason, s *fsapi.Segment, parts []blob.PartBlob) (blob.Deletion, error) {
	d := gc.deleter()
	d.OthersNeed = func(ctx context.Context, p blob.PartBlob) bool {
		return gc.o.MustKeep(s) || gc.lag.holdsDropped(ctx, s.ID, p.Drive)
	}
	out, err := d.Delete(ctx, why, s.ID, parts...)
	if len(out.Needed) > 0 {
		gc.driveEvents.Add(1) // so that the orphan sweep runs even if the store is idle
	}
	return out, err
}
