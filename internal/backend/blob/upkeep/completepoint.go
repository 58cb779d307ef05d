package upkeep

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// A colder tier gets the metadata within seconds, but the data at the pace of its line. Its complete point is the last state
// for which it has both, and a recovery from that tier restores it (D34).
//
// The point moves in rounds, as a replica does with 'zfs send'. A round marks a batch, and lists the segments that the
// tier still lacks of that state. They are copied even if they die meanwhile. Segments that are written and die between two marks
// are not, so a file that is rewritten faster than the line delays a round by no more than its size. When the list is empty,
// the mark is recorded as a point. It is confirmed once a drive of the tier has that record, and can restore the mark.

// tierPoints is what is known of one tier.
type tierPoints struct {
	points []point // oldest first; only the first may be confirmed
	round  *round  // nil: none is running; never changed in place

	settled  bool      // the newest mark has every change up to the count writes
	writes   uint64    // meta.Trackers.FileWrites
	progress time.Time // when a round last began after none, or got further
	gaveUp   bool      // for space, and there has been no point since
	fullTier string    // with gaveUp, the tier that needed the space
}

// point is a recorded meta.CompletePoint.
type point struct {
	meta.CompletePoint
	// after is a batch that the state is certainly not older than. That is 0 after a start, since a restore numbers the batches again.
	after  meta.Seq
	record meta.Seq      // a batch that has its record
	on     fsapi.DriveID // a drive that has been seen to restore it; 0: none
}

func (p *point) confirmed() bool { return p.on != 0 }

// round is a marked state whose data is being copied.
type round struct {
	meta.CompletePoint                   // without an epoch
	pending            []fsapi.SegmentID // ascending; those at the front are known to lack their copy
	backfills          bool              // some of them are older than the copy that they lack
}

// maxPoints bounds the points of a tier that wait for their confirmation.
const maxPoints = 8

// laggingTiers are those that can follow a hotter one.
func laggingTiers() []string { return fsapi.Tiers()[1:] }

// lacksCopy reports whether a segment lacks a copy that a complete point of a tier needs: a pinned one on that tier, or else
// any on it or on a colder one. So a NAS that evicts is complete together with the bucket behind it.
func lacksCopy(s *fsapi.Segment, tier string) bool {
	rank, wanted, pinned := fsapi.TierRank(tier), false, false
	for _, w := range s.Want {
		wanted = wanted || fsapi.TierRank(w.Tier) >= rank
		pinned = pinned || w.Tier == tier && !w.Evictable
	}
	return wanted && !slices.ContainsFunc(s.Copies, func(c fsapi.Placement) bool {
		return c.Readable() && (c.Tier == tier || !pinned && fsapi.TierRank(c.Tier) > rank)
	})
}

// view returns the state of all tiers, which the caller must not change; nil before the first step.
func (k *pointKeeper) view() map[string]tierPoints {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.tiers
}

// change calls fn with a copy of each tier's state, and publishes the results, also after an error.
func (k *pointKeeper) change(ctx context.Context, fn func(tier string, t *tierPoints) error) error {
	if k.o.MetadataCopies == nil {
		return nil
	}
	unlock, err := k.stepMu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if k.view() == nil {
		if err := k.load(ctx); err != nil {
			return err
		}
	}
	for _, tier := range laggingTiers() {
		t := k.view()[tier]
		t.points = slices.Clone(t.points)
		err := fn(tier, &t)
		k.publish(tier, t)
		if err != nil {
			return err
		}
	}
	return nil
}

// publish replaces the state of a tier. REQUIRES stepMu.
func (k *pointKeeper) publish(tier string, t tierPoints) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.tiers = maps.Clone(k.tiers)
	k.tiers[tier] = t
}

