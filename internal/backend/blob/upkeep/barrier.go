package upkeep

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// barrierPoll is the interval at which a Barrier checks what it waits for.
const barrierPoll = 10 * time.Millisecond

// Barrier brings a running Upkeep to rest, for tests. One step can make work for another, so the caller repeats Pass
// until one leaves the metadata unchanged. Use a new Barrier for each such series. Not for concurrent use.
type Barrier struct {
	u        *Upkeep
	begun    bool
	progress uint64 // when failed work was last retried
}

// NewBarrier returns a Barrier for u, whose Run must be active.
func NewBarrier(u *Upkeep) *Barrier { return &Barrier{u: u} }

// Pass writes back dirty data, packs the journal, waits for the jobs that are due, applies changed policies, writes the
// pending copies, runs tiering and catches up. It starts no GC and no periodic job before its time.
//
// Work that fails is no error: it stays in the backlog or the journal, as under Run. It is retried despite its backoff in
// the first pass, and after progress that may have removed its cause. If ctx ends, the error names the unfinished work.
func (b *Barrier) Pass(ctx context.Context) error {
	u := b.u
	c := &u.counters
	progress := c.partsCopied.Load() + c.evicted.Load() + c.deleted.Load() + u.driveEvents.Load()
	retry := !b.begun || progress != b.progress
	if !b.begun {
		u.rechecks.retryNow.Store(true)
		u.scheduler.drives.retryFailedJobs()
	}
	b.begun, b.progress = true, progress
	for _, step := range []struct {
		name string
		do   func(context.Context) error
	}{
		{"dirty data", b.flushVolumes},
		{"journal", func(ctx context.Context) error { return b.packJournal(ctx, retry) }},
		{"orphan sweep", func(ctx context.Context) error { _, _ = u.sweepIfDue(ctx); return ctxErr(ctx) }},
		{"scheduler", b.awaitScheduler},
		{"jobs", b.awaitJobs},
		{"changed policies", b.recheck},
		{"pending copies", func(ctx context.Context) error { return b.awaitQueue(ctx, retry) }},
		{"tiering", func(ctx context.Context) error { _, err := u.TierOnce(ctx); return err }},
		{"catching up", func(ctx context.Context) error { return u.catchUp.pass(ctx, 0) }},
	} {
		if err := step.do(ctx); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, step.name)
		}
	}
	return nil
}

// await returns when busy returns "". If ctx ends first, the error has its last result.
func (b *Barrier) await(ctx context.Context, busy func() string) error {
	for what := busy(); what != ""; what = busy() {
		if err := clock.Sleep(ctx, b.u.o.Clock, barrierPoll); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, what)
		}
	}
	return nil
}

func (b *Barrier) flushVolumes(ctx context.Context) error {
	vols, err := b.u.o.Meta.Volumes(ctx)
	for i := 0; i < len(vols) && err == nil; i++ {
		done := make(chan error, 1)
		go func() { done <- b.u.o.FlushVolume(ctx, vols[i].ID) }() // write-back waits for drives, whatever ctx does
		select {
		case err = <-done:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return err
}

func (b *Barrier) packJournal(ctx context.Context, retry bool) error {
	if retry || !b.u.stalled.Load() {
		_, _ = b.u.Pack(drive.Background(ctx))
	}
	return ctx.Err()
}

// awaitScheduler waits for a pass of runScheduler that begins after the call.
func (b *Barrier) awaitScheduler(ctx context.Context) error {
	done := make(chan struct{})
	select {
	case b.u.scheduler.drives.passes <- done:
	case <-ctx.Done():
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (b *Barrier) awaitJobs(ctx context.Context) error { return b.await(ctx, b.u.Runner.Busy) }

func (b *Barrier) recheck(ctx context.Context) error {
	u := b.u
	err := b.await(ctx, func() string {
		list, err := u.o.Meta.Rechecks(ctx, meta.Recheck{}, maxCountedRechecks)
		inGrace := func(r meta.Recheck) bool { return r.PolicyChanged && isRecent(u.o.Clock.Now(), r.Since, policyGrace) }
		if err != nil || u.rechecks.starting.Load() || slices.ContainsFunc(list, inGrace) {
			return "their relayout has not started"
		}
		return ""
	})
	if err != nil {
		return err
	}
	_ = u.rechecker.runPass(drive.Background(ctx))
	return ctx.Err()
}

// awaitQueue waits until every pending copy is written or has failed. Batches for buckets and for drives that spin down
// are written at once.
func (b *Barrier) awaitQueue(ctx context.Context, retry bool) error {
	u := b.u
	resume, err := u.Uploads.mergeAll(ctx)
	defer resume()
	if err != nil {
		return err
	}
	if retry {
		u.queue.retryAll()
	}
	return b.await(ctx, func() string {
		u.spindown.openAllWindows()
		defer u.WakeQueue()
		if err := u.queue.sync(ctx); err != nil {
			return err.Error()
		}
		if n := u.queue.untried(); n > 0 {
			return fmt.Sprintf("%d copies are waiting or being written", n)
		}
		return ""
	})
}

// untried counts the lanes' items other than those that have failed since the last retryAll and are backing off.
func (q *pendingQueue) untried() (n int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range q.lanes {
		l := &q.lanes[i]
		n += len(l.inFlight)
		for id, it := range l.items {
			if !l.inFlight[id] && it.state != itemDelayed {
				n++
			}
		}
	}
	return n
}
