package bucket

import (
	"context"
	"errors"
	"maps"
	"path"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func isFull(err error) bool { return fsapi.FailureOf(err) == fsapi.FailureFull }

// fullTracker fails the calls that wait for the journal while the bucket is full. The uploads themselves keep trying. Each new
// waiter makes them try at once, and only an attempt that began after it fails it: room that was made before is always seen.
type fullTracker struct {
	err     atomic.Pointer[error] // wraps kv.ErrQueued; nil since the journal has last advanced
	arrived chans.Broadcast       // notified for each new waiter

	mu      sync.Mutex
	waiters map[context.Context]context.CancelCauseFunc // guarded by mu
}

type fullTrackerKey struct{}

// track returns a context for writes on which the journal depends. bucketClient.retry reports them to f.
func (f *fullTracker) track(ctx context.Context) context.Context {
	return context.WithValue(ctx, fullTrackerKey{}, f)
}

// await calls wait with a context that a refusal ends, and then returns that refusal.
func (f *fullTracker) await(ctx context.Context, wait func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	f.mu.Lock()
	f.waiters[ctx] = cancel
	f.arrived.Notify()
	f.mu.Unlock()
	err := wait(ctx)
	f.mu.Lock()
	delete(f.waiters, ctx)
	f.mu.Unlock()
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, kv.ErrQueued) {
		return cause
	}
	return err
}

// trackAttempt makes one attempt. If it is tracked and the bucket is full, again is closed when a waiter wants another.
func trackAttempt(ctx context.Context, attempt func(context.Context) error) (again <-chan struct{}, err error) {
	f, tracked := ctx.Value(fullTrackerKey{}).(*fullTracker)
	if !tracked {
		return nil, attempt(ctx)
	}
	f.mu.Lock()
	again, waiters := f.arrived.Next(), slices.Collect(maps.Values(f.waiters))
	f.mu.Unlock()
	if err = attempt(ctx); !isFull(err) {
		return nil, err
	}
	refusal := f.set(err)
	for _, cancel := range waiters {
		cancel(refusal)
	}
	return again, err
}

func (f *fullTracker) set(cause error) error {
	err := fsapi.Errorf(fsapi.NoSpace, "the bucket of the store is full (%v), and %w: raise the provider's limit, or delete files and run "+
		"'strake trash empty' and 'strake gc --now'", cause, kv.ErrQueued)
	f.err.Store(&err)
	return err
}

// Full returns fsapi.NoSpace while the bucket refuses the journal for lack of room, and otherwise nil. It does no I/O.
func (e *Engine) Full() error {
	if err := e.s.full.err.Load(); err != nil && e.s.failure() == nil {
		return *err
	}
	return nil
}

// Sync implements kv.Engine. It returns kv.ErrQueued if the bucket is full.
func (e *Engine) Sync(ctx context.Context) error {
	return e.s.full.await(ctx, func(ctx context.Context) error {
		if err := e.s.deferred.await(ctx); err != nil {
			return err
		}
		return e.Engine.Sync(ctx)
	})
}

// Update implements kv.Engine. With o.Sync it returns kv.ErrQueued if the bucket is full.
func (e *Engine) Update(ctx context.Context, o kv.UpdateOptions, fn func(kv.Tx) error) (kv.Seq, error) {
	wait := o.Sync
	o.Sync = false
	seq, err := e.Engine.Update(ctx, o, fn)
	if err == nil && wait && seq > e.DurableSeq() {
		err = e.Sync(ctx)
	}
	return seq, err
}

// ViewDurable calls fn with the state that a start would find in the bucket now. It reads the journal again, and returns
// fsapi.Busy during another call.
func (e *Engine) ViewDurable(ctx context.Context, fn func(kv.Reader) error) error {
	o := e.s.opts
	o.Dir, o.DiskBytes, o.CacheBytes, o.TailBytes = path.Join(o.Dir, "durable"), 1, o.CacheBytes/4, 1
	f, err := Follow(ctx, o)
	if err != nil {
		return err
	}
	return errors.Join(f.View(ctx, fn), f.Close(), o.FS.RemoveAll(o.Dir))
}

// DeleteGarbage deletes the objects that the last checkpoint has superseded, without waiting for Options.GarbageAge. No writer
// needs them (B2), but a follower may fail reads until its next poll.
func (e *Engine) DeleteGarbage(ctx context.Context) error {
	if err := e.CheckFence(ctx); err != nil || e.s.opts.GarbageAge < 0 {
		return err
	}
	h, _, err := e.s.remote.loadHead(ctx) // a checkpoint that waits for room holds the chain
	if err != nil {
		return err
	}
	m, _, err := e.s.remote.loadManifest(ctx, h)
	if err != nil || len(m.garbage) == 0 {
		return err
	}
	var keys []string
	for _, g := range m.garbage {
		for _, key := range g.keys() {
			keys = append(keys, key, twin.Key(key))
		}
	}
	return e.s.opts.Objects.Delete(ctx, keys...) // past a lease, which cannot be renewed
}
