package upkeep

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// sweepStray handles a stray: a replica or shard that its segment's record does not list, typically on a drive that
// returned after a rebuild. If it fills a pending copy, it is verified and adopted. Otherwise it is deleted, provided
// that it is old enough, no copy is pending, every recorded part is present on a readable drive, and a pinned copy has
// been verified (deletion fails closed, D4).
func (gc *collector) sweepStray(ctx context.Context, p *storedPart, o GCOptions, r *OrphanReport) error {
	if !gc.strayOldEnough(p, o.SkipDelay) {
		r.Waiting++
		return ctxErr(ctx)
	}
	unlock, ok := gc.copies.locks.tryLockForDelete(p.id)
	if !ok { // its parts are being written
		r.Waiting++
		return ctxErr(ctx)
	}
	defer unlock()
	seg, err := gc.o.Meta.Segment(ctx, p.id)
	if err != nil || p.isRecordedIn(&seg) || !seg.Condemned.IsZero() {
		return ignoreNotExist(err)
	}
	if c, spec, n := gc.findSlot(p, &seg); c != nil {
		return gc.adoptPart(ctx, p, &seg, c, spec, n, r)
	}
	if len(seg.PendingCopies()) > 0 || len(gc.copies.unreadableDrives(&seg)) > 0 {
		r.Waiting++
		return ctxErr(ctx)
	}
	err = gc.proveStrayUnneeded(ctx, p, &seg)
	if err == nil {
		err = gc.deleteBlob(ctx, p, r)
	}
	return gc.skipOnError(ctx, p, err, r)
}

// strayOldEnough reports whether a part is too old to be an uncommitted write. Writes of this process are also
// protected by segmentLocks.
func (gc *collector) strayOldEnough(p *storedPart, skipDelay bool) bool {
	if skipDelay && p.blob.Created.Before(gc.started) {
		return true
	}
	return !p.blob.Created.After(gc.o.Ages().Cutoff(orphanDelay))
}

// proveStrayUnneeded returns nil if a segment is safe without the unrecorded part p.
func (gc *collector) proveStrayUnneeded(ctx context.Context, p *storedPart, seg *fsapi.Segment) error {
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
	if err := gc.copies.verifyPinned(ctx, seg, -1); err != nil {
		return err
	}
	if err := gc.o.Meta.Sync(ctx); err != nil { // the record must be durable first
		return err
	}
	now, err := gc.o.Meta.Segment(ctx, p.id)
	if err == nil && (p.isRecordedIn(&now) || len(now.PendingCopies()) > 0) {
		err = fsapi.Errorf(fsapi.Precondition, "segment %v has changed meanwhile", p.id)
	}
	return ignoreNotExist(err)
}

// findSlot finds an empty slot of a pending copy that p can fill. It returns the copy with p added, its spec and the
// slot's index, or nil.
func (gc *collector) findSlot(p *storedPart, seg *fsapi.Segment) (*fsapi.Placement, fsapi.CopySpec, int) {
	if st := gc.o.Drives.State(p.drive()); !st.Readable() || st.Leaving() {
		return nil, fsapi.CopySpec{}, 0
	}
	for _, w := range seg.PendingCopies() {
		if w.Tier != p.d.Info().Tier || (w.K > 0) != p.isShard || p.isShard && p.index >= w.K+w.M {
			continue
		}
		c := fsapi.Placement{Tier: w.Tier, K: w.K, M: w.M, Drives: make([]fsapi.DriveID, w.K+w.M)}
		if have := seg.FindCopy(w); have != nil {
			c = have.Clone()
		}
		if slices.Contains(c.Drives, p.drive()) || !p.isShard && c.Count() >= w.Replicas {
			continue
		}
		n := p.index
		if !p.isShard {
			n = len(c.Drives)
			c.Drives = append(c.Drives, 0)
		}
		if c.Drives[n] != 0 {
			continue
		}
		c.Drives[n] = p.drive()
		return &c, w, n
	}
	return nil, fsapi.CopySpec{}, 0
}

// adoptPart verifies a stray and adds it to the segment's record.
func (gc *collector) adoptPart(ctx context.Context, p *storedPart, seg *fsapi.Segment, c *fsapi.Placement, spec fsapi.CopySpec, n int, r *OrphanReport) error {
	err := gc.o.Store.VerifyPart(ctx, seg, c, n)
	if err == nil {
		added := singlePart(c, n)
		_, err = gc.o.Meta.ChangeSegment(ctx, seg.ID, func(s *fsapi.Segment) error {
			if !s.Condemned.IsZero() || !slices.ContainsFunc(s.PendingCopies(), spec.SameLayout) {
				return fsapi.Errorf(fsapi.Busy, "segment %v has changed meanwhile", s.ID)
			}
			if left := mergeParts(s, spec, added); left.Count() > 0 {
				return fsapi.Errorf(fsapi.Busy, "the place in segment %v was taken meanwhile", s.ID)
			}
			return nil
		})
	}
	if errors.Is(err, fsapi.Busy) || errors.Is(err, meta.ErrDriveLeft) {
		r.Waiting++
		return ctxErr(ctx)
	}
	if err != nil {
		return gc.skipOnError(ctx, p, err, r)
	}
	gc.o.Store.InvalidateLocation(seg.ID)
	r.Adopted++
	gc.counters.adopted.Add(1)
	gc.o.Log.Info("recorded an existing part of a pending copy", "segment", seg.ID, "drive", p.drive())
	return nil
}
