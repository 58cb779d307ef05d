package upkeep

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// A copy is one layout of a segment on one tier, and its parts are its replicas or shards. A pinned copy is one that
// may not be evicted. Surplus parts are those that no wanted copy needs.
//
// Placement always changes in this order: write the new parts, update the record, and only then delete unreferenced
// parts. Each operation re-reads the record in its transaction, so several may run on one segment; the loser of a slot
// removes its part again. No part is deleted while another operation writes to the segment (see segmentLocks), because
// that writer may accept an existing blob as its own.

// CompleteCopies writes the missing copies of a segment and, once none is missing, removes surplus ones. After an
// error, the parts that were written remain recorded.
func (m *copyManager) CompleteCopies(ctx context.Context, id fsapi.SegmentID) error {
	seg, err := m.o.Meta.Segment(ctx, id)
	if err != nil || !seg.Condemned.IsZero() {
		return ignoreNotExist(err)
	}
	var errs []error
	for _, spec := range seg.PendingCopies() {
		if err := m.fillCopy(ctx, &seg, spec); err != nil && (!spec.Evictable || seg.FindCopy(spec) != nil) { // see outcomeMissed
			errs = append(errs, err)
		}
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return m.dropSurplus(ctx, id)
}

// fillAlone is fillCopy for background work. It first waits for others who write that copy, and reads the record again, so
// that nothing is written twice. Copies to disks also wait for each other if they need a download: one is enough.
func (m *copyManager) fillAlone(ctx context.Context, seg *fsapi.Segment, spec fsapi.CopySpec, avoid ...fsapi.DriveID) error {
	keys := []string{fillKey(seg.ID, spec.Tier)}
	if m.bucketTermsOf(seg).download && !isBucketTier(m.o.Drives, spec.Tier) {
		keys = append(keys, fillKey(seg.ID, ""))
	}
	for _, key := range keys {
		unlock, err := m.filling.LockContext(ctx, key)
		if err != nil {
			return ctxErr(ctx)
		}
		defer unlock()
	}
	now, err := m.o.Meta.Segment(ctx, seg.ID)
	if err != nil || !now.Condemned.IsZero() || !slices.Contains(now.Want, spec) {
		return ignoreNotExist(err)
	}
	*seg = now
	return m.fillCopy(ctx, seg, spec, avoid...)
}

// fillKey is the key in copyManager.filling for a segment's copy on a tier, or with "" for its download.
func fillKey(id fsapi.SegmentID, tier string) string { return id.String() + tier }

// fillCopy writes and records the missing parts of one copy, on drives other than avoid. It updates seg.
func (m *copyManager) fillCopy(ctx context.Context, seg *fsapi.Segment, spec fsapi.CopySpec, avoid ...fsapi.DriveID) error {
	unlock, err := m.locks.lockForWrite(ctx, seg.ID)
	if err != nil {
		return err
	}
	defer unlock()
	return placeAgain(func() error {
		added, err := m.o.Store.FillCopy(ctx, seg, spec, append(m.unreadableDrives(seg), avoid...))
		if full := m.o.Store.Options().OnTierFull; full != nil && spec.Evictable && errors.Is(err, fsapi.NoSpace) {
			full(spec.Tier)
		}
		if added.Count() == 0 {
			return err
		}
		m.countParts(seg, &added)
		updated, rerr := m.recordParts(ctx, seg.ID, spec, added)
		if rerr != nil {
			return errors.Join(err, rerr)
		}
		*seg = updated
		return err
	})
}

// maxPlacements bounds the attempts of placeAgain.
const maxPlacements = 4

// placeAgain calls write, which chooses drives and records parts on them. It repeats the call at once if one of those
// drives, or the segment's record, has changed under it: a failed job would wait for failedJobRetry.
func placeAgain(write func() error) error {
	for try := 1; ; try++ {
		err := write()
		if try == maxPlacements || !errors.Is(err, meta.ErrDriveLeft) && !isMoved(err) && !errors.As(err, new(staleError)) {
			return err
		}
	}
}

// unreadableDrives returns the drives of a segment that are currently unreadable.
func (m *copyManager) unreadableDrives(seg *fsapi.Segment) []fsapi.DriveID {
	var ids []fsapi.DriveID
	for i := range seg.Copies {
		for _, d := range seg.Copies[i].Drives {
			if d != 0 && !m.o.Drives.State(d).Readable() {
				ids = append(ids, d)
			}
		}
	}
	return ids
}

// recordParts adds durable parts to a segment's record. It deletes the parts whose slot is taken, or all of them if the
// segment is gone or a drive has left. If the outcome of the commit is unknown, they stay. It continues despite
// cancellation so as not to leave strays. The caller holds the segment's write lock.
func (m *copyManager) recordParts(ctx context.Context, id fsapi.SegmentID, spec fsapi.CopySpec, added fsapi.Placement) (fsapi.Segment, error) {
	ctx, cancel := withCancelGrace(ctx)
	defer cancel()
	var rejected fsapi.Placement
	updated, err := m.o.Meta.ChangeSegment(ctx, id, func(seg *fsapi.Segment) error {
		if !seg.Condemned.IsZero() {
			return fsapi.Errorf(fsapi.NotExist, "segment %v is to be deleted", id)
		}
		rejected = mergeParts(seg, spec, added)
		return nil
	})
	m.o.Store.InvalidateLocation(id)
	switch {
	case errors.Is(err, fsapi.NotExist):
		m.discardParts(ctx, id, added)
		return updated, nil
	case errors.Is(err, meta.ErrDriveLeft):
		m.discardParts(ctx, id, added)
		return updated, err
	case err != nil: // it may have committed; if not, the orphan sweep removes the parts
		return updated, err
	}
	m.discardParts(ctx, id, rejected)
	return updated, nil
}

// discardParts deletes those of parts that the record does not list, despite cancellation. The caller holds the write
// lock. If the segment has other writers, it leaves the parts to the orphan sweep, because they may have accepted these
// blobs as their own.
func (m *copyManager) discardParts(ctx context.Context, id fsapi.SegmentID, parts fsapi.Placement) {
	if parts.Count() == 0 {
		return
	}
	unlock, ok := m.locks.tryUpgradeToDelete(id)
	if !ok {
		return
	}
	defer unlock()
	m.deleteSurplus(ctx, id, parts)
}

// mergeParts adds new parts to a copy of seg and returns those that have no free slot.
func mergeParts(seg *fsapi.Segment, spec fsapi.CopySpec, added fsapi.Placement) (rejected fsapi.Placement) {
	c := seg.FindCopy(spec)
	if c == nil {
		seg.Copies = append(seg.Copies, fsapi.Placement{Tier: spec.Tier, K: spec.K, M: spec.M, Drives: make([]fsapi.DriveID, spec.K+spec.M)})
		c = &seg.Copies[len(seg.Copies)-1]
	}
	rejected = fsapi.Placement{Tier: c.Tier, K: c.K, M: c.M, Drives: make([]fsapi.DriveID, len(added.Drives))}
	for n, d := range added.Drives {
		if d != 0 && (c.Sharded() && shardNameTaken(seg, c, n, d) || !mergePart(c, spec, n, d)) {
			rejected.Drives[n] = d
		}
	}
	c.Verified = time.Time{}
	return rejected
}

// shardNameTaken reports whether drive d holds shard n of a copy other than c. Both shards would have the same blob name.
func shardNameTaken(seg *fsapi.Segment, c *fsapi.Placement, n int, d fsapi.DriveID) bool {
	return seg.HasPartOn(true, n, d) && c.Drives[n] != d
}

// mergePart adds a part to c and reports whether c now lists it. A drive never holds two parts of a copy, although it
// may have been assigned another while this one was written.
func mergePart(c *fsapi.Placement, spec fsapi.CopySpec, n int, d fsapi.DriveID) bool {
	switch {
	case c.Sharded() && c.Drives[n] == 0 && !slices.Contains(c.Drives, d):
		c.Drives[n] = d
	case c.Sharded():
		return c.Drives[n] == d
	case slices.Contains(c.Drives, d):
	case c.Count() < spec.Replicas:
		c.Drives = append(c.Drives, d)
	default:
		return false
	}
	return true
}

// deleteSurplus deletes those of some parts that the durable record does not list. It leaves failures to the orphan
// sweep. The caller holds the delete lock.
func (m *copyManager) deleteSurplus(ctx context.Context, id fsapi.SegmentID, parts ...fsapi.Placement) {
	ctx, cancel := withCancelGrace(ctx)
	defer cancel()
	if _, err := m.deleter().Delete(ctx, blob.Surplus, id, blob.PartsOf(0, parts...)...); err != nil {
		m.o.Log.Debug("surplus parts are left to the orphan sweep", "segment", id, "err", err)
	}
}

// dropSurplus removes the parts that no wanted copy needs. It does nothing while a copy is pending. The remaining parts
// of a pinned copy are verified first (deletion fails closed, D4, D5): an earlier verification does not count, since
// the surplus may by now be the only good copy.
func (m *copyManager) dropSurplus(ctx context.Context, id fsapi.SegmentID) error {
	seg, err := m.o.Meta.Segment(ctx, id)
	if err != nil {
		return ignoreNotExist(err)
	}
	if len(seg.SurplusCopies()) == 0 {
		return nil
	}
	if len(seg.PendingCopies()) > 0 {
		// The surplus stands in for the copy that is still missing.
		return nil
	}
	if !seg.Condemned.IsZero() {
		// Collect deletes the whole segment.
		return nil
	}
	if m.sortHealthyFirst(&seg) {
		seg, err = m.o.Meta.ChangeSegment(ctx, id, func(seg *fsapi.Segment) error {
			m.sortHealthyFirst(seg)
			return nil
		})
		if err != nil {
			return ignoreNotExist(err)
		}
	}
	proof, err := m.verifyRemaining(ctx, &seg)
	if err != nil {
		return err
	}
	verified := seg.FindCopy(proof).Drives
	return m.dropParts(ctx, id, func(seg *fsapi.Segment) ([]fsapi.Placement, error) {
		// The order of the replicas decides which ones remain. If it has changed, or must because a drive is leaving, those
		// are not the ones that were read back.
		changed := fsapi.Errorf(fsapi.Busy, "segment %v has changed meanwhile", id)
		if reordered := m.sortHealthyFirst(seg); reordered {
			return nil, changed
		}
		if len(seg.PendingCopies()) > 0 || !m.stillHolds(seg, proof) {
			return nil, changed
		}
		if !slices.Equal(seg.FindCopy(proof).Drives, verified) {
			return nil, changed
		}
		removed := splitSurplus(seg)
		if !m.stillHolds(seg, proof) {
			// The copy was complete only with its surplus replicas.
			return nil, changed
		}
		return removed, nil
	})
}

// sortHealthyFirst orders replicas by their health and that of their drives, because surplus replicas are cut from the end. It
// reports whether the order changed.
func (m *copyManager) sortHealthyFirst(seg *fsapi.Segment) (changed bool) {
	rank := func(id fsapi.DriveID) int {
		barred := m.o.Drives.Withheld(id) // first: the bar is lifted after the new state is set
		switch st := m.o.Drives.State(id); {
		case barred || !st.Readable():
			return 4
		case slices.Contains(m.o.Damage.Confirmed(seg.ID), id):
			return 3
		case st == drive.Suspect:
			return 2
		case st.Leaving():
			return 1
		}
		return 0
	}
	for i := range seg.Copies {
		c := &seg.Copies[i]
		by := func(a, b fsapi.DriveID) int { return rank(a) - rank(b) }
		if c.Sharded() || slices.IsSortedFunc(c.Drives, by) {
			continue
		}
		c.Drives = slices.Clone(c.Drives)
		slices.SortStableFunc(c.Drives, by)
		changed = true
	}
	return changed
}

// dropParts lets fn remove parts from a segment's record, syncs, and then deletes them. It returns fsapi.Busy if the
// segment is locked. If one of the segment's drives is barred or changes its state before the commit, fn runs again.
func (m *copyManager) dropParts(ctx context.Context, id fsapi.SegmentID, fn func(seg *fsapi.Segment) ([]fsapi.Placement, error)) error {
	unlock, ok := m.locks.tryLockForDelete(id)
	if !ok {
		return fsapi.Errorf(fsapi.Busy, "parts of segment %v are being written", id)
	}
	defer unlock()
	removed, err := m.unrecordParts(meta.Dropping(ctx), id, fn)
	if err == nil {
		m.deleteSurplus(ctx, id, removed...)
	}
	return err
}

// unrecordParts lets fn remove parts from a segment's record and syncs. The sync continues despite cancellation so that
// the caller can still delete the parts.
func (m *copyManager) unrecordParts(ctx context.Context, id fsapi.SegmentID, fn func(seg *fsapi.Segment) ([]fsapi.Placement, error)) (removed []fsapi.Placement, err error) {
	_, err = m.o.Meta.ChangeSegment(ctx, id, func(seg *fsapi.Segment) (err error) {
		removed, err = fn(seg)
		return err
	})
	if err != nil {
		return nil, err
	}
	m.o.Store.InvalidateLocation(id)
	ctx, cancel := withCancelGrace(ctx)
	defer cancel()
	return removed, m.o.Meta.Sync(ctx)
}

// cancelGrace bounds how long a cancelled operation may take to finish, so that a stalled metadata log cannot block shutdown.
const cancelGrace = 10 * time.Second

// withCancelGrace returns a context that is cancelled cancelGrace after ctx, or by end.
func withCancelGrace(ctx context.Context) (longer context.Context, end func()) {
	longer, cancel := context.WithCancel(context.WithoutCancel(ctx))
	stop := context.AfterFunc(ctx, func() { time.AfterFunc(cancelGrace, cancel) })
	return longer, func() { stop(); cancel() }
}

// splitSurplus removes from seg the parts that no wanted copy needs, and returns them.
func splitSurplus(seg *fsapi.Segment) (removed []fsapi.Placement) {
	var keep []fsapi.Placement
	for _, c := range seg.Copies {
		i := slices.IndexFunc(seg.Want, func(w fsapi.CopySpec) bool { return c.MatchesLayout(w) })
		switch {
		case i < 0:
			removed = append(removed, c)
		case !c.Sharded() && len(c.Drives) > seg.Want[i].Replicas:
			n := seg.Want[i].Replicas
			more := c.Clone()
			more.Drives = more.Drives[n:]
			removed = append(removed, more)
			c.Drives = slices.Clone(c.Drives[:n])
			keep = append(keep, c)
		default:
			keep = append(keep, c)
		}
	}
	seg.Copies = keep
	return removed
}

// stillHolds reports whether the pinned copy that the caller has just read back is still wanted, usable and unchanged.
func (m *copyManager) stillHolds(seg *fsapi.Segment, proof fsapi.CopySpec) bool {
	return m.proofHolds(seg, evictionProof{proof, proof})
}

// usablePinned returns the copy for w if it is pinned, complete, currently readable and on a tier colder than rank.
// Otherwise it returns nil.
func (m *copyManager) usablePinned(seg *fsapi.Segment, w fsapi.CopySpec, rank int) *fsapi.Placement {
	if w.Evictable || fsapi.TierRank(w.Tier) <= rank {
		return nil
	}
	return m.usableCopy(seg, w)
}

// isAvailable reports whether healthy drives hold enough parts of c to read it. A verified copy is useless while its
// bucket is unreachable. A barred drive does not count: its removal has checked that no data depends on it.
func (m *copyManager) isAvailable(c *fsapi.Placement) bool {
	unreliable := blob.Unreliable(m.o.Drives)
	return tolerance.Spare(c, func(id fsapi.DriveID) bool { return m.o.Drives.Withheld(id) || unreliable(id) }) >= 0
}

// verifyPinned reads back a pinned copy.
func (m *copyManager) verifyPinned(ctx context.Context, seg *fsapi.Segment) error {
	_, err := m.verifyAnyPinned(ctx, seg, func(_ fsapi.CopySpec, c *fsapi.Placement) error { return readBack(ctx, &m.o, seg, c) })
	return err
}

// readBack verifies a copy, and updates the damage register, so that status and the heal job learn the result.
func readBack(ctx context.Context, o *Options, seg *fsapi.Segment, c *fsapi.Placement) error {
	err := o.Store.VerifyCopy(ctx, seg, c)
	for n, d := range c.Drives {
		cause := err
		if fsapi.IsDamage(err) && len(c.Drives) > 1 {
			cause = o.Store.VerifyPart(ctx, seg, c, n)
		}
		if err == nil {
			o.Damage.Clear(ctx, seg.ID, d)
		} else if fsapi.IsDamage(cause) {
			o.Damage.Add(ctx, seg.ID, d, damage.ByRead, cause)
		}
	}
	return err
}

// verifyAnyPinned tries verify on the usable pinned copies, and marks and returns the first that
// passes. An earlier verification never counts: the copy may have rotted since. It returns fsapi.Busy if there is none to try.
func (m *copyManager) verifyAnyPinned(ctx context.Context, seg *fsapi.Segment, verify func(fsapi.CopySpec, *fsapi.Placement) error) (proof fsapi.CopySpec, err error) {
	var errs []error
	for _, w := range seg.Want {
		c := m.usablePinned(seg, w, -1)
		if c == nil {
			continue
		}
		err := verify(w, c)
		if err == nil {
			return w, m.markVerified(ctx, seg, w, c)
		}
		errs = append(errs, err)
	}
	if len(errs) == 0 {
		return proof, fsapi.Errorf(fsapi.Busy, "segment %v has no complete pinned copy that can be read now", seg.ID)
	}
	return proof, errors.Join(errs...)
}

// verifyRemaining reads back the parts of a pinned copy that will remain without the surplus. It repairs those that
// are bad, and the known damage in all other remaining copies.
func (m *copyManager) verifyRemaining(ctx context.Context, seg *fsapi.Segment) (proof fsapi.CopySpec, err error) {
	after := *seg
	splitSurplus(&after)
	for _, d := range m.o.Damage.Confirmed(seg.ID) {
		if !hasPartOn(&after, d) {
			continue
		}
		if err := m.o.Store.Repair(ctx, seg.ID, d); err != nil {
			return proof, err
		}
		m.o.Damage.Clear(ctx, seg.ID, d)
	}
	return m.verifyAnyPinned(ctx, seg, func(w fsapi.CopySpec, c *fsapi.Placement) error {
		remaining := c.Clone()
		if !c.Sharded() {
			remaining.Drives = remaining.Drives[:w.Replicas]
		}
		err := m.o.Store.VerifyCopy(ctx, seg, &remaining)
		if errors.Is(err, fsapi.Corrupt) || errors.Is(err, fsapi.NotExist) {
			err = m.repairCopy(ctx, seg, &remaining)
		}
		return err
	})
}

// repairCopy repairs the bad parts of a copy and verifies it again.
func (m *copyManager) repairCopy(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement) error {
	for _, d := range c.Drives {
		if err := m.o.Store.Repair(ctx, seg.ID, d); err != nil {
			return err
		}
	}
	return m.o.Store.VerifyCopy(ctx, seg, c)
}

// markVerified records that a copy was verified. It returns fsapi.Busy if the copy has moved since.
func (m *copyManager) markVerified(ctx context.Context, seg *fsapi.Segment, w fsapi.CopySpec, old *fsapi.Placement) error {
	at := m.o.Clock.Now()
	updated, err := m.o.Meta.ChangeSegment(ctx, seg.ID, func(s *fsapi.Segment) error {
		c := s.FindCopy(w)
		if c == nil || !slices.Equal(c.Drives, old.Drives) {
			return fsapi.Errorf(fsapi.Busy, "segment %v was moved while it was read back", seg.ID)
		}
		c.Verified = at
		return nil
	})
	if err == nil {
		*seg = updated
	}
	return err
}

// Evict removes the evictable copy on a tier after verifying a copy that remains (verify before evicting, D5). It
// returns fsapi.Busy if no colder pinned copy is available, or if the tier has no copy to evict. See also KeepEvicted.
func (m *copyManager) Evict(ctx context.Context, id fsapi.SegmentID, tier string) error {
	seg, err := m.o.Meta.Segment(ctx, id)
	if err != nil {
		return err
	}
	evictable := func(seg *fsapi.Segment) int {
		return slices.IndexFunc(seg.Copies, func(c fsapi.Placement) bool { return c.Tier == tier && isEvictable(seg, &c) })
	}
	if evictable(&seg) < 0 { // not worth a download
		return fsapi.Errorf(fsapi.Busy, "segment %v has no evictable copy on tier %s", id, tier)
	}
	if laneOf(tier) < laneOf(catchUpTier) && len(m.colderPinned(&seg, tier)) > 0 {
		m.demote(ctx, &seg)
	}
	proof, err := m.proveEviction(ctx, &seg, tier)
	if err != nil {
		return err
	}
	err = m.dropParts(ctx, id, func(seg *fsapi.Segment) ([]fsapi.Placement, error) {
		at := evictable(seg)
		if at < 0 || !m.proofHolds(seg, proof) {
			return nil, fsapi.Errorf(fsapi.Busy, "segment %v has no evictable copy on tier %s beside a pinned and a verified one", id, tier)
		}
		if tier == catchUpTier {
			m.evictions.last.Store(m.o.Clock.Now().UnixNano())
		}
		removed := []fsapi.Placement{seg.Copies[at]}
		seg.Copies = slices.Delete(seg.Copies, at, at+1)
		return removed, nil
	})
	if err == nil {
		m.counters.evicted.Add(1)
		m.counters.bytesEvicted.Add(uint64(seg.Size))
	}
	return err
}

// MoveOff moves a segment's parts from one drive to another of the same tier. If the old drive is reachable, it reads the
// new parts back and deletes the old ones. If to is 0, it chooses the target, and evicts an evictable copy instead of moving
// it where possible. It returns fsapi.NoSpace if no drive can take a part, and meta.ErrDriveLeft if to is leaving or is
// removed meanwhile.
func (m *copyManager) MoveOff(ctx context.Context, id fsapi.SegmentID, from, to fsapi.DriveID) error {
	move := func() error {
		seg, err := m.o.Meta.Segment(ctx, id)
		contended := false
		if err == nil && len(seg.SurplusCopies()) > 0 { // the part may be surplus
			contended = errors.Is(m.CompleteCopies(ctx, id), fsapi.Busy)
			seg, err = m.o.Meta.Segment(ctx, id)
		}
		if err != nil || !seg.Condemned.IsZero() {
			return ignoreNotExist(err)
		}
		for i := range seg.Copies {
			c := &seg.Copies[i]
			for n, d := range c.Drives {
				if d != from {
					continue
				}
				if to == 0 && isEvictable(&seg, c) && m.Evict(ctx, id, c.Tier) == nil {
					break
				}
				if err := m.movePart(ctx, &seg, c, n, to); err != nil {
					if to == 0 && (contended || m.hasChanged(ctx, &seg)) { // the part may need no new drive any more
						return staleError{err}
					}
					return err
				}
			}
		}
		return nil
	}
	if to != 0 {
		return move()
	}
	return placeAgain(move)
}

// hasChanged reports whether a segment's wanted copies or drives differ from those in was.
func (m *copyManager) hasChanged(ctx context.Context, was *fsapi.Segment) bool {
	now, err := m.o.Meta.Segment(ctx, was.ID)
	sameDrives := func(a, b fsapi.Placement) bool { return slices.Equal(a.Drives, b.Drives) }
	return err == nil && (!slices.Equal(now.Want, was.Want) || !slices.EqualFunc(now.Copies, was.Copies, sameDrives))
}

// staleError marks the failure of a step that raced with another one on the same segment, so that placeAgain repeats it.
type staleError struct{ error }

// Unwrap returns the failure.
func (e staleError) Unwrap() error { return e.error }

func isEvictable(seg *fsapi.Segment, c *fsapi.Placement) bool {
	return slices.ContainsFunc(seg.Want, func(w fsapi.CopySpec) bool { return c.MatchesLayout(w) && w.Evictable })
}

func (m *copyManager) movePart(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement, n int, to fsapi.DriveID) error {
	unlock, err := m.locks.lockForWrite(ctx, seg.ID)
	if err != nil {
		return err
	}
	defer unlock()
	target, err := m.chooseTarget(ctx, seg, c, n, to)
	if err != nil {
		return err
	}
	next := c.Clone()
	next.Drives[n] = target.Info().ID
	// A rebuild deletes nothing, and must not wait for a check. If its drive returns, the orphan sweep makes that check.
	deletesOld := m.o.Drives.State(c.Drives[n]).Readable()
	err = m.o.Store.CopyPart(ctx, seg, c, n, target)
	if err == nil && deletesOld {
		if err = m.readBackNewPart(ctx, seg, &next, n); err != nil {
			m.discardParts(ctx, seg.ID, singlePart(&next, n))
		}
	}
	if err != nil {
		if _, detached := m.o.Drives.Drive(target.Info().ID); detached != nil { // its removal has closed it
			return errors.Join(err, meta.ErrDriveLeft)
		}
		return err
	}
	m.counters.partsCopied.Add(1)
	m.counters.bytesCopied.Add(uint64(blob.PartSize(seg.Size, c, n)))
	removed, err := m.unrecordParts(ctx, seg.ID, func(s *fsapi.Segment) ([]fsapi.Placement, error) {
		return replacePart(s, c, n, next.Drives[n])
	})
	switch {
	case err == nil && deletesOld:
		m.discardParts(ctx, seg.ID, removed[0])
	case errors.Is(err, fsapi.Busy), errors.Is(err, fsapi.NotExist), errors.Is(err, fsapi.Interrupted), errors.Is(err, meta.ErrDriveLeft):
		m.discardParts(ctx, seg.ID, singlePart(&next, n))
	}
	return err // after any other error the new part may be recorded
}

// readBackNewPart verifies a part that is about to take the place of stored data (D35). It is not on record yet, so its
// damage is reported as a failed write.
func (m *copyManager) readBackNewPart(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement, n int) error {
	err := m.o.Store.VerifyPart(ctx, seg, c, n)
	if fsapi.IsDamage(err) {
		return fsapi.Errorf(fsapi.IO, "a drive does not return what was just written to it: check its disk and cable: %v", err)
	}
	return err
}

// singlePart returns c with all parts but the n-th cleared.
func singlePart(c *fsapi.Placement, n int) fsapi.Placement {
	one := fsapi.Placement{Tier: c.Tier, K: c.K, M: c.M, Drives: make([]fsapi.DriveID, len(c.Drives))}
	one.Drives[n] = c.Drives[n]
	return one
}

// replacePart records drive to as the holder of part n and returns the old part. It returns a movedError if that part
// has changed since before was read.
func replacePart(s *fsapi.Segment, before *fsapi.Placement, n int, to fsapi.DriveID) ([]fsapi.Placement, error) {
	for i := range s.Copies {
		c := &s.Copies[i]
		if c.Tier != before.Tier || c.K != before.K || c.M != before.M || !s.Condemned.IsZero() {
			continue
		}
		at := n
		if !c.Sharded() {
			at = slices.Index(c.Drives, before.Drives[n])
		}
		if at < 0 || c.Drives[at] != before.Drives[n] || slices.Contains(c.Drives, to) {
			break
		}
		old := singlePart(c, at)
		c.Drives = slices.Clone(c.Drives)
		c.Drives[at] = to
		c.Verified = time.Time{}
		return []fsapi.Placement{old}, nil
	}
	return nil, &movedError{s.ID}
}

// movedError reports that a concurrent operation changed the placement of a segment.
type movedError struct{ id fsapi.SegmentID }

func (e *movedError) Error() string {
	return fmt.Sprintf("segment %v was moved by another step meanwhile", e.id)
}

// Unwrap returns fsapi.Busy.
func (e *movedError) Unwrap() error { return fsapi.Busy }

func isMoved(err error) bool {
	var moved *movedError
	return errors.As(err, &moved)
}

// chooseTarget returns the drive to move part n of c to. If to is not 0, it only validates that choice.
func (m *copyManager) chooseTarget(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement, n int, to fsapi.DriveID) (drive.Drive, error) {
	from := c.Drives[n]
	if to == 0 {
		avoid := []fsapi.DriveID{from}
		for i := range seg.Copies {
			if o := &seg.Copies[i]; c.Sharded() && o.Sharded() && n < len(o.Drives) {
				avoid = append(avoid, o.Drives[n])
			}
		}
		for _, d := range c.Drives {
			// The replacement of a dead drive is kept for that drive's part, which might find no other place.
			if d != from && d != 0 && !m.o.Drives.State(d).Readable() {
				if next := m.o.ReplacementOf(d); next != 0 {
					avoid = append(avoid, next)
				}
			}
		}
		return m.o.Store.ChooseNewDrive(ctx, seg, c, avoid)
	}
	if slices.Contains(c.Drives, to) || seg.HasPartOn(c.Sharded(), n, to) {
		return nil, fsapi.Errorf(fsapi.Exist, "drive %v holds a part of segment %v already", to, seg.ID)
	}
	if m.o.Drives.State(to).Leaving() {
		return nil, fmt.Errorf("move segment %v to drive %v: %w", seg.ID, to, meta.ErrDriveLeft)
	}
	return m.o.Drives.Drive(to)
}
