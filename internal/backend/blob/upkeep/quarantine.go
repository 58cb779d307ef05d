package upkeep

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/adopt"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// QuarantineTime is how long a segment stays in quarantine, and how long a meta.UndoHold lasts.
const QuarantineTime = 30 * 24 * time.Hour

// The leftovers of crashes may keep 1/crashShareDivisor of a drive, however full it is.
const crashShareDivisor = 16

// QuarantineAction is the owner's decision about all quarantined segments. The zero value leaves them to their time.
type QuarantineAction uint8

// The actions.
const (
	// RestoreQuarantine puts the content that the store does not have into lost+found.
	RestoreQuarantine QuarantineAction = iota + 1
	// ReleaseQuarantine deletes this store's quarantined segments, and ends the meta.UndoHold.
	ReleaseQuarantine
	// ReleaseForeign also deletes the segments of other stores.
	ReleaseForeign
)

func (a QuarantineAction) releases() bool { return a == ReleaseQuarantine || a == ReleaseForeign }

// expires reports whether a quarantine ends by itself. That of newer files ends when they are in lost+found.
func expires(q *meta.Quarantine) bool {
	return q.Cause != meta.CauseForeign && q.Cause != meta.CauseNewer && !q.Damaged
}

// quarantineStart returns when the time of a quarantine began. A hold starts it again, since the history that was left may
// have adopted the segment.
func quarantineStart(q *meta.Quarantine, hold meta.UndoHold) time.Time {
	if hold.Since.After(q.Since) {
		return hold.Since
	}
	return q.Since
}

// quarantineEnds reports whether this sweep may delete a quarantined segment.
func (s *orphanSweep) quarantineEnds(q *meta.Quarantine) bool {
	switch action := s.request.Quarantine; {
	case s.adoptOnly, action == RestoreQuarantine:
		// This sweep is there to bring data back.
		return false
	case q.Cause == meta.CauseForeign:
		// Another store may still need it, so the owner must name such data.
		return action == ReleaseForeign
	case action.releases():
		return true
	}
	return expires(q) && s.o.Ages().Since(quarantineStart(q, s.timeline.Hold)) >= QuarantineTime
}

func (s *orphanSweep) endHoldIfDue(ctx context.Context) error {
	hold := s.timeline.Hold
	if !hold.Active() || !s.quarantineEnds(&meta.Quarantine{Since: hold.Since}) {
		return nil
	}
	defer s.quarantineUse.invalidate()
	s.timeline.Hold, s.keptChanged = meta.UndoHold{}, true
	return s.o.Meta.EndUndoHold(ctx)
}

// putQuarantine stores an orphan's quarantine record, if it has changed.
func (s *orphanSweep) putQuarantine(ctx context.Context, o *orphan, q meta.Quarantine) error {
	if o.quarantined && reflect.DeepEqual(q, o.quarantine) {
		return nil
	}
	defer s.quarantineUse.invalidate()
	o.quarantine, o.quarantined, o.dead = q, true, false
	return s.o.Meta.PutQuarantine(ctx, o.id, q)
}

func (s *orphanSweep) endQuarantine(ctx context.Context, id fsapi.SegmentID) error {
	defer s.quarantineUse.invalidate()
	return s.o.Meta.EndQuarantine(ctx, id)
}

// bytesOf returns the sizes of parts by drive. It keeps those entries of earlier whose drives could not be listed.
func (s *orphanSweep) bytesOf(parts adopt.Parts, earlier DriveBytes) DriveBytes {
	bytes := DriveBytes{}
	for _, p := range parts {
		bytes[p.Drive] += p.Size
	}
	for id, n := range earlier {
		if slices.Contains(s.unlisted, id) {
			bytes[id] = n
		}
	}
	return bytes
}

// reviewQuarantined handles those of ids that the listing did not find as orphans: they were adopted in part, are on
// unreachable drives, or are gone.
func (s *orphanSweep) reviewQuarantined(ctx context.Context, ids []fsapi.SegmentID) error {
	for _, id := range ids {
		if s.orphans[id] != nil {
			continue
		}
		if err := s.reviewUnlisted(ctx, id); err != nil {
			return err
		}
	}
	return nil
}

