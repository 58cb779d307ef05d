package watch

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Call describes a call that has returned or was abandoned.
type Call struct {
	Op    Op
	Name  string // of the blob, or the prefix of a listing
	Bytes int    // requested transfer size
	Start time.Time
	Took  time.Duration
	Err   error
}

// driveCall is one call of the underlying drive, with a timeout. An abandoned call may still take effect, so no other
// call may modify its blobs until it returns.
type driveCall struct {
	d       *Drive
	op      Op
	name    string // of the blob
	bytes   int    // requested transfer size
	timeout time.Duration
	// maySkipIO is set if success does not prove that the drive is healthy.
	maySkipIO bool
	// continuation is set for later steps of a call that was already counted. They run in any state, and only their
	// failures count.
	continuation bool
	// bypassBreaker runs the call in any state.
	bypassBreaker bool
	// modifies lists the blobs that the call creates, replaces or deletes.
	modifies []string

	lane     *lane         // follows the call's progress; may be nil unless it is a read or has a failover
	failover *Failover     // nil: the caller waits for the timeout
	grace    time.Duration // the time that its size alone may take
	moved    *atomic.Int64 // the bytes that have arrived; nil if they are not counted
	rangeEnd int64         // the offset at which a read ends

	probe bool // the call probes a suspect drive
	start time.Time
}

// begin returns an error if the call must fail fast.
func (c *driveCall) begin(ctx context.Context) (err error) {
	if err := ctx.Err(); err != nil {
		return c.contextError(err)
	}
	c.start = time.Now()
	if c.bypassBreaker || c.continuation {
		return nil
	}
	// Only reads are rechecked: for other calls, the return of the abandoned ones ends the stall. A writer that has begun
	// goes on, since aborting it would hang too.
	failFast := c.op == Read || (c.op == Create || c.op == Capacity) && c.d.stuck.Load() > 0
	if failFast && c.mayFailOver() && c.lane.stalledFor(c.start, c.failover.After) {
		return c.failOver(c.op != Read) // a writer depends on the observer to be given other drives
	}
	if n := c.d.stuck.Load(); n >= int64(c.d.opts.MaxStuck) {
		return c.errorf(fsapi.NoDevice, "too many calls have not come back; nothing was tried")
	}
	if c.d.abandoned.containsAny(c.modifies) {
		return c.errorf(fsapi.TimedOut, "an earlier call that changes it has not come back, and may take place yet; nothing was tried")
	}
	if c.probe, err = c.d.breaker.admit(c.start, c.op == Read); err != nil {
		return c.wrap(fsapi.NoDevice, err)
	}
	return nil
}

func (c *driveCall) mayFailOver() bool { return c.failover != nil && c.failover.After > 0 }

// failOver returns the error of a call that is given up because the drive has stalled.
func (c *driveCall) failOver(notify bool) error {
	if c.op == Read {
		c.d.recheck(c.name, c.rangeEnd)
	}
	if notify && c.failover.Observer != nil {
		c.failover.Observer.Stalled(c.d.Info().ID)
	}
	return c.wrap(fsapi.TimedOut, ErrStalled)
}

func (c *driveCall) errorf(k fsapi.Kind, why string) error { return c.wrap(k, errors.New(why)) }

// wrap adds the drive and the call to an error. Cause removes them again.
func (c *driveCall) wrap(k fsapi.Kind, cause error) error {
	return fsapi.Errorf(k, "drive %s: %s: %w", c.d.Info().Label(), drive.DescribeCall(c.op.String(), c.name), cause)
}

