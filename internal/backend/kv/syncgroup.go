package kv

import (
	"context"
	"sync"
	"time"
)

// syncGroup implements group commit: callers that arrive while the maximum number of log syncs is running share the
// next one. A caller never joins a sync that has already started.
type syncGroup struct {
	syncLog    func() error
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
func (f *syncGroup) wait(ctx context.Context) error {
	if ctx.Err() != nil {
		return errInterrupted(ctx)
	}
	f.mu.Lock()
	if f.running == 0 && !f.detached {
		f.running = 1
		f.mu.Unlock()
		err := f.syncLog()
		f.releaseSlot()
		return err
	}
	if f.next == nil {
		f.next = &pendingSync{done: make(chan struct{})}
		if f.running < f.maxRunning {
			overlapping := f.running > 0
			f.running++
			f.wg.Go(func() { f.runPending(overlapping) })
		}
	}
	pending := f.next
	f.mu.Unlock()
	select {
	case <-pending.done:
		return pending.err
	case <-ctx.Done():
		return errInterrupted(ctx)
	}
}

// runPending performs the pending sync and wakes its waiters.
func (f *syncGroup) runPending(overlapping bool) {
	if overlapping {
		time.Sleep(batchDelay)
	}
	f.mu.Lock()
	pending := f.next
	f.next = nil
	f.mu.Unlock()
	if pending == nil { // another goroutine took it
		f.releaseSlot()
		return
	}
	pending.err = f.syncLog()
	f.releaseSlot() // before the waiters can call wait again
	close(pending.done)
}

// releaseSlot passes a finished sync's slot to the pending sync, or frees it if there is none.
func (f *syncGroup) releaseSlot() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.next == nil {
		f.running--
		return
	}
	overlapping := f.running > 1
	f.wg.Go(func() { f.runPending(overlapping) })
}