func (s *orphanSweep) reviewUnlisted(ctx context.Context, id fsapi.SegmentID) error {
	q, found, err := s.o.Meta.QuarantineOf(ctx, id)
	if err != nil || !found {
		return err
	}
	seg, err := s.o.Meta.Segment(ctx, id)
	switch {
	case err == nil:
		return s.reviewAdopted(ctx, &orphan{id: id, recorded: true, quarantined: true, quarantine: q, seenBefore: true}, &seg)
	case !errors.Is(err, fsapi.NotExist):
		return err
	case len(s.bytesOf(nil, q.Bytes)) > 0: // it waits for its drive
		s.report.Waiting++
		return nil
	}
	return s.endQuarantine(ctx, id) // if it turns up again, it is quarantined again
}

// reviewAdopted ends the quarantine of a recorded segment, or completes its adoption.
func (s *orphanSweep) reviewAdopted(ctx context.Context, o *orphan, seg *fsapi.Segment) error {
	if s.quarantineEnds(&o.quarantine) { // from now on it is collected like any other
		s.keptChanged = true
		return s.endQuarantine(ctx, o.id)
	}
	if q := o.quarantine; len(q.Bytes) > 0 && seg.Condemned.IsZero() {
		// Its adoption or deletion was interrupted. Its record accounts for its parts.
		q.Bytes, q.CopiedTo = nil, nil
		s.keptChanged = true
		if err := s.putQuarantine(ctx, o, q); err != nil {
			return err
		}
	}
	if !s.wantsNewFiles(&o.quarantine) {
		return nil
	}
	c, err := s.adopter.ExamineRecorded(ctx, seg)
	if err != nil {
		return s.notAdopted(ctx, o, err)
	}
	return s.adoptSegment(ctx, o, c, c.UnknownShare() > 0)
}

// crashExcess returns how many of the bytes that crashes have left on each drive must go: they exceed both their share, and
// the free space.
func (gc *collector) crashExcess(ctx context.Context, leftovers DriveBytes) DriveBytes {
	excess := DriveBytes{}
	for id, n := range leftovers {
		c, err := gc.o.Drives.Capacity(ctx, id)
		if err != nil || c.Total == 0 { // its size is unknown or unlimited
			continue
		}
		if over := n - c.Total/crashShareDivisor; over > 0 && n > c.Avail {
			excess[id] = over
		}
	}
	return excess
}

// FreeCrashLeftovers applies the bound on the leftovers of crashes now, for a write that has no other space. It reports
// whether it has deleted anything. It lists the drives only if they exceed the bound, and once for the same excess.
func (f SpaceFreer) FreeCrashLeftovers(ctx context.Context) (freed bool, err error) {
	if f.gc.o.OrphanEvery > 0 && !f.gc.swept.Swap(true) { // the last crashes' leftovers may have no records yet
		for _, d := range f.gc.o.Drives.All() {
			f.gc.SweepSoon(d.Info().ID)
		}
	}
	use, err := f.gc.cachedQuarantine(ctx)
	i := slices.IndexFunc(use.Groups, func(g QuarantineGroup) bool { return g.Cause == meta.CauseCrash && !g.Until.IsZero() })
	if err != nil || i < 0 {
		return false, err
	}
	select {
	case f.gc.sweepMu <- struct{}{}:
		defer func() { <-f.gc.sweepMu }()
	default: // that sweep applies the bound, and may itself wait for this writer
		return false, nil
	}
	excess := f.gc.crashExcess(ctx, use.Groups[i].Bytes)
	if len(excess) == 0 || maps.Equal(excess, f.gc.triedExcess) {
		return false, nil
	}
	f.gc.triedExcess = excess
	s := f.gc.newOrphanSweep(GCOptions{})
	if s.timeline, err = s.o.Meta.Timeline(ctx); err != nil {
		return false, err
	}
	if _, err := s.listDrives(ctx); err != nil {
		return false, err
	}
	err = s.boundCrashLeftovers(ctx)
	return s.report.Deleted > 0, err
}

