package upkeep

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/adopt"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A segment without a record is dead only if it has a tombstone, or if this process has issued its id and then abandoned
// it. Every other one may hold the only copy of something (in doubt keep, D32), and goes one way:
//
//  1. It gets a quarantine record, which protects it through the next steps and across a crash.
//  2. Chunks that files lack are adopted.
//  3. If it is newer than the metadata, its other chunks go to lost+found.
//  4. The rest stays until the quarantine ends (quarantine.go). It is then examined once more, and gets a tombstone.

// orphanDelay is the age from which a write that has not been recorded counts as abandoned.
const orphanDelay = time.Hour

// orphan is a segment that had no record when it was listed.
type orphan struct {
	id    fsapi.SegmentID
	parts adopt.Parts

	recorded    bool // it has one now
	dead        bool // it has a tombstone, or this process has issued its id
	abandoned   bool // it is dead, but has no tombstone yet
	inFlight    bool // this process may yet record it
	quarantined bool
	quarantine  meta.Quarantine
	discovered  bool // this sweep has begun its quarantine, so the owner cannot have meant to release it
	seenBefore  bool // an earlier sweep has examined these parts, and reported what is wrong with them
}

// isForeign reports whether the error of opening the segment means that it belongs to another store.
func (o *orphan) isForeign(err error) bool {
	known := o.dead || o.inFlight || o.recorded
	return !known && errors.Is(err, blob.ErrForeign) && adopt.IsPermanent(err)
}

// isUndecodable reports whether the error of opening a segment means that nothing can ever be read from it.
func (s *orphanSweep) isUndecodable(err error) bool {
	return errors.Is(err, adopt.ErrTooFewShards) && adopt.IsPermanent(err) && len(s.unlisted) == 0
}

func (s *orphanSweep) loadOrphan(ctx context.Context, parts adopt.Parts) (o *orphan, err error) {
	o = &orphan{id: parts.ID(), parts: parts}
	if _, err = s.o.Meta.Segment(ctx, o.id); !errors.Is(err, fsapi.NotExist) {
		o.recorded = true
		return o, err
	}
	o.quarantine, o.quarantined, err = s.o.Meta.QuarantineOf(ctx, o.id)
	if err != nil || o.quarantined {
		return o, err
	}
	o.dead, err = s.o.Meta.HasTombstone(ctx, o.id)
	if err != nil || o.dead {
		return o, err
	}
	// The metadata cannot go back under an open store. So an id of this process that has no record has never had one.
	if issued, own := s.o.Store.IssuedAt(o.id); own {
		o.inFlight = s.o.Clock.Now().Sub(issued) < orphanDelay
		o.dead, o.abandoned = !o.inFlight, !o.inFlight
	}
	return o, nil
}

func (s *orphanSweep) decideOrphans(ctx context.Context) error {
	s.fromImage = map[uint64]bool{}
	for id := range s.orphans {
		restart, found := s.restartAfter(id)
		// No crash loses a durable batch. A start that lacks one was from a disk image or a clone.
		if ahead, known := blob.BatchesAhead(id, restart.Seq); found && known && ahead > 0 {
			s.fromImage[restart.Number] = true
		}
	}
	for i, id := range sortedIDs(s.orphans) {
		if err := s.progress(int64(i+1), int64(len(s.orphans))); err != nil {
			return err
		}
		o, err := s.loadOrphan(ctx, s.orphans[id])
		if err != nil {
			return err
		}
		if o.abandoned {
			s.abandoned[id] = true
		}
		if err := s.decideOrphan(ctx, o); err != nil {
			return err
		}
	}
	return ctxErr(ctx)
}

