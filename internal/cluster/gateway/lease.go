package gateway

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// lease tracks until when a node may trust its catalog. Safe for concurrent use.
type lease struct {
	sinceBoot func() time.Duration // a monotonic clock that keeps running during suspend
	until     atomic.Int64         // by sinceBoot

	mu      sync.Mutex
	changed chans.Broadcast // notified when until or over change
	over    error           // why it will not be renewed; guarded by mu
}

func (l *lease) left() time.Duration { return time.Duration(l.until.Load()) - l.sinceBoot() }

func (l *lease) valid() bool { return l.left() > 0 }

// set moves the expiry to until, as read from sinceBoot. 0 invalidates the lease until the next call.
func (l *lease) set(until time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.over == nil {
		l.until.Store(int64(until))
		l.changed.Notify()
	}
}

// end ends the lease permanently. Waiters get the error why.
func (l *lease) end(why error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.until.Store(0)
	l.over = why
	l.changed.Notify()
}

// await blocks until the lease is valid. It returns fsapi.TimedOut after forward.LeaderWait, which is how long a
// forwarded client would wait.
func (l *lease) await(ctx context.Context) error {
	if l.valid() {
		return nil
	}
	return l.awaitUntil(ctx, time.After(forward.LeaderWait))
}

// awaitUntil is await with another timeout; nil: none.
func (l *lease) awaitUntil(ctx context.Context, timeout <-chan time.Time) error {
	for {
		l.mu.Lock()
		changed, over := l.changed.Next(), l.over
		l.mu.Unlock()
		if over != nil || l.valid() {
			return over
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the leader")
		case <-timeout:
			return fsapi.Errorf(fsapi.TimedOut, "this node cannot reach the leader, and so cannot check credentials: try again, or use another node")
		}
	}
}

// fresh is await for iam.Table.Require.
func (l *lease) fresh() error { return l.await(context.Background()) }
