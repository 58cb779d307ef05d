package upkeep

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// An evictable copy stops being pending once a pinned copy is complete, whether or not it was ever written. So the warm tier
// misses the data of an outage, of every rewrite, and of a bucket that is faster than it. Catching up writes those copies
// while the tier has room. The work follows from the segment records alone, so it also finds what earlier releases have missed.
//
// The hot tier does not catch up: it holds what is new or read often (promote.go). Nothing is evicted from the cold tier.

const (
	catchUpTier = "warm"
	// catchUpStep is how many segments are copied before the tier is measured again.
	catchUpStep = 64
	// The pause after a segment's copy has failed doubles from minCatchUpRetry to maxCatchUpRetry.
	minCatchUpRetry = 10 * time.Second
	maxCatchUpRetry = 24 * time.Hour
)

// catchUp writes the evictable copies that the warm tier lacks. Safe for concurrent use.
type catchUp struct {
	*sharedState
	copies  *copyManager
	kick    chan struct{} // wakes run
	running stepMutex     // held by pass

	mu       sync.Mutex
	plan     *catchUpPlan                       // the last one; guarded by mu
	failures map[fsapi.SegmentID]catchUpFailure // replaced, never changed in place; guarded by mu
	failedAt uint64                             // driveEvents when the failures began; guarded by mu
	version  uint64                             // counts the changes of failures; guarded by mu
}

type catchUpFailure struct {
	next  time.Time
	pause time.Duration
	err   error
}

// run catches up whenever it is kicked, until ctx ends.
func (c *catchUp) run(ctx context.Context) {
	for lastErr := ""; ; {
		select {
		case <-ctx.Done():
			return
		case <-c.kick:
		}
		// An idle store must not measure its drives more often than tiering does anyway.
		if err := c.pass(ctx, 2*c.o.Tiering.Interval); ctx.Err() == nil {
			lastErr = c.logIfChanged(lastErr, err, "the warm tier cannot catch up; it will be retried on schedule")
		}
	}
}

// pass writes the copies that are due, oldest first, until none is left or a whole step has failed. Copies that fail are no
// error: they show in the backlog. It does nothing if measurements that are younger than maxAge leave nothing to do.
func (c *catchUp) pass(ctx context.Context, maxAge time.Duration) error {
	unlock, err := c.running.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	ctx = drive.Background(ctx)
	plan, err := c.currentPlan(ctx, ctx, maxAge)
	if err == nil && len(plan.due) > 0 && maxAge > 0 {
		plan, err = c.currentPlan(ctx, ctx, 0)
	}
	for ; err == nil && len(plan.due) > 0; plan, err = c.currentPlan(ctx, ctx, 0) {
		step, events := plan.due[:min(len(plan.due), catchUpStep)], c.driveEvents.Load()
		errs := forEachParallel(step, c.o.Copiers, func(d *dueCopy) error { return c.write(ctx, plan, d) })
		if ctx.Err() != nil {
			return ctxErr(ctx)
		}
		if c.noteFailures(step, errs, events); !slices.Contains(errs, nil) {
			break
		}
	}
	pruneErr := c.copies.evictions.prune(ctx)
	return cmp.Or(err, pruneErr)
}

// write writes one copy of a plan, unless it is no longer needed.
func (c *catchUp) write(ctx context.Context, plan *catchUpPlan, d *dueCopy) error {
	if d.refill {
		if err := c.limiter.Wait(ctx, d.size); err != nil {
			return err
		}
	}
	s, err := c.o.Meta.Segment(ctx, d.id)
	spec, lacks := lackingCopy(&s)
	if err != nil || !lacks {
		c.index.tracker.Note(d.id)
		return ignoreNotExist(err)
	}
	if kept, err := c.copies.evictions.has(ctx, d.id); err != nil || kept {
		return err
	}
	id, from := sourceOf(drivesByTier(&s), c.sources())
	switch {
	case from.cost == sourceNone || from.cost == sourceAsleep || from.cost != sourceBucket && c.copies.bucketTermsOf(&s).download:
		return fsapi.Errorf(fsapi.Busy, "the copy of segment %v that was to be read is no longer available", s.ID)
	case from.cost == sourceBucket:
		if ok, err := c.downloads.charge(ctx, id, s.Size, c.downloadLimit(id)); !ok {
			return cmp.Or(err, fsapi.Errorf(fsapi.Busy, "%s", reasonBudget))
		}
	}
	avoid := plan.room.pastHigh
	if d.refill {
		avoid = plan.room.pastRefill
	}
	if err := c.copies.fillAlone(ctx, &s, spec, avoid...); err != nil {
		return err
	}
	c.copies.spindown.noteAwake(c.o.Clock.Now(), catchUpTier, from.tier)
	return nil
}

