package csi

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/keymutex"
)

// runner allows one operation at a time per volume or snapshot. Operations run under the driver's context, not
// the request's, so a long clone makes progress even if each call times out. It is safe for concurrent use.
type runner struct {
	ctx   context.Context // cancelled when the driver stops
	locks keymutex.Mutex
}

func newRunner(ctx context.Context) *runner { return &runner{ctx: ctx} }

// result is the outcome of an operation.
type result[T any] struct {
	v   T
	err error
}

// startExclusive runs fn in a goroutine while holding the lock for key. If the lock is taken, it returns
// fsapi.WouldBlock, which maps to ABORTED, the specification's code for a pending operation.
func startExclusive[T any](t *runner, key string, fn func(ctx context.Context) (T, error)) (<-chan result[T], error) {
	unlock, ok := t.locks.TryLock(key)
	if !ok {
		return nil, fsapi.Errorf(fsapi.WouldBlock, "an earlier call for %s is still running: retry later", key)
	}
	done := make(chan result[T], 1)
	go func() {
		v, err := fn(t.ctx)
		unlock()
		done <- result[T]{v, err}
	}()
	return done, nil
}

// runExclusive calls startExclusive and waits for the result. If ctx is done first, it returns fsapi.TimedOut
// and fn keeps running.
func runExclusive[T any](ctx context.Context, t *runner, key string, fn func(ctx context.Context) (T, error)) (T, error) {
	var none T
	done, err := startExclusive(t, key, fn)
	if err != nil {
		return none, err
	}
	select {
	case r := <-done:
		return r.v, r.err
	case <-ctx.Done():
		return none, fsapi.Errorf(fsapi.TimedOut, "%s takes longer than the caller's timeout and is still running: retry later", key)
	}
}
