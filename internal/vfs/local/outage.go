package local

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// An outage delays, and fails nothing (D28). An attempt that fails with fsapi.CodeOutage leaves its data dirty and no error
// for a later fsync. Its caller releases all locks, pauses and tries again: see volume.awaitStorage.

// RetryingWait is how long a call waits for storage if its client can be told to retry (vfs.Caller.Retries).
const RetryingWait = 5 * time.Second

// watchAfter is how long a call may block before the storage is checked.
const watchAfter = 3 * time.Second

// Bounds of the pause between two attempts.
const (
	minOutagePause = 125 * time.Millisecond
	maxOutagePause = time.Second
)

// Outages has the settings and the waiting calls of a store's volumes. Set the fields before the first use. Safe for
// concurrent use.
type Outages struct {
	// ReadWait is how long a read waits. Writes and syncs have no limit.
	ReadWait time.Duration
	// LogInterval is how often the store syncs the metadata log by itself. Closes wait while the log lags much more.
	LogInterval time.Duration
	// LogInBucket says that the log, which carries small files, may be behind a slow line.
	LogInBucket bool
	// SyncBlocked, if set, returns an error with fsapi.CodeOutage while a sync with these copies cannot complete. The
	// metadata log and uploads retry by themselves, so that such a sync blocks without failing. It must not block.
	SyncBlocked func(copies []policy.Copy, ackRemote bool) error
	// ReadBlocked, if set, returns such an error while reads wait for a drive that does not answer. It must not block.
	ReadBlocked func() error
	// Probe, if set, is called again and again while data or calls wait, to have the drives probed. It must not block.
	Probe func()

	mu    sync.Mutex
	calls map[*waitingCall]error // with the error of the last attempt, or nil; guarded by mu
}

// callKind says what a waiting call does.
type callKind uint8

const (
	readCall callKind = iota
	writeCall
	syncCall
)

// waitingCall is a call that may have to wait for storage, and the context of its attempts. An attempt can block without
// failing, so the call is watched from its first use of Done. Calls that never block cost no timer.
type waitingCall struct {
	context.Context // the caller's
	v               *volume
	kind            callKind
	ackRemote       bool
	since           time.Time
	policy          atomic.Pointer[policy.Policy] // of the data that it stores; nil: not known yet

	once    sync.Once
	watcher atomic.Pointer[callWatcher] // nil until the first Done
	ended   atomic.Bool
}

// callWatcher can end the attempts of a waitingCall.
type callWatcher struct {
	ctx    context.Context
	cancel context.CancelCauseFunc
	timer  *time.Timer
}

// Done implements context.Context.
func (c *waitingCall) Done() <-chan struct{} {
	c.once.Do(func() {
		w := &callWatcher{ctx: c.Context, cancel: func(error) {}}
		if c.kind == readCall || vfs.CallerOf(c.Context).Retries {
			w.ctx, w.cancel = context.WithCancelCause(c.Context)
		}
		w.timer = time.AfterFunc(watchAfter, func() { c.watch(w) })
		c.watcher.Store(w)
	})
	return c.current().Done()
}

// Err implements context.Context.
func (c *waitingCall) Err() error { return c.current().Err() }

// Value implements context.Context.
func (c *waitingCall) Value(key any) any { return c.current().Value(key) }

func (c *waitingCall) current() context.Context {
	if w := c.watcher.Load(); w != nil {
		return w.ctx
	}
	return c.Context
}

// expired reports whether the call has waited for as long as it may.
func (c *waitingCall) expired() bool {
	waited := c.v.now().Sub(c.since)
	return waited >= RetryingWait && vfs.CallerOf(c.Context).Retries || c.kind == readCall && waited >= c.v.o.Outages.ReadWait
}

// watch follows a long call, and cancels it if it has expired and the storage is known to be unavailable. One that is merely
// slow goes on.
func (c *waitingCall) watch(w *callWatcher) {
	o := c.v.o.Outages
	if o.record(c, nil); c.ended.Load() {
		return
	}
	if err := o.blocked(c); err != nil {
		if o.probe(); c.expired() {
			w.cancel(err)
		}
	}
	time.AfterFunc(maxOutagePause, func() { c.watch(w) })
}

// end releases the call, and returns its error.
func (c *waitingCall) end(err error) error {
	c.once.Do(func() {})
	w := c.watcher.Load()
	if w == nil {
		return err
	}
	c.ended.Store(true)
	w.timer.Stop()
	c.v.o.Outages.remove(c)
	if err != nil && errors.Is(context.Cause(w.ctx), fsapi.CodeOutage) {
		err = finalError{context.Cause(w.ctx)}
	}
	w.cancel(nil)
	return err
}

// notePolicy tells the call whose attempt has ctx which drives it is about to wait for. pol may be nil.
func notePolicy(ctx context.Context, pol *effectivePolicy) {
	if c, ok := ctx.(*waitingCall); ok && pol != nil {
		c.policy.CompareAndSwap(nil, &pol.Policy)
	}
}

// cachedPolicy returns the policy that n was last seen to have, or nil.
func cachedPolicy(n *node) *effectivePolicy {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.policy
}

// Waiting summarizes the calls that wait for storage.
type Waiting struct {
	Reads, Writes, Syncs int
	Since                time.Time // when the oldest began to wait
	Err                  error     // what that one waits for; nil: no call waits
}