func (s *orphanSweep) decideOrphan(ctx context.Context, o *orphan) error {
	// What has died here may be live in the history from which a drive was taken over.
	takenOver := slices.ContainsFunc(s.timeline.TakenOver, o.parts.IsOn)
	switch {
	case o.recorded:
		// Its record was committed after the listing.
		return nil
	case o.inFlight:
		// Its writer may yet commit the record.
		s.report.Waiting += len(o.parts)
		return nil
	case o.dead && !takenOver:
		return s.examine(ctx, o, true)
	}

	// Nothing proves that it is dead, so it gets a quarantine record before anything else is done.
	q := o.quarantine
	hasNewPart := slices.ContainsFunc(o.parts, func(p adopt.Part) bool { _, known := q.Bytes[p.Drive]; return !known })
	o.discovered = !o.quarantined
	o.seenBefore = !hasNewPart && !takenOver
	mayOpenNow := hasNewPart && q.Cause == meta.CauseForeign
	if o.discovered || mayOpenNow {
		q = s.explain(o.parts)
	}
	if takenOver && q.Cause != meta.CauseForeign {
		// The other history's files belong in lost+found.
		q.Cause = meta.CauseNewer
	}
	q.Bytes = s.bytesOf(o.parts, q.Bytes)
	if err := s.putQuarantine(ctx, o, q); err != nil {
		return err
	}

	// The owner cannot have meant to release what this sweep has only just found.
	ended := !o.discovered && s.quarantineEnds(&q)
	if hasNewPart || ended || s.needsAnotherLook(&q) {
		return s.examine(ctx, o, ended)
	}
	s.report.Quarantined += len(o.parts)
	return nil
}

// explain returns the quarantine record for a segment that is seen for the first time.
func (s *orphanSweep) explain(parts adopt.Parts) meta.Quarantine {
	t := &s.timeline
	q := meta.Quarantine{Cause: meta.CauseUnknown, Since: s.o.Clock.Now().UTC()}
	firstSweepSinceRewind := t.Rewind != nil && slices.ContainsFunc(parts, func(p adopt.Part) bool { return t.Awaits(p.Drive) })
	restart, restarted := s.restartAfter(parts.ID())
	_, nearEndOfRun := blob.BatchesAhead(parts.ID(), restart.Seq)

	switch {
	case firstSweepSinceRewind && t.Rewind.Rollback:
		// The owner chose to go back to before it.
		q.Cause = meta.CauseRollback
	case firstSweepSinceRewind:
		// The restored metadata ends before it.
		q.Cause = meta.CauseNewer
	case !restarted:
		// No recorded start follows its run, so nothing explains it.
	case s.fromImage[restart.Number]:
		// The next start was from an image that lacks durable batches of its run.
		q.Cause = meta.CauseNewer
	case nearEndOfRun:
		// The run crashed before it recorded the segment.
		q.Cause, q.Restart = meta.CauseCrash, restart.Number
	}
	return q
}

// restartAfter returns the start that followed the run in which a segment was written.
func (s *orphanSweep) restartAfter(id fsapi.SegmentID) (restart meta.Start, found bool) {
	written, starts := blob.SegmentTime(id), s.timeline.Starts
	precedes := func(start meta.Start) bool { return written.Before(start.Time.Truncate(time.Millisecond)) }
	for i := len(starts) - 1; i > 0; i-- {
		if !precedes(starts[i-1]) {
			return starts[i], precedes(starts[i])
		}
	}
	return meta.Start{}, false
}

// needsAnotherLook reports whether a quarantined segment is worth opening again.
func (s *orphanSweep) needsAnotherLook(q *meta.Quarantine) bool {
	switch {
	case q.Cause == meta.CauseForeign:
		return false
	case s.wantsNewFiles(q), q.Damaged, !q.Examined: // what has failed may work now
		return true
	}
	return s.rewound || s.request.SkipDelay // files may lack other chunks now
}

// wantsNewFiles reports whether the unknown chunks of a segment go to lost+found. q is zero if it is not in quarantine.
func (s *orphanSweep) wantsNewFiles(q *meta.Quarantine) bool {
	ownerAsks := q.Cause != "" && s.request.Quarantine == RestoreQuarantine
	return q.Cause == meta.CauseNewer || ownerAsks
}

// examine reads a segment's directory, and adopts what is wanted. If nothing is, and mayDelete is set, it deletes the segment.
func (s *orphanSweep) examine(ctx context.Context, o *orphan, mayDelete bool) error {
	if o.dead && s.adoptOnly && !s.rewound {
		// This sweep deletes nothing, and only a rewind makes files lack the chunks of a dead segment.
		return nil
	}
	c, err := s.adopter.Examine(ctx, o.parts)
	if err != nil {
		return s.decideUnopened(ctx, o, mayDelete, err)
	}
	// Without a rewind, a chunk on an unreachable drive is most likely still there. And a request to delete a dead segment may
	// yet take effect.
	ownerAsks := s.rewound || s.request.Quarantine == RestoreQuarantine
	if c.AwaitsDrive() && (o.dead || !ownerAsks) {
		s.report.Waiting += len(o.parts)
		return nil
	}
	newFiles := s.wantsNewFiles(&o.quarantine) && c.UnknownShare() > 0 && !mayDelete
	switch {
	case c.IsNeeded() || newFiles:
		// It has the only copy of something, whatever its tombstone or its time in quarantine says.
		return s.adoptSegment(ctx, o, c, newFiles)
	case mayDelete:
		return s.deleteOrphan(ctx, o.parts, c)
	}
	s.report.Quarantined += len(o.parts)
	q := o.quarantine
	q.Examined, q.Damaged = true, false
	if q.Cause == meta.CauseNewer {
		// The store has all its chunks, so its quarantine may now end with time.
		q.Cause = meta.CauseUnknown
	}
	return s.putQuarantine(ctx, o, q)
}

