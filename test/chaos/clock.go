package chaos

import (
	"sync/atomic"
	"time"
)

const (
	// coarseTick is the shortest pause between the store's polls while time is fast-forwarded.
	coarseTick = time.Minute
	// shortestPoll tells polls from the pauses within an operation, such as the millisecond for which a group commit
	// gathers callers. If that were a minute too, a few dozen jobs would take hours only to save their records.
	shortestPoll = 10 * time.Millisecond
)

// simClock is the store's clock: that of the synctest bubble, with a way to skip idle time cheaply. A store polls its
// drives every few seconds, and simulating each poll of an idle hour would take most of a run's processor time.
type simClock struct {
	skipUntil atomic.Int64 // Unix nanoseconds
}

// Now implements clock.Clock.
func (*simClock) Now() time.Time { return time.Now() }

// After implements clock.Clock.
func (c *simClock) After(d time.Duration) <-chan time.Time {
	if left := time.Until(time.Unix(0, c.skipUntil.Load())); d >= shortestPoll {
		d = max(d, min(coarseTick, left))
	}
	return time.After(d)
}

// fastForward lets d pass. Meanwhile the store's polls come late, as on a very busy machine.
func (c *simClock) fastForward(d time.Duration) {
	c.skipUntil.Store(time.Now().Add(d).UnixNano())
	time.Sleep(d)
}
