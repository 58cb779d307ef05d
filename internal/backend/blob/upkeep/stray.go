package upkeep

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/adopt"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A stray is a replica or shard that its segment's record does not list: its drive has returned after a rebuild, or the
// metadata is from before it was moved there.

func (s *orphanSweep) decideStrays(ctx context.Context) error {
	for _, id := range sortedIDs(s.strays) {
		if err := s.decideStraysOf(ctx, s.strays[id]); err != nil {
			return err
		}
	}
	return ctxErr(ctx)
}

// decideStraysOf first records the strays of a segment that take the place of missing parts.
func (s *orphanSweep) decideStraysOf(ctx context.Context, parts adopt.Parts) error {
	unlock, ok := s.copies.locks.tryLockForDelete(parts.ID())
	if !ok { // its parts are being written
		s.report.Waiting += len(parts)
		s.report.Unfinished = s.report.Unfinished || s.rewound
		return nil
	}
	defer unlock()
	seg, err := s.o.Meta.Segment(ctx, parts.ID())
	if err != nil {
		return ignoreNotExist(err)
	}
	added, err := s.adopter.AddCopies(ctx, &seg, parts, s.rewound)
	s.report.Adopted += added
	s.counters.adopted.Add(uint64(added))
	if err != nil {
		s.report.Unfinished = s.report.Unfinished || isTransient(err)
		return s.keep(ctx, parts, err)
	}
	for i := 0; i < len(parts) && !s.adoptOnly; i++ {
		if err := s.decideStray(ctx, &parts[i]); err != nil {
			return err
		}
	}
	return nil
}

// decideStray adopts a stray that fills a pending copy. Otherwise it deletes it, provided that it is old enough, no copy
// is pending, every recorded part is present on a readable drive, and a pinned copy has been verified (deletion fails
// closed, D4). The caller holds the segment's delete lock.
func (s *orphanSweep) decideStray(ctx context.Context, p *adopt.Part) error {
	seg, err := s.o.Meta.Segment(ctx, p.Segment)
	if err != nil {
		return ignoreNotExist(err)
	}
	if p.IsRecordedIn(&seg) {
		// It was recorded after the listing.
		return nil
	}
	if !seg.Condemned.IsZero() {
		// Collect decides about the whole segment.
		return nil
	}
	if !s.strayOldEnough(p, s.request.SkipDelay) {
		s.report.Waiting++
		return nil
	}
	if c, spec, n := s.findSlot(p, &seg); c != nil {
		return s.adoptPart(ctx, p, &seg, c, spec, n)
	}
	if len(seg.PendingCopies()) > 0 || len(s.copies.unreadableDrives(&seg)) > 0 {
		// The segment has less than its policy asks for, so the stray may yet be needed.
		s.report.Waiting++
		return nil
	}
	if err := s.proveStrayUnneeded(ctx, p, &seg); err != nil {
		return s.keep(ctx, adopt.Parts{*p}, err)
	}
	out, err := s.deleter().Delete(ctx, blob.Surplus, p.Segment, p.PartBlob)
	s.countDeleted(out)
	if err := errors.Join(err, out.Failed); err != nil {
		return s.keep(ctx, adopt.Parts{*p}, err)
	}
	return nil
}

// strayOldEnough reports whether a part is too old to be an uncommitted write. Writes of this process are also
// protected by segmentLocks.
func (gc *collector) strayOldEnough(p *adopt.Part, skipDelay bool) bool {
	if skipDelay && p.Blob.Created.Before(gc.started) {
		return true
	}
	return !p.Blob.Created.After(gc.o.Ages().Cutoff(orphanDelay))
}

// proveStrayUnneeded returns nil if a segment is safe without the unrecorded part p.
func (gc *collector) proveStrayUnneeded(ctx context.Context, p *adopt.Part, seg *fsapi.Segment) error {
	for i := range seg.Copies {
		c := &seg.Copies[i]
		for n, d := range c.Drives {
			if d == 0 {
				continue
			}
			if _, err := gc.copies.checkPart(ctx, seg, c, n, scrubScope{}); err != nil {
				return err
			}
		}
	}
	if err := gc.copies.verifyPinned(ctx, seg); err != nil {
		return err
	}
	if err := gc.o.Meta.Sync(ctx); err != nil { // it can take long, so the last check follows it
		return err
	}
	now, err := gc.o.Meta.Segment(ctx, p.Segment)
	if err == nil && len(now.PendingCopies()) > 0 {
		err = fsapi.Errorf(fsapi.Precondition, "segment %v has changed meanwhile", p.Segment)
	}
	return ignoreNotExist(err)
}

// findSlot finds an empty slot of a pending copy that p can fill. It returns the copy with p added, its spec and the
// slot's index, or nil.
func (gc *collector) findSlot(p *adopt.Part, seg *fsapi.Segment) (*fsapi.Placement, fsapi.CopySpec, int) {
	if st := gc.o.Drives.State(p.Drive); !st.Readable() || st.Leaving() {
		return nil, fsapi.CopySpec{}, 0
	}
	for _, w := range seg.PendingCopies() {
		sameKind := (w.K > 0) == p.IsShard
		indexFits := !p.IsShard || p.Index < w.K+w.M
		if w.Tier != p.On.Info().Tier || !sameKind || !indexFits {
			continue
		}
		c := fsapi.Placement{Tier: w.Tier, K: w.K, M: w.M, Drives: make([]fsapi.DriveID, w.K+w.M)}
		if have := seg.FindCopy(w); have != nil {
			c = have.Clone()
		}
		enoughReplicas := !p.IsShard && c.Count() >= w.Replicas
		if enoughReplicas || slices.Contains(c.Drives, p.Drive) {
			continue
		}
		n := p.Index
		if !p.IsShard {
			n = len(c.Drives)
			c.Drives = append(c.Drives, 0)
		}
		if c.Drives[n] != 0 {
			continue
		}
		c.Drives[n] = p.Drive
		return &c, w, n
	}
	return nil, fsapi.CopySpec{}, 0
}

// adoptPart verifies a stray and adds it to the segment's record.
func (s *orphanSweep) adoptPart(ctx context.Context, p *adopt.Part, seg *fsapi.Segment, c *fsapi.Placement, spec fsapi.CopySpec, n int) error {
	err := s.o.Store.VerifyPart(ctx, seg, c, n)
	if err == nil {
		added := singlePart(c, n)
		_, err = s.o.Meta.ChangeSegment(ctx, seg.ID, func(now *fsapi.Segment) error {
			if !now.Condemned.IsZero() || !slices.ContainsFunc(now.PendingCopies(), spec.SameLayout) {
				return fsapi.Errorf(fsapi.Busy, "segment %v has changed meanwhile", now.ID)
			}
			if left := mergeParts(now, spec, added); left.Count() > 0 {
				return fsapi.Errorf(fsapi.Busy, "the place in segment %v was taken meanwhile", now.ID)
			}
			return nil
		})
	}
	if errors.Is(err, fsapi.Busy) || errors.Is(err, meta.ErrDriveLeft) {
		s.report.Waiting++
		return ctxErr(ctx)
	}
	if err != nil {
		return s.keep(ctx, adopt.Parts{*p}, err)
	}
	s.o.Store.InvalidateLocation(seg.ID)
	s.report.Adopted++
	s.counters.adopted.Add(1)
	s.o.Log.Info("recorded an existing part of a pending copy", "segment", seg.ID, "drive", p.Drive)
	return nil
}