// adoptSegment adopts from a segment, and ends its quarantine unless something in it must still be kept.
func (s *orphanSweep) adoptSegment(ctx context.Context, o *orphan, c *adopt.Candidate, newFiles bool) error {
	wasDead := o.dead
	if wasDead { // this takes back the tombstone
		q := meta.Quarantine{Cause: meta.CauseUnknown, Since: s.o.Clock.Now().UTC(), Bytes: s.bytesOf(o.parts, nil)}
		if err := s.putQuarantine(ctx, o, q); err != nil {
			return err
		}
	}
	err := s.adopter.Adopt(ctx, c, newFiles)
	_, lookupErr := s.o.Meta.Segment(ctx, o.id)
	gotRecord := !o.recorded && lookupErr == nil // an adoption may fail after that
	if err == nil || gotRecord {
		s.keptChanged = true
	}
	if err != nil {
		s.report.Quarantined += len(o.parts)
		return s.notAdopted(ctx, o, err)
	}
	if c.Unidentified != nil {
		s.problem(unknownSegmentText(o.id, c.Unidentified))
	}
	if newFiles {
		s.report.Restored++
	}
	s.report.Adopted += len(o.parts)
	s.counters.adopted.Add(uint64(len(o.parts)))
	s.o.Log.Info("adopted a segment that the metadata did not know", "segment", o.id, "lost+found", newFiles)

	left := c.UnknownShare()
	undoNeeds := s.timeline.Hold.Active()
	if wasDead || left == 0 && !undoNeeds {
		// What was not adopted had died before, or there is nothing of the kind.
		return s.endQuarantine(ctx, o.id)
	}
	q := o.quarantine
	q.Damaged, q.Bytes, q.CopiedTo = false, nil, nil // its record accounts for its parts now
	if left == 0 {
		// Only an undo keeps it in quarantine.
		q.Cause = meta.CauseRollback
	}
	return s.putQuarantine(ctx, o, q)
}

// notAdopted reports why a segment stays in quarantine although it is wanted. It returns only the error of ctx.
func (s *orphanSweep) notAdopted(ctx context.Context, o *orphan, why error) error {
	if ctx.Err() != nil {
		return ctxErr(ctx)
	}
	if isTransient(why) {
		s.report.Unfinished = true
		s.driveEvents.Add(1)
	}
	if s.request.Quarantine == RestoreQuarantine {
		s.report.Skipped = append(s.report.Skipped, SkippedItem{Segment: o.id, Err: why})
	}
	wantedGone := errors.Is(why, adopt.ErrKeyDestroyed)
	firstReport := !o.seenBefore && !wantedGone
	if firstReport || isTransient(why) {
		s.problem(unknownSegmentText(o.id, why))
	}
	return nil
}

// isTransient reports whether an adoption that has failed may succeed soon without anybody's help.
func isTransient(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.ReadOnly, fsapi.NotDir, fsapi.Quota, fsapi.NotSupported, fsapi.Precondition, fsapi.Archived:
		return false
	}
	return !adopt.IsPermanent(err) && !errors.Is(err, blob.ErrNoKey)
}

func unknownSegmentText(id fsapi.SegmentID, err error) string {
	return fmt.Sprintf("segment %v, which no restored record knows: %v", id, err)
}

