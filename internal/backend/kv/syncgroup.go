package kv

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

// syncGroup implements group commit: callers that arrive while the maximum number of log syncs is running share the
// next one. A caller never joins a sync that has already started.
type syncGroup struct {
	syncLog    func() error
	clock      clock.Clock
	detached   bool // callers never run a sync inline
	maxRunning int

	wg      sync.WaitGroup // sync goroutines
	mu      sync.Mutex
	running int          // guarded by mu
	next    *pendingSync // nil if no caller is waiting for a sync to start; guarded by mu
}

// pendingSync delivers the result of one sync to all of its waiters.
type pendingSync struct {
	done chan struct{} // closed after err is set
	err  error
}

// batchDelay delays a sync that overlaps another, so that more callers can join it. The waiters of the previous sync
// tend to return at about the same time.
const batchDelay = time.Millisecond

// wait blocks until a sync that started after the call has finished. If no sync is running and the group is not
// detached, the caller syncs inline, and ctx cannot interrupt it.
func (g *syncGroup) wait(ctx context.Context) error {
	if ctx.Err() != nil {
		return errInterrupted(ctx)
	}
	g.mu.Lock()
	if g.running == 0 && !g.detached {
		g.running = 1
		g.mu.Unlock()
		err := g.syncLog()
		g.releaseSlot()
		return err
	}
	if g.next == nil {
		g.next = &pendingSync{done: make(chan struct{})}
		if g.running < g.maxRunning {
			overlapping := g.running > 0
			g.running++
			g.wg.Go(func() { g.runPending(overlapping) })
		}
	}
	pending := g.next
	g.mu.Unlock()
	select {
	case <-pending.done:
		return pending.err
	case <-ctx.Done():
		return errInterrupted(ctx)
	}
}

// runPending performs the pending sync and wakes its waiters.
func (g *syncGroup) runPending(overlapping bool) {
	if overlapping {
		<-g.clock.After(batchDelay)
	}
	g.mu.Lock()
	pending := g.next
	g.next = nil
	g.mu.Unlock()
	if pending == nil { // another goroutine took it
		g.releaseSlot()
		return
	}
	pending.err = g.syncLog()
	g.releaseSlot() // before the waiters can call wait again
	close(pending.done)
}

// releaseSlot passes a finished sync's slot to the pending sync, or frees it if there is none.
func (g *syncGroup) releaseSlot() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.next == nil {
		g.running--
		return
	}
	overlapping := g.running > 1
	g.wg.Go(func() { g.runPending(overlapping) })
}