// end records the call's outcome.
func (c *driveCall) end(ctx context.Context, err error) {
	now := time.Now()
	if verdictOf(err, c.maySkipIO) == healthy {
		c.d.hang.responses.Add(1)
	}
	if c.lane != nil && isResponse(err) {
		c.lane.advance(c.start.Add(c.grace), now)
	}
	if f := c.failover; f != nil && f.Observer != nil && (now.Sub(c.start) > delayedAfter+c.grace || err != nil && fsapi.KindOf(err) == fsapi.TimedOut) {
		f.Observer.Delayed(c.d.Info().ID)
	}
	if c.continuation && !isDriveError(err) {
		return
	}
	c.d.ops[c.op].add(now.Sub(c.start), err)
	if c.d.opts.OnCall != nil {
		c.d.opts.OnCall(ctx, Call{Op: c.op, Name: c.name, Bytes: c.bytes, Start: c.start, Took: now.Sub(c.start), Err: err})
	}
	if !c.bypassBreaker {
		c.d.breaker.report(now, c.probe, verdictOf(err, c.maySkipIO), err)
	}
}

// progress returns a count that rises while the call's bytes arrive, or wait for the rate limit.
func (c *driveCall) progress() (n int64) {
	if c.moved != nil {
		n = c.moved.Load()
	}
	switch o := &c.d.opts; {
	case c.op == Read && o.ReadWaits != nil:
		n += o.ReadWaits()
	case (c.op == Write || c.op == Commit || c.op == Replace) && o.WriteWaits != nil:
		n += o.WriteWaits()
	}
	return n
}

// deadline decides when a running call is given up.
type deadline struct {
	progress   int64 // driveCall.progress at the last check
	progressAt time.Time
	// stallLimit is fixed at the first check: one stall must not prolong the calls that wait with it.
	stallLimit time.Duration
}

// check returns an error if c is to be given up now.
func (dl *deadline) check(c *driveCall) error {
	now := time.Now()
	if n := c.progress(); n != dl.progress {
		c.d.hang.responses.Add(1)
		if dl.progress, dl.progressAt = n, now; c.lane != nil {
			c.lane.advance(c.start, now)
		}
		return nil
	}
	if now.Sub(dl.progressAt) >= c.timeout && (c.op != Read || c.lane.overdue(c, now, c.timeout)) { // a read may queue behind others
		return c.timeoutError()
	}
	if !c.mayFailOver() {
		return nil
	}
	if dl.stallLimit == 0 {
		dl.stallLimit = c.lane.stallLimit(now, c.failover.After)
	}
	if !c.lane.overdue(c, now, dl.stallLimit) {
		return nil
	}
	c.lane.stall(c, now, dl.stallLimit)
	return c.failOver(true)
}

func (c *driveCall) timeoutError() error {
	return c.errorf(fsapi.TimedOut, "no answer within "+c.timeout.String()+"; the call may take place yet")
}

// contextError returns the error for a call whose context has ended.
func (c *driveCall) contextError(why error) error {
	kind, text := fsapi.KindOf(why), why.Error()
	if kind == fsapi.TimedOut {
		text = "no answer in time"
	}
	return c.errorf(kind, text)
}

// abandonedWrites counts, per blob, the timed-out or cancelled calls that may still modify it. Safe for concurrent use.
type abandonedWrites struct {
	mu    sync.Mutex
	calls map[string]int // by blob; guarded by mu
}

