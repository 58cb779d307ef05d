package chaos

import (
	"sync/atomic"
	"time"
)

// coarseTick is the shortest timer of the store while time is fast-forwarded.
const coarseTick = time.Minute

// simClock is the store's clock: that of the synctest bubble, with a way to skip idle time cheaply. A store polls its
// drives every few seconds, and simulating each poll of an idle hour would take most of a run's processor time.
type simClock struct {
	skipUntil atomic.Int64 // Unix nanoseconds
}

// Now implements clock.Clock.
func (*simClock) Now() time.Time { return time.Now() }

// After implements clock.Clock.
func (c *simClock) After(d time.Duration) <-chan time.Time {
	if left := time.Until(time.Unix(0, c.skipUntil.Load())); d > 0 {
		d = max(d, min(coarseTick, left))
	}
	return time.After(d)
}

// fastForward lets d pass. Meanwhile the store's short timers fire late, as on a very busy machine.
func (c *simClock) fastForward(d time.Duration) {
	c.skipUntil.Store(time.Now().Add(d).UnixNano())
	time.Sleep(d)
}