// noteFailures takes the results of a step that began when driveEvents was events.
func (c *catchUp) noteFailures(step []dueCopy, errs []error, events uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.plan = nil; cmp.Or(errs...) == nil && len(c.failures) == 0 {
		return
	}
	now, next := c.o.Clock.Now(), map[fsapi.SegmentID]catchUpFailure{}
	for id, f := range c.failures {
		if c.failedAt == events && now.Sub(f.next) < maxCatchUpRetry { // otherwise it is due, or no longer lacking
			next[id] = f
		}
	}
	for i, d := range step {
		pause := min(max(2*next[d.id].pause, minCatchUpRetry), maxCatchUpRetry)
		if delete(next, d.id); errs[i] != nil {
			next[d.id] = catchUpFailure{now.Add(pause), pause, errs[i]}
		}
	}
	c.failures, c.failedAt = next, events
	c.version++
}

// reportedPlan is the plan for status, which may be asked for often, and must not wait long for a drive or the index.
func (c *catchUp) reportedPlan(ctx context.Context) (*catchUpPlan, error) {
	c.mu.Lock()
	plan := c.plan
	c.mu.Unlock()
	if plan != nil && len(plan.due) > catchUpStep && isRecent(c.o.Clock.Now(), plan.made, plan.took*scanTimeDivisor) {
		return plan, nil
	}
	ctx, cancel := context.WithTimeout(ctx, backlogWait)
	defer cancel()
	measuring, cancel := context.WithTimeout(ctx, backlogWait/2)
	defer cancel()
	plan, err := c.currentPlan(ctx, measuring, 0)
	if err == nil && len(plan.due) > 0 {
		chans.Wake(c.kick) // the caller may be waiting for it
	}
	return plan, err
}

// BacklogNow is like Backlog, but includes what was committed before the call, and the copies with which the warm tier is
// catching up. While many changes are still being read it may count too little, but it is empty only if no work is left.
func (u *Upkeep) BacklogNow(ctx context.Context) (Backlog, error) {
	b, err := u.queuedNow(ctx) // first: a segment leaves the queue to wait for catching up
	if err != nil {
		return b, err
	}
	plan, err := u.catchUp.reportedPlan(ctx)
	if fsapi.KindOf(err) == fsapi.TimedOut {
		b.PendingPaths = max(b.PendingPaths, 1)
		return b, ctxErr(ctx)
	} else if err != nil {
		return b, err
	}
	for _, d := range plan.due {
		if u.queue.lanesWith(d.id) == (laneSet{}) {
			b.add(d.pending())
		}
	}
	b.BehindBytes, b.BehindReason = plan.behind, plan.reason
	return b, nil
}

// EachCatchingUp calls fn, until it returns false, for the segments after an ID with which the warm tier is catching up, in the
// order of their IDs. missing is the copy that is to be written. It calls fn for none while that is not known yet.
func EachCatchingUp(ctx context.Context, u *Upkeep, after fsapi.SegmentID, fn func(p meta.Pending, missing fsapi.CopySpec) bool) error {
	plan, err := u.catchUp.reportedPlan(ctx)
	if fsapi.KindOf(err) == fsapi.TimedOut {
		return ctxErr(ctx)
	} else if err != nil {
		return err
	}
	for _, d := range plan.due {
		if compareIDs(d.id, after) <= 0 {
			continue
		}
		s, err := u.o.Meta.Segment(ctx, d.id)
		if spec, lacks := lackingCopy(&s); ignoreNotExist(err) != nil || lacks && !fn(d.pending(), spec) {
			return err
		}
	}
	return nil
}

// demote writes the warm copy that a segment lacks, before its hot or surplus copy goes. Afterwards that might take a
// download. The copy is optional, so a failure is ignored. It updates s.
func (m *copyManager) demote(ctx context.Context, s *fsapi.Segment, avoid ...fsapi.DriveID) {
	w, lacks := lackingCopy(s)
	if !lacks || !m.tierWritable(w.Tier) || m.bucketTermsOf(s).download {
		return
	}
	now, due := m.o.Clock.Now(), m.o.Tiering.evictionTime(s, w)
	if !due.IsZero() && !due.After(now) || m.tierSpinsDown(w.Tier) && !m.spindown.wasUsed(w.Tier, now) {
		return
	}
	if kept, err := m.evictions.has(ctx, s.ID); err == nil && !kept {
		_ = m.fillAlone(ctx, s, w, avoid...)
	}
}

// lackingCopy returns the evictable copy on the warm tier that a segment in use lacks entirely, and that is not pending.
func lackingCopy(s *fsapi.Segment) (spec fsapi.CopySpec, lacks bool) {
	for _, w := range s.Want {
		if w.Tier == catchUpTier && w.Evictable && s.FindCopy(w) == nil {
			return w, s.Condemned.IsZero() && !slices.Contains(s.PendingCopies(), w)
		}
	}
	return spec, false
}