func (w *abandonedWrites) containsAny(blobs []string) bool {
	if len(blobs) == 0 {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(blobs, func(name string) bool { return w.calls[name] > 0 })
}

// add adds n, which may be negative, to each blob's count.
func (w *abandonedWrites) add(blobs []string, n int) {
	if len(blobs) == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range blobs {
		if w.calls[name] += n; w.calls[name] == 0 {
			delete(w.calls, name)
		}
	}
}

// inflightCall decides the race between a call returning and its caller abandoning it.
type inflightCall struct {
	d        *Drive
	modifies []string
	state    atomic.Int32
}

const (
	callRunning = iota
	callCompleted
	callAbandoned
)

// tryAbandon returns false if the call has already completed.
func (c *inflightCall) tryAbandon() bool {
	c.d.stuck.Add(1)
	c.d.abandoned.add(c.modifies, 1)
	if c.state.CompareAndSwap(callRunning, callAbandoned) {
		return true
	}
	c.untrack()
	return false
}

// untrack removes the call from the counts of abandoned calls.
func (c *inflightCall) untrack() {
	c.d.abandoned.add(c.modifies, -1)
	c.d.stuck.Add(-1)
}

// tryComplete returns false if the call was already abandoned.
func (c *inflightCall) tryComplete() bool {
	if c.state.CompareAndSwap(callRunning, callCompleted) {
		return true
	}
	c.untrack()
	return false
}

type callResult[T any] struct {
	v   T
	err error
}

// runWithTimeout runs fn in a goroutine, and waits until it returns, times out or ctx ends. If cleanup is not nil, it
// receives the result of an abandoned call.
func runWithTimeout[T any](ctx context.Context, c driveCall, fn func(context.Context) (T, error), cleanup func(T)) (T, error) {
	v, _, err := runOrAbandon(ctx, c, fn, cleanup)
	return v, err
}

// runOrAbandon is like runWithTimeout, but also reports whether it abandoned the call.
func runOrAbandon[T any](ctx context.Context, c driveCall, fn func(context.Context) (T, error), cleanup func(T)) (v T, abandoned bool, err error) {
	if err := c.begin(ctx); err != nil {
		return v, false, err
	}
	if c.op == Read && !c.mayFailOver() && !drive.IsBackground(ctx) && ctx != c.d.open { // not a recheck
		c.d.hang.reads.Add(1)
		defer c.d.hang.reads.Add(-1)
	}
	inner, cancel := context.WithCancel(ctx)
	defer cancel()
	f := &inflightCall{d: c.d, modifies: c.modifies}
	result := make(chan callResult[T], 1)
	dl, interval := deadline{progress: c.progress(), progressAt: c.start}, c.timeout
	if c.op == Read || c.mayFailOver() {
		interval = min(interval, pollInterval)
	}
	lane, start, op := c.lane, c.start, c.op // so that c stays on the stack
	go func() {
		v, err := fn(inner)
		if f.tryComplete() {
			result <- callResult[T]{v, err}
			return
		}
		if isResponse(err) { // the drive no longer hangs
			if op == Stat { // probes reach the device, and a busy one is not unreachable
				f.d.breaker.report(time.Now(), false, verdictOf(err, false), err)
			}
			if f.d.breaker.endCoolDown(); lane != nil {
				lane.advance(start, time.Now())
			}
		}
		if cleanup != nil {
			cleanup(v)
		}
	}()
	for err == nil {
		select {
		case a := <-result:
			c.end(ctx, a.err)
			return a.v, false, a.err
		case <-time.After(interval):
			err = dl.check(&c)
		case <-ctx.Done():
			err = c.contextError(ctx.Err())
		}
	}
	if !f.tryAbandon() { // it has just completed
		a := <-result
		c.end(ctx, a.err)
		return a.v, false, a.err
	}
	c.end(ctx, err)
	return v, true, err
}

// verdict is what a call's outcome shows about the drive's health.
type verdict int

const (
	inconclusive verdict = iota
	healthy
	unhealthy
)

func verdictOf(err error, maySkipIO bool) verdict {
	answered := err == nil || errors.Is(err, io.EOF)
	if !answered {
		switch kind, failure := fsapi.KindOf(err), fsapi.FailureOf(err); {
		case errors.Is(err, ErrStalled):
		// The kinds add drives that respond but must not be written to: a failing or read-only disk, and another owner's.
		case failure == fsapi.FailureUnavailable, kind == fsapi.IO, kind == fsapi.NoDevice:
			return unhealthy
		case failure == fsapi.FailureAbsent, kind == fsapi.Exist:
			return healthy
		default:
			answered = failure == fsapi.FailureRefused || failure == fsapi.FailureFull
		}
	}
	if answered && !maySkipIO {
		return healthy
	}
	return inconclusive
}

// isResponse reports whether a call's outcome came from the drive itself, be it an error.
func isResponse(err error) bool { return verdictOf(err, false) == healthy || fsapi.IsDamage(err) }
