package job

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// loadRetry is the delay after a failure to read the records.
const loadRetry = time.Second

// Run runs jobs until ctx ends, then waits for them to return. Interrupted jobs resume at the next start.
func (r *Runner) Run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for {
		var retry <-chan time.Time
		if err := r.load(ctx); err != nil {
			r.o.Log.Error("the records of jobs cannot be read; trying again", "err", err)
			retry = r.o.Clock.After(loadRetry)
		} else {
			r.dispatch(ctx, &wg)
		}
		select {
		case <-ctx.Done():
			return
		case <-r.kick:
		case <-retry:
		}
	}
}

// lane holds one running job at a time.
type lane struct{ kind, name string }

// laneOf returns a job's lane, and whether the job counts towards Options.MaxRunning. REQUIRES: mu is held.
func (r *Runner) laneOf(e *entry) (l lane, counted bool) {
	l.kind = e.job.Kind
	reserved := false
	if k := r.kinds[l.kind]; k != nil && k.Lane != nil {
		l.name, reserved = k.Lane(e.job.Args)
	}
	return l, !reserved && r.priority(e) == 0
}

// priority returns a job's current priority. REQUIRES: mu is held.
func (r *Runner) priority(e *entry) int {
	if k := r.kinds[e.job.Kind]; k != nil && k.Priority != nil {
		return k.Priority(e.job.Cursor)
	}
	return 0
}

// dispatch interrupts the jobs that must yield, and starts the queued jobs that may run, the oldest first.
func (r *Runner) dispatch(ctx context.Context, wg *sync.WaitGroup) {
	r.mu.Lock()
	defer r.mu.Unlock()
	busy := make(map[lane]bool)
	running := 0
	for _, e := range r.jobs {
		if e.job.State != Running {
			continue
		}
		l, counted := r.laneOf(e)
		if busy[l] = true; counted {
			running++
		}
		if r.blockedBy(e) != nil {
			e.stop(errStopped)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(r.jobs)) {
		e := r.jobs[id]
		k := r.kinds[e.job.Kind]
		l, counted := r.laneOf(e)
		if ctx.Err() != nil || e.job.State != Queued || busy[l] {
			continue
		}
		if k == nil { // not saved, so a release that knows the kind resumes the job, unless pruneHistory has deleted it
			r.setState(e, Failed, fmt.Sprintf("this version has no jobs of kind %s", e.job.Kind))
			continue
		}
		if counted && running >= r.o.MaxRunning || r.blockedBy(e) != nil {
			continue
		}
		if busy[l] = true; counted {
			running++
		}
		r.launch(ctx, e, k, wg)
	}
	r.dispatched = true
}

// blockedBy returns the oldest queued or running job with a higher priority that e must yield to, or nil. Unless that needs
// e's lane or is getting work done, it does not interrupt e, and a retry does not delay e either: repairs without space are
// retried every few minutes, and would starve the jobs that free it. REQUIRES: mu is held.
func (r *Runner) blockedBy(e *entry) (first *entry) {
	own := r.priority(e)
	for _, o := range r.jobs {
		if o.job.State != Queued && o.job.State != Running || r.priority(o) <= own {
			continue
		}
		yields := e.job.State != Running && !o.retry || o.job.Kind == e.job.Kind || o.working
		if yields && (first == nil || o.job.ID < first.job.ID) {
			first = o
		}
	}
	return first
}

// noteWork makes jobs with a lower priority yield once a run has completed an item. REQUIRES: mu is held.
func (r *Runner) noteWork(e *entry, items int64) {
	if items > 0 && !e.working {
		e.working = true
		chans.Wake(r.kick)
	}
}

// launch starts a job. REQUIRES: mu is held.
func (r *Runner) launch(ctx context.Context, e *entry, k *Kind, wg *sync.WaitGroup) {
	tctx, stop := context.WithCancelCause(ctx)
	e.stop, e.nextState, e.restart = stop, 0, false
	e.meter, e.interim = rateMeter{start: r.o.Clock.Now()}, Progress{}
	r.setState(e, Running, "")
	t := &Task{r: r, e: e, j: e.job.clone()}
	e.runs++
	wg.Go(func() {
		defer stop(nil)
		err := r.save(tctx, e)
		if err == nil || tctx.Err() == nil {
			err = k.Run(tctx, t)
		}
		r.finishRun(ctx, e, err, tctx.Err() != nil)
		r.mu.Lock()
		defer r.mu.Unlock()
		e.runs--
	})
}

// finishRun sets and saves the state of a job whose Run has returned.
func (r *Runner) finishRun(ctx context.Context, e *entry, err error, stopped bool) {
	r.mu.Lock()
	nextState, restart := e.nextState, e.restart
	e.nextState, e.restart, e.stop, e.working = 0, false, nil, false
	switch {
	case restart && nextState == Cancelled, nextState == Cancelled && err != nil:
		r.setState(e, Cancelled, "")
	case nextState == Paused && (restart || err != nil):
		r.setState(e, Paused, "")
	case restart:
		r.setState(e, Queued, "")
	case err == nil:
		r.setState(e, Done, "")
	case stopped: // by shutdown, by preemption, or by a pause that was undone
		r.setState(e, Queued, "")
	default:
		r.setState(e, Failed, err.Error())
		r.kinds[e.job.Kind].noteRetry(&e.job, err)
		r.o.Log.Error("a job failed", "job", e.job.ID, "kind", e.job.Kind, "args", e.job.Args, "err", err)
	}
	r.mu.Unlock()
	ctx = context.WithoutCancel(ctx) // save the final state even during shutdown
	if err := r.save(ctx, e); err != nil {
		r.o.Log.Error("cannot save the state of a job", "job", e.job.ID, "err", err)
	}
	r.pruneHistory(ctx)
}

// recordProgress notes progress and reports whether it is time to save it.
func (r *Runner) recordProgress(e *entry, cursor []byte, items, bytes int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e.restart {
		return false
	}
	now := r.o.Clock.Now()
	before := r.priority(e)
	if e.job.Cursor = slices.Clone(cursor); r.priority(e) != before && r.blockedBy(e) != nil {
		e.stop(errStopped)
	}
	r.noteWork(e, items)
	e.job.Progress.Done += items
	e.job.Progress.DoneBytes += bytes
	e.job.Updated = now
	e.meter.add(now, max(bytes-e.interim.DoneBytes, 0))
	e.interim = Progress{}
	age := now.Sub(e.saved)
	return age < 0 || age >= saveEvery
}

// lockRecord serializes writes of a job's record. The wait is cancellable, because a write blocks while the metadata is
// unavailable.
func (e *entry) lockRecord(ctx context.Context) (unlock func(), err error) {
	select {
	case e.saving <- struct{}{}:
		return func() { <-e.saving }, nil
	case <-ctx.Done():
		return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "save the state of a job")
	}
}