// decideUnopened handles a segment whose directory could not be read.
func (s *orphanSweep) decideUnopened(ctx context.Context, o *orphan, mayDelete bool, why error) error {
	tooFew := errors.Is(why, adopt.ErrTooFewShards)
	inherited, err := s.isInherited(ctx, o, why)
	switch {
	case err != nil || ctx.Err() != nil:
		return s.keep(ctx, o.parts, err)
	case inherited:
		return s.keepForeign(ctx, o)
	case s.isUndecodable(why) && mayDelete:
		// All drives were listed, and too few of its shards exist.
		return s.deleteOrphan(ctx, o.parts, nil)
	case fsapi.KindOf(why) == fsapi.NotExist && o.dead:
		// Collect has deleted it since the listing.
		return nil
	case !tooFew && adopt.IsPermanent(why):
		return s.decideDamaged(ctx, o, why)
	}

	// It may open later, so it stays.
	filesMayLackIt := s.rewound && isTransient(why)
	if s.wantsNewFiles(&o.quarantine) || filesMayLackIt {
		if err := s.notAdopted(ctx, o, why); err != nil {
			return err
		}
	}
	if !tooFew {
		return s.keep(ctx, o.parts, why)
	}
	s.report.Waiting += len(o.parts)
	if o.dead || o.quarantine.Cause == meta.CauseCrash {
		// An interrupted deletion or write explains the missing shards.
		return nil
	}
	q := o.quarantine
	q.Damaged = true // the other shards may be on drives that this metadata does not know
	return s.putQuarantine(ctx, o, q)
}

// isInherited reports whether a segment that does not open may be that of a store which had its drive before. The segment
// alone cannot tell if it is unencrypted, or if its other shards are on that store's other drives.
func (s *orphanSweep) isInherited(ctx context.Context, o *orphan, why error) (bool, error) {
	ambiguous := errors.Is(why, blob.ErrMaybeForeign) || errors.Is(why, adopt.ErrTooFewShards)
	if !ambiguous || !adopt.IsPermanent(why) {
		return false, nil
	}
	if o.dead {
		// This store has issued its id or recorded its death.
		return false, nil
	}
	if s.o.HadOtherOwner == nil {
		return false, nil
	}
	partsUnreachable := slices.ContainsFunc(s.unlisted, func(id fsapi.DriveID) bool { return o.quarantine.Bytes[id] > 0 })
	if o.quarantine.Cause != meta.CauseForeign && (o.quarantine.Examined || partsUnreachable) {
		// It has opened before, or may when those parts return.
		return false, nil
	}
	for _, p := range o.parts {
		had, known := s.hadOtherOwner[p.Drive]
		if !known {
			var err error
			if had, err = s.o.HadOtherOwner(ctx, p.On); err != nil {
				return false, err
			}
			s.hadOtherOwner[p.Drive] = had
		}
		if !had {
			return false, nil
		}
	}
	return true, nil
}

// keepForeign records that a segment is another store's. Only ReleaseForeign deletes it.
func (s *orphanSweep) keepForeign(ctx context.Context, o *orphan) error {
	if s.request.Quarantine == ReleaseForeign && !o.discovered {
		s.unreadable = append(s.unreadable, o.parts)
	} else {
		s.report.Quarantined += len(o.parts)
	}
	q := o.quarantine
	q.Cause = meta.CauseForeign
	return s.putQuarantine(ctx, o, q)
}

// decideDamaged handles a segment whose directory is damaged in every copy, or sealed with another store's key. Nothing
// says what it holds, so it is deleted only on request.
func (s *orphanSweep) decideDamaged(ctx context.Context, o *orphan, why error) error {
	if o.isForeign(why) {
		mayBeOwn := errors.Is(why, blob.ErrMaybeForeign) && o.quarantine.Cause != meta.CauseForeign
		if s.rewound && mayBeOwn {
			// Restored files may lack chunks that its frames still have.
			if err := s.salvage(ctx, o, s.wantsNewFiles(&o.quarantine), why); err != nil {
				return s.keep(ctx, o.parts, err)
			}
		}
		return s.keepForeign(ctx, o)
	}

	action := s.request.Quarantine
	old := s.oldEnough(o.parts, s.request.SkipDelay)
	released := o.quarantined && !o.discovered && action.releases()
	deleting := released || s.request.DeleteUnreadable && old
	if o.quarantined {
		q := o.quarantine
		// A release gives the content up. DeleteUnreadable asks to delete what cannot be read, so all that can is saved first.
		newFiles := !action.releases() && (s.wantsNewFiles(&q) || deleting)
		framesWanted := newFiles || deleting || s.rewound
		if !q.Salvaged && framesWanted {
			if err := s.salvage(ctx, o, newFiles, why); err != nil {
				return s.keep(ctx, o.parts, err)
			}
			q.Salvaged = newFiles
		}
		q.Damaged = true
		if err := s.putQuarantine(ctx, o, q); err != nil {
			return err
		}
	}

	mayHaveIntactCopy := o.quarantined && len(s.unlisted) > 0
	switch {
	case deleting && mayHaveIntactCopy:
		// The tombstone would also condemn a copy on the unreachable drive.
		return s.keep(ctx, o.parts, fsapi.Errorf(fsapi.Precondition, "it cannot be read, and a drive that may have another copy is unreachable"))
	case deleting:
		// deleteUnreadable first checks that nothing refers to it.
		s.unreadable = append(s.unreadable, o.parts)
		return nil
	case !old:
		// It may still be being written.
		s.report.Waiting += len(o.parts)
		return nil
	}
	return s.keep(ctx, o.parts, withUnreadableHint(why))
}