// Waiting returns the calls that wait now. It does not block.
func (o *Outages) Waiting() (w Waiting) {
	o.mu.Lock()
	calls := maps.Clone(o.calls)
	o.mu.Unlock()
	counts := [...]*int{readCall: &w.Reads, writeCall: &w.Writes, syncCall: &w.Syncs}
	for c, err := range calls {
		if blocked := o.blocked(c); blocked != nil {
			err = blocked
		}
		if err == nil {
			continue
		}
		if *counts[c.kind]++; w.Err == nil || c.since.Before(w.Since) {
			w.Since, w.Err = c.since, err
		}
	}
	return w
}

func (o *Outages) blocked(c *waitingCall) error {
	switch pol := c.policy.Load(); {
	case c.kind == readCall && o.ReadBlocked != nil:
		return o.ReadBlocked()
	case pol != nil && o.SyncBlocked != nil:
		return o.SyncBlocked(pol.Copies, c.ackRemote)
	}
	return nil
}

func (o *Outages) probe() {
	if o.Probe != nil {
		o.Probe()
	}
}

func (o *Outages) record(c *waitingCall, err error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.calls == nil {
		o.calls = map[*waitingCall]error{}
	}
	if !c.ended.Load() {
		o.calls[c] = cmp.Or(err, o.calls[c])
	}
}

func (o *Outages) remove(c *waitingCall) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.calls, c)
}

// finalError is an outage that enclosing calls must not wait for.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// isDelay reports whether callers wait and retry after err. The caller may hold node.mu.
func (v *volume) isDelay(err error) bool {
	if err == nil || v.o.Outages == nil {
		return false
	}
	_, final := errors.AsType[finalError](err)
	return !final && errors.Is(err, fsapi.CodeOutage)
}

// awaitStorage calls try until it succeeds or fails with an error that waiting cannot cure. The context that try gets is
// valid only until awaitStorage returns. The caller holds no lock.
func (v *volume) awaitStorage(ctx context.Context, kind callKind, try func(context.Context) error) error {
	return retryDelayed(&waitingCall{Context: ctx, v: v, kind: kind, since: v.now()}, try)
}

// awaitRead is awaitStorage for a read. The kernel repeats a failed read at once, which must not wait again: gaveUpAt
// remembers for a handle when it has waited in vain.
func awaitRead(ctx context.Context, v *volume, gaveUpAt *atomic.Int64, try func(context.Context) error) error {
	c := &waitingCall{Context: ctx, v: v, kind: readCall, since: v.now()}
	repeated := v.o.Outages != nil && c.since.Sub(time.Unix(0, gaveUpAt.Load())).Abs() < maxOutagePause
	if repeated {
		c.since = c.since.Add(-v.o.Outages.ReadWait)
	}
	err := retryDelayed(c, try)
	if !repeated && errors.Is(err, fsapi.CodeOutage) {
		gaveUpAt.Store(v.now().UnixNano())
	}
	return err
}

// awaitSync is awaitStorage for a sync of data with the given policy.
func awaitSync(ctx context.Context, v *volume, pol *policy.Policy, try func(context.Context) error) error {
	c := &waitingCall{Context: ctx, v: v, kind: syncCall, ackRemote: pol.Ack == policy.AckRemote, since: v.now()}
	c.policy.Store(pol)
	return retryDelayed(c, try)
}

// syncMetadata makes the committed transactions durable, as a call that Outages.Waiting counts.
func syncMetadata(ctx context.Context, v *volume) error {
	return awaitSync(ctx, v, &policy.Policy{}, v.o.Meta.Sync)
}

// retryDelayed makes the attempts of c, and ends it.
func retryDelayed(c *waitingCall, try func(context.Context) error) error {
	v, o := c.v, c.v.o.Outages
	if o == nil {
		return try(c.Context)
	}
	for pause := minOutagePause; ; pause = min(2*pause, maxOutagePause) {
		err := try(c)
		if !v.isDelay(err) {
			return c.end(err)
		}
		o.probe()
		isCleanup := c.Context.Done() == nil && !vfs.CallerOf(c).Retries // not even a shutdown could end it
		if isCleanup || c.expired() {
			return c.end(finalError{err})
		}
		o.record(c, err)
		select {
		case <-v.o.Clock.After(pause):
		case <-c.Done():
			return c.end(vfs.Interrupted(c))
		case <-v.stop:
			return c.end(v.errClosed())
		}
	}
}

// flushInterruptibly is flushNode that returns when ctx ends, even if a drive hangs. The flush then goes on as write-back.
func flushInterruptibly(ctx context.Context, wb *writeback, n *node) error {
	if !n.hasUncommittedData() {
		return wb.flushNode(n)
	}
	notePolicy(ctx, cachedPolicy(n))
	n.pin()
	return detach(ctx, wb.volume, func() error {
		defer n.unpin()
		return wb.flushNode(n)
	})
}

// detach runs flush to its end, but waits for it only until ctx ends.
func detach(ctx context.Context, v *volume, flush func() error) error {
	if v.o.Outages == nil {
		return flush()
	}
	done := make(chan error, 1)
	go func() { done <- flush() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return vfs.Interrupted(ctx)
	}
}