// boundCrashLeftovers keeps repeated crashes from filling a drive: it deletes their oldest leftovers, as far as crashExcess
// says. Those of the latest crash always stay, because a start from a disk image can look the same.
func (s *orphanSweep) boundCrashLeftovers(ctx context.Context) error {
	if s.adoptOnly || s.request.Quarantine != 0 {
		return nil
	}
	var leftovers []*orphan
	sum := DriveBytes{}
	err := s.o.Meta.Quarantined(ctx, func(id fsapi.SegmentID, q meta.Quarantine) {
		undoNeeds := s.timeline.Hold.Since.After(q.Since)
		mustStay := undoNeeds || q.Damaged // nobody knows what a damaged one holds
		listed := s.orphans[id] != nil
		if q.Cause == meta.CauseCrash && listed && !mustStay {
			leftovers = append(leftovers, &orphan{id: id, quarantine: q})
			sum.Add(1, q.Bytes)
		}
	})
	if err != nil || len(leftovers) == 0 {
		return err
	}
	excess := s.crashExcess(ctx, sum)
	slices.SortStableFunc(leftovers, func(a, b *orphan) int { return cmp.Compare(a.quarantine.Restart, b.quarantine.Restart) })
	latest := leftovers[len(leftovers)-1].quarantine.Restart
	for _, l := range leftovers {
		parts := s.orphans[l.id]
		if l.quarantine.Restart == latest {
			continue
		}
		freesNeededSpace := slices.ContainsFunc(parts, func(p adopt.Part) bool { return excess[p.Drive] > 0 })
		if !freesNeededSpace {
			continue
		}
		excess.Add(-1, l.quarantine.Bytes)
		o, err := s.loadOrphan(ctx, parts)
		if err != nil {
			return err
		}
		if o.recorded {
			continue
		}
		s.o.Log.Warn("the leftovers of crashes take too much of a drive: deleting one of the oldest", "segment", o.id)
		s.report.Quarantined = max(0, s.report.Quarantined-len(parts))
		if err := s.examine(ctx, o, true); err != nil {
			return err
		}
	}
	return nil
}

// quarantineIfHeld reports whether a dead segment must stay on its drives, and then updates its quarantine record.
func (gc *collector) quarantineIfHeld(ctx context.Context, s *fsapi.Segment) (held bool, err error) {
	q, found, err := gc.o.Meta.QuarantineOf(ctx, s.ID)
	if err != nil {
		return false, err
	}
	if !found {
		t, err := gc.o.Meta.Timeline(ctx)
		if err != nil || !t.Hold.Covers(s.ID) {
			return false, err
		}
		q = meta.Quarantine{Cause: meta.CauseRollback, Since: t.Hold.Since, Examined: true}
	}
	q.Bytes = DriveBytes{}
	for _, p := range blob.PartsOf(s.Size, s.Copies...) {
		q.Bytes[p.Drive] += p.Size
	}
	defer gc.quarantineUse.invalidate()
	return true, gc.o.Meta.PutQuarantine(ctx, s.ID, q)
}

// checkSpaceToKeep postpones the rewrite of a segment that will then be quarantined, once the quarantine takes more of one of its
// drives than is still free. Otherwise a key rotation after a rollback would store the whole volume twice.
func (gc *collector) checkSpaceToKeep(ctx context.Context, s *fsapi.Segment) error {
	use, err := gc.QuarantineUse(ctx)
	if err != nil || !gc.index.kept.Load().has(s.ID) {
		return err
	}
	for _, p := range blob.PartsOf(s.Size, s.Copies...) {
		if c, err := gc.o.Drives.Capacity(ctx, p.Drive); err == nil && c.Total > 0 && use.BytesOn(p.Drive)+p.Size > c.Avail {
			return postponedError{fsapi.Errorf(fsapi.Busy, "there is too little space to keep the old data as well. %s", use.Advice())}
		}
	}
	return nil
}
