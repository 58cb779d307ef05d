package local

import (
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
	// SyncBlocked, if set, returns an error with fsapi.CodeOutage while a sync with these copies cannot complete. The
	// metadata log and uploads retry by themselves, so that such a sync blocks without failing. It must do no I/O.
	SyncBlocked func(copies []policy.Copy, ackRemote bool) error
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

// waitingCall is a call that may have to wait for storage.
type waitingCall struct {
	kind   callKind
	policy *policy.Policy // of a sync; else nil
	since  time.Time
}

// Waiting summarizes the calls that wait for storage.
type Waiting struct {
	Reads, Writes, Syncs int
	Since                time.Time // when the oldest began to wait
	Err                  error     // what that one waits for; nil: no call waits
}

// Waiting returns the calls that wait now. It does no I/O.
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
	if c.policy == nil || o.SyncBlocked == nil {
		return nil
	}
	return o.SyncBlocked(c.policy.Copies, c.policy.Ack == policy.AckRemote)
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
	o.calls[c] = err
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

// awaitStorage calls try until it succeeds or fails with an error that waiting cannot cure. The caller holds no lock.
func (v *volume) awaitStorage(ctx context.Context, kind callKind, try func() error) error {
	err := try()
	if !v.isDelay(err) {
		return err
	}
	c := &waitingCall{kind: kind, since: v.now()}
	defer v.o.Outages.remove(c)
	return retryDelayed(ctx, v, c, err, try)
}

// awaitRead is awaitStorage for a read. The kernel repeats a failed read at once, which must not wait again: gaveUpAt
// remembers for a handle when it has waited in vain.
func awaitRead(ctx context.Context, v *volume, gaveUpAt *atomic.Int64, try func() error) (err error) {
	began := v.now()
	if err = try(); !v.isDelay(err) || began.Sub(time.Unix(0, gaveUpAt.Load())).Abs() < maxOutagePause {
		return err
	}
	c := &waitingCall{kind: readCall, since: began}
	defer v.o.Outages.remove(c)
	if err = retryDelayed(ctx, v, c, err, try); errors.Is(err, fsapi.CodeOutage) {
		gaveUpAt.Store(v.now().UnixNano())
	}
	return err
}

// retryDelayed continues a call whose first attempt has returned err.
func retryDelayed(ctx context.Context, v *volume, c *waitingCall, err error, try func() error) error {
	for pause := minOutagePause; v.isDelay(err); pause = min(2*pause, maxOutagePause) {
		v.o.Outages.probe()
		waited, retries := v.now().Sub(c.since), vfs.CallerOf(ctx).Retries
		switch {
		case retries && waited >= RetryingWait, c.kind == readCall && waited >= v.o.Outages.ReadWait:
			return finalError{err}
		case !retries && ctx.Done() == nil: // a cleanup, which not even a shutdown could end
			return finalError{err}
		}
		v.o.Outages.record(c, err)
		select {
		case <-v.o.Clock.After(pause):
		case <-ctx.Done():
			return vfs.Interrupted(ctx)
		case <-v.stop:
			return v.errClosed()
		}
		err = try()
	}
	return err
}

// awaitSync is awaitStorage for a sync, which may also block within an attempt: see Outages.SyncBlocked.
func awaitSync(ctx context.Context, v *volume, pol *policy.Policy, try func(context.Context) error) error {
	o := v.o.Outages
	if o == nil {
		return try(ctx)
	}
	c := &waitingCall{kind: syncCall, policy: pol, since: v.now()}
	o.record(c, nil)
	defer o.remove(c)
	if vfs.CallerOf(ctx).Retries || pol.Ack == policy.AckRemote {
		bounded, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		defer time.AfterFunc(RetryingWait, func() { o.watch(bounded, c, cancel) }).Stop()
		ctx = bounded
	}
	err := retryDelayed(ctx, v, c, try(ctx), func() error { return try(ctx) })
	if err != nil && errors.Is(context.Cause(ctx), fsapi.CodeOutage) {
		return finalError{context.Cause(ctx)}
	}
	return err
}

// watch follows a long sync. If its client can retry, it ends the sync once the storage is known to be unavailable. One
// that is merely slow goes on.
func (o *Outages) watch(ctx context.Context, c *waitingCall, cancel context.CancelCauseFunc) {
	for ctx.Err() == nil {
		if err := o.blocked(c); err != nil {
			if o.probe(); vfs.CallerOf(ctx).Retries {
				cancel(err)
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(maxOutagePause):
		}
	}
}

// flushInterruptibly is flushNode that returns when ctx ends, even if a drive hangs. The flush then goes on as write-back.
func flushInterruptibly(ctx context.Context, wb *writeback, n *node) error {
	if !n.hasUncommittedData() {
		return wb.flushNode(n)
	}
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