// load reads the recorded points. REQUIRES stepMu.
func (k *pointKeeper) load(ctx context.Context) error {
	tiers := map[string]tierPoints{}
	for _, tier := range laggingTiers() {
		list, err := k.o.Meta.CompletePoints(ctx, tier)
		if err != nil && !errors.Is(err, fsapi.Corrupt) { // the next round replaces a malformed record
			return err
		}
		t := tierPoints{progress: k.o.Clock.Now()}
		for _, p := range list {
			t.points = append(t.points, point{CompletePoint: p, record: meta.Seq(k.o.MetadataCopies.LastSeq())})
		}
		tiers[tier] = t
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.tiers = tiers
	return nil
}

// store records t.points, and returns the batch that does.
func (k *pointKeeper) store(ctx context.Context, tier string, t *tierPoints) (meta.Seq, error) {
	var list []meta.CompletePoint
	for _, p := range t.points {
		list = append(list, p.CompletePoint)
	}
	return k.o.Meta.PutCompletePoints(ctx, tier, list)
}

// drivesOf returns the open drives of a tier.
func (k *pointKeeper) drivesOf(tier string) (ids []fsapi.DriveID) {
	for _, d := range k.o.Drives.All() {
		if i := d.Info(); i.Tier == tier {
			ids = append(ids, i.ID)
		}
	}
	return ids
}

// lags reports whether a tier needs complete points: a policy names it, a hotter one has drives, and its own get the log.
// Absent drives count.
func (k *pointKeeper) lags(ctx context.Context, tier string) (bool, error) {
	recs, err := k.o.Meta.Drives(ctx)
	if err != nil {
		return false, err
	}
	var own, hotter bool
	for _, rec := range recs {
		hotter = hotter || fsapi.TierRank(rec.Tier) < fsapi.TierRank(tier)
		own = own || rec.Tier == tier && k.takesLog(ctx, rec.ID)
	}
	if !own || !hotter {
		return false, nil
	}
	return k.o.Meta.UsesTier(ctx, tier)
}

// takesLog reports whether a drive gets the log of the metadata whenever it is present.
func (k *pointKeeper) takesLog(ctx context.Context, id fsapi.DriveID) bool {
	return !errors.Is(k.o.MetadataCopies.Restores(ctx, id, 0, 0), fsapi.NotSupported)
}

// step ends the rounds that have nothing left to copy, and confirms the points that the drives have. It calls no drive.
func (k *pointKeeper) step(ctx context.Context) error {
	return k.change(ctx, func(tier string, t *tierPoints) error {
		if err := k.confirm(ctx, tier, t); err != nil {
			return err
		}
		return k.continueRound(ctx, tier, t)
	})
}

// confirm makes the newest point that a staying drive of the tier can restore the first one. It drops those that none ever will.
func (k *pointKeeper) confirm(ctx context.Context, tier string, t *tierPoints) error {
	if len(t.points) == 0 {
		return nil
	}
	recs, err := k.o.Meta.Drives(ctx)
	if err != nil {
		return err
	}
	ids := k.staying(ctx, recs, tier)
	if len(ids) == 0 {
		ids = k.drivesOf(tier)
	}
	for i := len(t.points) - 1; i >= 0 && !slices.Contains(ids, t.points[i].on); i-- {
		p := &t.points[i]
		if !slices.ContainsFunc(recs, func(rec meta.DriveRecord) bool { return rec.ID == p.on }) {
			p.on = 0
		}
		on, err := k.checkPoint(ctx, ids, p)
		if err != nil && i == 0 && !p.confirmed() { // as after a start: it may be on a leaving drive
			on, err = k.checkPoint(ctx, k.drivesOf(tier), p)
		}
		switch {
		case err == nil:
			p.on = on
			t.points, t.gaveUp, t.progress = t.points[i:], false, k.o.Clock.Now()
			return nil
		case errors.Is(err, fsapi.NotExist): // they are new, or were far behind, and went on from a later checkpoint
			t.settled = t.settled && (t.round != nil || i < len(t.points)-1)
			if !p.confirmed() { // otherwise it holds as long as the leaving drive is there
				t.points = slices.Delete(t.points, i, i+1)
			}
		}
	}
	return nil
}

// staying returns the drives of a tier that take the log and are not being emptied, reachable or not.
func (k *pointKeeper) staying(ctx context.Context, recs []meta.DriveRecord, tier string) (ids []fsapi.DriveID) {
	for _, rec := range recs {
		if rec.Tier == tier && !k.isLeaving(rec.ID) && k.takesLog(ctx, rec.ID) {
			ids = append(ids, rec.ID)
		}
	}
	return ids
}

func (k *pointKeeper) isLeaving(id fsapi.DriveID) bool {
	return k.o.Drives.State(id).Leaving() || k.o.Leaving != nil && k.o.Leaving(id)
}

// checkPoint returns one of some drives that has the record of a point, and can restore it. It returns fsapi.NotExist if
// all that are open have the record, and none can.
func (k *pointKeeper) checkPoint(ctx context.Context, ids []fsapi.DriveID, p *point) (fsapi.DriveID, error) {
	copies, open, missed := k.o.MetadataCopies, 0, 0
	for _, id := range ids {
		if _, err := k.o.Drives.Drive(id); err != nil || !k.takesLog(ctx, id) {
			continue
		}
		if open++; copies.Lacks(id, uint64(p.record)) != nil {
			continue
		}
		err := copies.Restores(ctx, id, p.Epoch, p.Seq)
		if err == nil {
			return id, nil
		}
		if errors.Is(err, fsapi.NotExist) {
			missed++
		}
	}
	if missed > 0 && missed == open {
		return 0, fsapi.NotExist
	}
	return 0, fsapi.Busy
}

// continueRound passes over the segments that have their copy, and records the point after the last. It abandons a round that
// cannot end.
func (k *pointKeeper) continueRound(ctx context.Context, tier string, t *tierPoints) error {
	if t.round == nil {
		return nil
	}
	r := *t.round
	for t.round = &r; len(r.pending) > 0; r.pending, t.progress = r.pending[1:], k.o.Clock.Now() {
		s, live, err := k.o.Meta.SegmentState(ctx, r.pending[0])
		switch {
		case ignoreNotExist(err) != nil:
			return err
		case err == nil && !lacksCopy(&s.Segment, tier):
		case err != nil, !s.Condemned.IsZero(), live == 0 && !hasIntactCopy(&k.o, &s.Segment):
			t.round, t.settled = nil, false
			return nil
		case !k.isBeyondRepair(&s.Segment):
			return nil
		}
	}
	if r.Epoch = k.o.MetadataCopies.Epoch(); r.Epoch == 0 {
		return nil
	}
	next := *t
	next.points = append(slices.Clip(t.points), point{CompletePoint: r.CompletePoint, after: r.Seq})
	record, err := k.store(ctx, tier, &next)
	if err == nil {
		next.points[len(next.points)-1].record = record
		t.points, t.round = next.points, nil
	}
	return err
}

// isBeyondRepair reports whether a segment stays unreadable even if all its drives return. Status reports its files as lost,
// and they must not keep all others from getting a newer point.
func (k *pointKeeper) isBeyondRepair(s *fsapi.Segment) bool {
	return !tolerance.Readable(s.Copies, tolerance.Without(k.o.Damage.Confirmed(s.ID)...))
}

// writeback says what had reached the metadata before a mark.
type writeback struct {
	at     time.Time // everything that was written before
	writes uint64    // meta.Trackers.FileWrites afterwards
}

// begin begins a round on each lagging tier that has none and that due selects, and ends it if nothing is pending. A nil flushed
// leaves the point with the time of the previous one. REQUIRES collector.mu, so that nothing is condemned between the
// mark and the list.
func (k *pointKeeper) begin(ctx context.Context, flushed *writeback, due func(tier string, t *tierPoints) bool) error {
	var marked *meta.CompletePoint // shared by the tiers
	var dead map[fsapi.SegmentID]bool
	return k.change(ctx, func(tier string, t *tierPoints) error {
		if t.round != nil || len(t.points) >= maxPoints || !due(tier, t) {
			return nil
		}
		lags, err := k.lags(ctx, tier)
		if err == nil && !lags {
			err = k.forget(ctx, tier, t)
		}
		if err == nil && lags && marked == nil {
			marked, dead, err = k.mark(ctx)
		}
		if err != nil || !lags {
			return err
		}
		r := &round{CompletePoint: *marked}
		if flushed != nil {
			r.Time = flushed.at
		} else if n := len(t.points); n > 0 {
			r.Time = t.points[n-1].Time
		}
		t.round = r
		k.publish(tier, *t) // the log must keep the mark from now on
		listed := *r
		if err := k.listPending(ctx, tier, &listed, dead); err != nil {
			t.round = nil
			return err
		}
		if flushed != nil {
			if t.settled {
				t.progress = k.o.Clock.Now()
			}
			t.settled, t.writes = true, flushed.writes
		}
		t.round = &listed
		return k.continueRound(ctx, tier, t)
	})
}

// forget drops the points and the round of a tier.
func (k *pointKeeper) forget(ctx context.Context, tier string, t *tierPoints) error {
	if len(t.points) > 0 {
		if _, err := k.store(ctx, tier, &tierPoints{}); err != nil {
			return err
		}
	}
	*t = tierPoints{progress: k.o.Clock.Now()}
	return nil
}

// markPartial records that the points and rounds so far were made under other policies, and so may lack files that the present
// ones cover. It asks for a further round.
func (k *pointKeeper) markPartial(ctx context.Context) error {
	return k.change(ctx, func(tier string, t *tierPoints) (err error) {
		if t.settled = false; t.round != nil {
			r := *t.round
			r.Partial, t.round = true, &r
		}
		if !slices.ContainsFunc(t.points, func(p point) bool { return !p.Partial }) {
			return nil
		}
		for i := range t.points {
			t.points[i].Partial = true
		}
		_, err = k.store(ctx, tier, t)
		return err
	})
}

// mark marks a batch, and returns it with segments that it certainly does not need.
func (k *pointKeeper) mark(ctx context.Context) (p *meta.CompletePoint, dead map[fsapi.SegmentID]bool, err error) {
	dead = map[fsapi.SegmentID]bool{}
	err = k.index.read(ctx, func() {
		for id := range k.index.sets[classDead] {
			dead[id] = true
		}
	})
	if err != nil {
		return nil, nil, err
	}
	rechecks, err := k.o.Meta.Rechecks(ctx, meta.Recheck{}, 1)
	if err != nil {
		return nil, nil, err
	}
	seq, err := k.o.Meta.MarkPoint(ctx)
	return &meta.CompletePoint{Seq: seq, Partial: len(rechecks) > 0}, dead, err
}

// listPending fills r.pending, and has those segments copied without waiting to be merged: a merge would leave out the frames that
// have died since the mark.
func (k *pointKeeper) listPending(ctx context.Context, tier string, r *round, dead map[fsapi.SegmentID]bool) error {
	var failed error
	err := k.o.Meta.Pending(ctx, fsapi.SegmentID{}, func(p meta.Pending) bool {
		if dead[p.Segment] {
			return true
		}
		s, err := k.o.Meta.Segment(ctx, p.Segment)
		if failed = ignoreNotExist(err); err == nil && lacksCopy(&s, tier) {
			r.pending, r.backfills = append(r.pending, s.ID), r.backfills || !p.Since.Equal(s.Created)
			k.copies.gathering.release(k.o.Clock.Now(), s.ID)
		}
		return failed == nil
	})
	return errors.Join(err, failed)
}

// awaiting returns the tiers whose round needs a copy of a segment.
func (k *pointKeeper) awaiting(s *fsapi.Segment) (tiers []string) {
	for tier, t := range k.view() {
		if t.round == nil || !s.Condemned.IsZero() {
			continue
		}
		if _, listed := slices.BinarySearchFunc(t.round.pending, s.ID, compareIDs); listed && lacksCopy(s, tier) {
			tiers = append(tiers, tier)
		}
	}
	return tiers
}

// needs reports whether a tier must keep what is known to be dead only from a batch on.
func (k *pointKeeper) needs(tier string, deadAt meta.Seq) bool {
	all := k.view()
	for _, hotter := range slices.Backward(fsapi.Tiers()[:fsapi.TierRank(tier)+1]) {
		switch t := all[hotter]; {
		case len(t.points) > 0 && t.points[0].confirmed():
			return t.points[0].after < deadAt
		case len(t.points) > 0 && t.points[0].after < deadAt, t.round != nil && t.round.Seq < deadAt:
			return true
		}
		// Without a point of its own, it backs that of a hotter tier which evicts.
	}
	return false
}

// recordedIn returns a batch that has the record of the confirmed point of a drive's tier; 0 if there is none.
func (k *pointKeeper) recordedIn(id fsapi.DriveID) meta.Seq {
	if d, err := k.o.Drives.Drive(id); err == nil {
		if t := k.view()[d.Info().Tier]; len(t.points) > 0 && t.points[0].confirmed() && t.points[0].after > 0 {
			return t.points[0].record
		}
	}
	return 0
}