// salvage rewrites the readable frames of a damaged segment, and reports the outcome.
func (s *orphanSweep) salvage(ctx context.Context, o *orphan, newFiles bool, damage error) error {
	summary, err := s.adopter.Salvage(ctx, o.parts, newFiles)
	text := unknownSegmentText(o.id, errors.Join(damage, err))
	if summary != "" {
		text += "\n" + summary
		s.report.Restored++
	}
	s.problem(text)
	if err != nil && isTransient(err) {
		s.report.Unfinished = true
	}
	return err
}

// oldEnough reports whether nobody can still be writing a segment. Segments of this process are aged by the monotonic
// clock. skipDelay applies only to those of earlier processes.
func (gc *collector) oldEnough(parts adopt.Parts, skipDelay bool) bool {
	if made, ok := gc.o.Store.IssuedAt(parts.ID()); ok {
		return gc.o.Clock.Now().Sub(made) >= orphanDelay
	}
	at := blob.SegmentTime(parts.ID())
	if skipDelay && at.Before(gc.started) {
		return true
	}
	cutoff := gc.o.Ages().Cutoff(orphanDelay)
	// Either the writer's clock or the drive's may be wrong, so both must agree.
	oldByID := !at.After(cutoff)
	youngOnDrive := slices.ContainsFunc(parts, func(p adopt.Part) bool { return p.Blob.Created.After(cutoff) })
	return oldByID && !youngOnDrive
}

// deleteUnreadable deletes the segments in s.unreadable to which a full metadata scan finds no reference.
func (s *orphanSweep) deleteUnreadable(ctx context.Context) error {
	if len(s.unreadable) == 0 {
		return nil
	}
	ids := map[fsapi.SegmentID]bool{}
	for _, parts := range s.unreadable {
		ids[parts.ID()] = true
	}
	referrers, err := s.o.Meta.ReferencedSegments(ctx, ids)
	if err != nil {
		return err
	}
	for _, parts := range s.unreadable {
		if referrer, ok := referrers[parts.ID()]; ok {
			err = s.keep(ctx, parts, fsapi.Errorf(fsapi.Corrupt, "it has no record and cannot be read, and %s: run fsck", referrer))
		} else {
			s.o.Log.Warn("deleting an orphan that cannot be read: nothing in the metadata refers to it", "segment", parts.ID())
			before := s.report.Deleted
			err = s.deleteOrphan(ctx, parts, nil)
			s.report.Unreadable += s.report.Deleted - before
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// deleteOrphan records that a segment is dead, and deletes the parts that were found. opened is nil if it is unreadable.
func (s *orphanSweep) deleteOrphan(ctx context.Context, found adopt.Parts, opened *adopt.Candidate) error {
	if s.adoptOnly {
		return nil
	}
	unlock, err := s.mu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	defer s.quarantineUse.invalidate()
	if err := s.o.Meta.PutTombstone(ctx, found.ID()); err != nil {
		return s.keep(ctx, found, err)
	}
	parts := make([]blob.PartBlob, len(found))
	for i := range found {
		parts[i] = found[i].PartBlob
	}
	out, err := s.deleteDead(ctx, blob.Dead, &fsapi.Segment{ID: found.ID()}, parts)
	if meta.IsQueued(err) && opened != nil { // a full bucket cannot store the tombstone: see deleteQueued
		if !slices.ContainsFunc(s.queued, func(d meta.DroppedSegment) bool { return d.ID == found.ID() }) {
			s.queued = append(s.queued, opened.AsDropped())
		}
		s.report.Waiting += len(found)
		return nil
	}
	s.countDeleted(out)
	if err := errors.Join(err, out.Failed); err != nil {
		return s.keep(ctx, found, err)
	}
	return nil
}
