package upkeep

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file decides when a round of completepoint.go begins, and reports the points.

// roundDelay is how long a change waits for the next round at most, unless small segments wait longer to be merged.
const roundDelay = time.Minute

// run keeps the points moving until ctx ends. A store without changes writes nothing.
func (a *PointAdvancer) run(ctx context.Context) {
	if a.o.MetadataCopies == nil {
		return
	}
	var timer roundTimer
	for lastErr := ""; ; {
		err := a.points.step(ctx)
		if err == nil {
			if due, waited := a.isDue(ctx, &timer); due {
				err = a.advance(ctx, waited)
			}
		}
		if ctx.Err() == nil {
			lastErr = a.logIfChanged(lastErr, err, "the complete points cannot be moved; retrying")
		}
		if clock.Sleep(ctx, clock.Aligned(a.o.Clock), a.o.Tick) != nil {
			return
		}
	}
}

// roundTimer is the state of isDue.
type roundTimer struct {
	advanced time.Time // when Advance was last due
	quiet    time.Time // that, or when no tier last had a round or changes
	writes   uint64    // meta.Trackers.FileWrites at the last call
}

// isDue reports whether to call Advance: some time after a change, at once for a tier that has just begun to lag, and now and
// then to bring the times of the points up to date. waited is set in the first case.
func (a *PointAdvancer) isDue(ctx context.Context, timer *roundTimer) (due, waited bool) {
	now, delay := a.o.Clock.Now(), max(min(a.o.GCEvery, roundDelay), a.o.UploadAge)
	writes := a.o.Meta.Trackers().FileWrites()
	var running, waiting, first bool
	for tier, t := range a.points.view() {
		switch {
		case t.round != nil:
			running = true
		case len(t.points) > 0:
			waiting = waiting || !a.isCurrent(&t)
		case writes != timer.writes && len(a.points.drivesOf(tier)) > 0 && !t.gaveUp:
			lags, _ := a.points.lags(ctx, tier) // Advance meets the same error
			first = first || lags
		}
	}
	timer.writes = writes
	if !waiting && !running {
		timer.quiet = now
	}
	waited = waiting && !isRecent(now, timer.quiet, delay)
	if a.o.MetadataCopies.Epoch() == 0 || !first && !waited && (waiting || isRecent(now, timer.advanced, delay)) {
		return false, false
	}
	if timer.advanced = now; waited {
		timer.quiet = now
	}
	return true, waited
}

// isCurrent reports whether the newest mark of a tier has all changes.
func (a *PointAdvancer) isCurrent(t *tierPoints) bool {
	return t.settled && t.writes == a.o.Meta.Trackers().FileWrites()
}

// Advance writes back all volumes, and begins a round on each tier that has none and lacks changes. Where no data is left to
// copy, the new point is recorded when it returns, and counts once the drives have that record.
func (a *PointAdvancer) Advance(ctx context.Context) error { return a.advance(ctx, true) }

// advance is Advance. Without changes, it begins only the first round of a tier, since a round ends the wait of small segments.
func (a *PointAdvancer) advance(ctx context.Context, changes bool) error {
	due := func(_ string, t *tierPoints) bool { return len(t.points) == 0 || changes && !a.isCurrent(t) }
	if a.o.MetadataCopies == nil || a.o.MetadataCopies.Epoch() == 0 { // as in a read-only store
		return nil
	}
	if err := a.points.step(ctx); err != nil {
		return err
	}
	idle, err := a.idleTiers(ctx)
	if err != nil || len(idle) == 0 {
		return err
	}
	flushed, err := a.writeBack(ctx)
	if err != nil {
		return err
	}
	changed := false
	err = a.points.change(ctx, func(tier string, t *tierPoints) error {
		switch last := len(t.points) - 1; {
		case !slices.Contains(idle, tier) || t.round != nil:
		case due(tier, t):
			changed = true
		case flushed != nil && a.isCurrent(t) && t.points[last].confirmed():
			t.points[last].Time, t.progress = flushed.at, a.o.Clock.Now()
		}
		return nil
	})
	if err != nil || !changed {
		return err
	}
	return a.begin(ctx, flushed, due)
}

// firstMarkWait bounds how long MarkFirst waits for the garbage collector.
const firstMarkWait = 10 * time.Second

// MarkFirst begins the first round of the tiers that have just begun to lag. Call it when a drive is added: a tier that took all
// writes so far is complete now, and must have that on record before a policy sends them to a hotter one.
func (a *PointAdvancer) MarkFirst(ctx context.Context) error {
	if a.o.MetadataCopies == nil || a.o.MetadataCopies.Epoch() == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, firstMarkWait)
	defer cancel()
	unlock, err := a.collector.mu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	return a.points.begin(ctx, nil, func(_ string, t *tierPoints) bool { return len(t.points) == 0 && !t.gaveUp })
}

// Renew moves the points past the last batch, as far as that needs no data to be copied.
func (a *PointAdvancer) Renew(ctx context.Context) error {
	if a.o.MetadataCopies == nil {
		return nil
	}
	if err := a.collector.passPoints(ctx, meta.Seq(a.o.MetadataCopies.LastSeq())); !errors.Is(err, fsapi.Busy) {
		return err
	}
	return nil
}

