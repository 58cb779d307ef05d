package kv

import "sync/atomic"

// callTracker counts the calls in progress, so that Close can wait for them. Unlike a sync.RWMutex, it rejects new
// calls while Close waits instead of blocking them, so a nested call cannot deadlock.
type callTracker struct {
	// state is twice the number of running calls, plus one once closed.
	state atomic.Int64
	idle  chan struct{} // closed once the tracker is closed and the last call has ended
}

func newCallTracker() callTracker { return callTracker{idle: make(chan struct{})} }

// enter registers a call. It returns false if the tracker is closed.
func (c *callTracker) enter() bool {
	if c.state.Add(2)&1 == 0 {
		return true
	}
	c.leave()
	return false
}

// leave ends a call, and closes idle if it was the last one after close. A rejected enter can bring the count to zero a
// second time; the swap to drained ensures that idle is closed only once.
func (c *callTracker) leave() {
	if c.state.Add(-2) == 1 && c.state.CompareAndSwap(1, drained) {
		close(c.idle)
	}
}

// drained is the final state: the closed bit, and a count so negative that it never reaches zero again.
const drained = -1<<40 | 1

// close rejects new calls and waits for those in progress. It returns false if the tracker was already closed.
func (c *callTracker) close() bool {
	for {
		old := c.state.Load()
		if old&1 != 0 {
			<-c.idle
			return false
		}
		if c.state.CompareAndSwap(old, old|1) {
			break
		}
	}
	// Count and end one call, so that idle is closed even if none is in progress.
	c.state.Add(2)
	c.leave()
	<-c.idle
	return true
}
