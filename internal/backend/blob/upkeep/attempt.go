package upkeep

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// outcome is how an attempt of one lane has ended.
type outcome int

const (
	outcomeDone   outcome = iota
	outcomeHeld           // for a merge, or for the batch of drives that spin down
	outcomeParked         // until a slow drive is free
	// outcomeMissed is the failure to write an evictable copy that a segment lacks entirely. It is retried but not reported,
	// since such a tier is meant to fill up, and catches up later.
	outcomeMissed
	outcomeFailed
)

// AttemptPending does the work of all lanes on one pending entry, due or not, except what is held for a batch. On failure it
// records the error and the time of the next attempt. blob.ErrSlowDriveBusy is no failure.
func (c *pendingCopier) AttemptPending(ctx context.Context, p meta.Pending) error {
	var failures, waits error
	for l := range laneCount {
		switch o, err := c.attempt(ctx, l, p); o {
		case outcomeFailed:
			failures = errors.Join(failures, err)
		case outcomeParked:
			waits = err
		default:
		}
	}
	if failures == nil {
		return waits
	}
	c.recordFailure(ctx, p, c.o.Clock.Now().Add(c.backoff(p.Attempts)), failures)
	return failures
}

// work is what a worker does with an item that the queue has given it. It reports whether the next may follow at once.
func (c *pendingCopier) work(ctx context.Context, l laneID, p meta.Pending) bool {
	o, err := c.attempt(ctx, l, p)
	var next time.Time
	if o == outcomeMissed || o == outcomeFailed {
		next = c.o.Clock.Now().Add(c.backoff(p.Attempts))
	}
	if o == outcomeFailed {
		c.recordFailure(ctx, p, next, err)
	}
	c.queue.finish(l, p.Segment, o, next)
	return next.IsZero()
}

// attempt does the work of one lane on a pending entry.
func (c *pendingCopier) attempt(ctx context.Context, l laneID, p meta.Pending) (outcome, error) {
	ctx = drive.Background(ctx)
	s, err := c.o.Meta.Segment(ctx, p.Segment)
	if err == nil && l == surplusLane {
		if w, lacks := lackingCopy(&s); lacks && len(s.SurplusCopies()) > 0 {
			if full, withRoom := c.copies.splitByLowMark(ctx, w.Tier, s.Size); withRoom >= w.Width() {
				c.copies.demote(ctx, &s, full...)
			}
		}
		return c.outcomeOf(ctx, p.Segment, c.copies.dropSurplus(ctx, p.Segment))
	}
	missing := s.PendingCopies()
	i := slices.IndexFunc(missing, func(w fsapi.CopySpec) bool { return laneOf(w.Tier) == l })
	if err != nil || i < 0 || !s.Condemned.IsZero() {
		return c.outcomeOf(ctx, p.Segment, ignoreNotExist(err))
	}
	spec := missing[i]
	bucket, sleeps := isBucketTier(c.o.Drives, spec.Tier), c.copies.tierSpinsDown(spec.Tier)
	if (bucket || sleeps) && c.gather.offer(ctx, p) || sleeps && c.copies.spindown.deferWrite(spec.Tier, s.ID, s.Size, c.o.Clock.Now()) {
		return outcomeHeld, nil
	}
	defer func() { c.copies.spindown.markAttempted(spec.Tier, p.Segment, c.o.Clock.Now()) }()
	var avoid []fsapi.DriveID
	if spec.Evictable && s.FindCopy(spec) == nil && !p.Since.Equal(s.Created) {
		// Old data cannot be evicted again until its pinned copy is written, and must leave room for new data.
		var withRoom int
		if avoid, withRoom = c.copies.splitByLowMark(ctx, spec.Tier, s.Size); withRoom < spec.Width() {
			return outcomeMissed, nil
		}
	}
	err = c.copies.fillAlone(blob.TakingTurns(ctx), &s, spec, avoid...)
	switch {
	case err == nil && (bucket || len(s.PendingCopies()) == 0):
		c.copies.gathering.forget(p.Segment)
	case err != nil && spec.Evictable && s.FindCopy(spec) == nil && !errors.Is(err, blob.ErrSlowDriveBusy):
		return outcomeMissed, err
	}
	return c.outcomeOf(ctx, p.Segment, err)
}

// outcomeOf classifies the result of an attempt, after it has saved what it can of a damaged segment.
func (c *pendingCopier) outcomeOf(ctx context.Context, id fsapi.SegmentID, err error) (outcome, error) {
	switch err = c.gather.compactor.vacateIfDamaged(ctx, id, err); {
	case err == nil:
		return outcomeDone, nil
	case errors.Is(err, blob.ErrSlowDriveBusy):
		return outcomeParked, err
	}
	return outcomeFailed, err
}

// recordFailure stores the error of an attempt, unless ctx has ended.
func (c *pendingCopier) recordFailure(ctx context.Context, p meta.Pending, next time.Time, err error) {
	if ctx.Err() != nil {
		return
	}
	if c.copies.gathering.isSmall(p.Size) { // it has fewer copies than a segment that may wait for its upload
		c.copies.gathering.release(c.o.Clock.Now(), p.Segment)
	}
	if nerr := c.o.Meta.RecordPendingFailure(ctx, p.Segment, next, err); nerr != nil && ctx.Err() == nil {
		c.o.Log.Error("cannot record a failed copy", "segment", p.Segment, "err", nerr)
	}
	c.queue.mu.Lock()
	logged := c.queue.failureLogged
	c.queue.failureLogged = true
	c.queue.mu.Unlock()
	if !logged { // later failures usually have the same cause, and show in the backlog
		c.o.Log.Warn("cannot write pending copies; retrying: 'strake pending' lists them", "segment", p.Segment, "err", err)
	}
}

// backoff returns an exponential delay with jitter.
func (c *pendingCopier) backoff(attempts int) time.Duration {
	d := min(queueBackoff<<min(attempts, 20), queueMaxBackoff)
	return d/2 + time.Duration(c.o.Rand(int64(d/2)))
}