// idleTiers returns the lagging tiers without a round. It drops the points of those that do not lag any more, and
// each that the log has lost.
func (a *PointAdvancer) idleTiers(ctx context.Context) (idle []string, err error) {
	err = a.points.change(ctx, func(tier string, t *tierPoints) error {
		lags, err := a.points.lags(ctx, tier)
		switch {
		case err != nil:
			return err
		case !lags:
			return a.points.forget(ctx, tier, t)
		case len(t.points) > 0 && t.points[0].confirmed():
			if _, err := a.points.checkPoint(ctx, a.points.drivesOf(tier), &t.points[0]); errors.Is(err, fsapi.NotExist) {
				t.points, t.settled = t.points[1:], false
			}
		}
		if t.round == nil {
			idle = append(idle, tier)
		}
		return nil
	})
	return idle, err
}

// writeBack commits the dirty data of all volumes. It returns nil if some cannot be stored now: the point moves all the same,
// but keeps its time.
func (a *PointAdvancer) writeBack(ctx context.Context) (*writeback, error) {
	began := a.o.Clock.Now()
	vols, err := a.o.Meta.Volumes(ctx)
	if err != nil {
		return nil, err
	}
	failed := false
	for _, v := range vols {
		failed = a.o.FlushVolume(ctx, v.ID) != nil || failed
	}
	if failed {
		return nil, ctxErr(ctx)
	}
	return &writeback{at: began, writes: a.o.Meta.Trackers().FileWrites()}, nil
}

// begin is pointKeeper.begin, after the work that spares it copies or makes its list whole.
func (a *PointAdvancer) begin(ctx context.Context, flushed *writeback, due func(string, *tierPoints) bool) error {
	if _, err := a.collector.Sweep(ctx); err != nil {
		return err
	}
	if list, err := a.o.Meta.Rechecks(ctx, meta.Recheck{}, 1); err == nil && len(list) > 0 {
		_ = a.rechecker.runPass(ctx) // otherwise the point is partial
	}
	resume, _ := a.gather.mergeAll(ctx) // otherwise they are copied one by one
	defer resume()
	unlock, err := a.collector.mu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	return a.points.begin(ctx, flushed, due)
}

// Kept returns the points that the drives of a tier must stay able to restore, oldest first. The mark of a running round has
// epoch 0.
func (a *PointAdvancer) Kept(tier string) (list []meta.CompletePoint) {
	all := a.points.view()
	if all == nil {
		list, _ = a.o.Meta.CompletePoints(context.Background(), tier) // what cannot be read is of no use to a recovery either
		return list
	}
	for _, p := range all[tier].points {
		list = append(list, p.CompletePoint)
	}
	if r := all[tier].round; r != nil {
		list = append(list, meta.CompletePoint{Seq: r.Seq})
	}
	return list
}

// PointStatus describes the complete point of a tier.
type PointStatus struct {
	Tier string
	// At is the time up to which the tier, with the colder ones, has everything; zero: it has no complete state.
	At time.Time
	// Partial means that older files are still getting their copies there, so that At holds only for the others.
	Partial bool
	GaveUp  bool // At is zero because FullTier was full
	// FullTier is Tier, or a colder one that its point relied on. It is valid only with GaveUp.
	FullTier string
	Stuck    bool // the point should have moved
}

// A point is stuck if nothing was copied for stuckAfter, or if it is older than staleAfter although copies are made.
const (
	stuckAfter = time.Hour
	staleAfter = 24 * time.Hour
)

// statusWait bounds how long Status waits for a round that is beginning.
const statusWait = time.Second

// Status describes the points of the lagging tiers, the hottest first. It calls no drive.
func (a *PointAdvancer) Status(ctx context.Context) (list []PointStatus, err error) {
	limited, cancel := context.WithTimeout(ctx, statusWait)
	defer cancel()
	_ = a.points.step(limited) // otherwise the last step's result is only a little older
	rechecks, err := a.o.Meta.Rechecks(ctx, meta.Recheck{}, 1)
	now := a.o.Clock.Now()
	for _, tier := range laggingTiers() {
		t := a.points.view()[tier]
		if len(t.points) == 0 && t.round == nil && !t.gaveUp {
			continue
		}
		st := PointStatus{Tier: tier, GaveUp: t.gaveUp, FullTier: t.fullTier, Partial: len(rechecks) > 0 || t.round != nil && t.round.backfills}
		if len(t.points) > 0 && t.points[0].confirmed() {
			st.At, st.Partial = t.points[0].Time, st.Partial || t.points[0].Partial
		}
		timeout := stuckAfter + a.o.UploadAge
		if a.points.copies.tierSpinsDown(tier) {
			timeout += a.o.SpindownMaxDelay
		}
		stale := !st.At.IsZero() && !st.Partial && now.Sub(st.At) > staleAfter && now.Sub(a.started) > timeout
		st.Stuck = stale || now.Sub(t.progress) > timeout
		list = append(list, st)
	}
	return list, err
}