// save writes a job's record. It reads the state under the record lock, so the last write has the newest state.
func (r *Runner) save(ctx context.Context, e *entry) error {
	unlock, err := e.lockRecord(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	r.mu.Lock()
	j := e.job.clone()
	e.saved = r.o.Clock.Now()
	exists := r.jobs[j.ID] == e
	r.mu.Unlock()
	if !exists { // pruned meanwhile
		return nil
	}
	if len(j.Cursor) > maxCursor {
		return fsapi.Errorf(fsapi.TooBig, "job %d: a cursor of %d bytes, at most %d", j.ID, len(j.Cursor), maxCursor)
	}
	return r.o.Store.PutSetting(ctx, recordName(j.ID), encodeJob(&j))
}

// pruneHistory deletes the oldest ended jobs beyond Options.MaxHistory.
func (r *Runner) pruneHistory(ctx context.Context) {
	r.mu.Lock()
	var ended []*entry
	for _, e := range r.jobs {
		if e.job.State.Ended() {
			ended = append(ended, e)
		}
	}
	slices.SortFunc(ended, func(a, b *entry) int {
		return cmp.Or(a.job.Ended.Compare(b.job.Ended), cmp.Compare(a.job.ID, b.job.ID))
	})
	ended = ended[:max(0, len(ended)-r.o.MaxHistory)]
	for _, e := range ended {
		delete(r.jobs, e.job.ID)
	}
	r.mu.Unlock()
	for _, e := range ended {
		if err := r.deleteRecord(ctx, e); err != nil {
			r.o.Log.Warn("the record of an old job could not be removed", "job", e.job.ID, "err", err)
		}
	}
}

// deleteRecord deletes a job's record after any write in flight.
func (r *Runner) deleteRecord(ctx context.Context, e *entry) error {
	unlock, err := e.lockRecord(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	return r.o.Store.DeleteSetting(ctx, recordName(e.job.ID))
}

// windowLen is the interval over which a rate is measured.
const windowLen = 10 * time.Second

// rateMeter measures bytes per second.
type rateMeter struct {
	start   time.Time // of the current window
	bytes   int64     // since start
	last    int64     // rate of the previous window, if hasLast
	hasLast bool
}

func (m *rateMeter) add(now time.Time, bytes int64) {
	if d := now.Sub(m.start); d >= windowLen || d < 0 {
		m.last, m.hasLast = m.currentRate(now), true
		m.start, m.bytes = now, 0
	}
	m.bytes += bytes
}

func (m *rateMeter) currentRate(now time.Time) int64 {
	d := now.Sub(m.start)
	if d <= 0 {
		return 0
	}
	return int64(float64(m.bytes) / d.Seconds())
}

// rate returns the rate of the last complete window or, if there is no recent one, of the current window.
func (m *rateMeter) rate(now time.Time) int64 {
	if m.hasLast && now.Sub(m.start) < windowLen {
		return m.last
	}
	return m.currentRate(now)
}
