// Package clocktest has clocks for tests. Prefer testing/synctest with clock.Real; use these where a test does real I/O,
// needs clocks that disagree, or must move the time without running what is due. All are safe for concurrent use.
//
// It owns: the fake implementations of clock.Clock. It must not know what they time.
package clocktest

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

// Manual is a clock that moves only when the test moves it.
type Manual struct {
	mu     sync.Mutex
	now    time.Time                    // guarded by mu
	timers map[chan time.Time]time.Time // deadlines; guarded by mu
}

// NewManual returns a clock that stands at now.
func NewManual(now time.Time) *Manual {
	return &Manual{now: now, timers: map[chan time.Time]time.Time{}}
}

// Now implements clock.Clock.
func (c *Manual) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

// After implements clock.Clock. The timer fires in the first Advance that reaches its deadline.
func (c *Manual) After(d time.Duration) <-chan time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	timer := make(chan time.Time, 1)
	c.timers[timer] = c.now.Add(d)
	return timer
}

// Advance moves the clock by d, which may be negative, fires the timers that are due, and returns the new time.
func (c *Manual) Advance(d time.Duration) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = c.now.Add(d)
	for timer, deadline := range c.timers {
		if !deadline.After(c.now) {
			timer <- c.now
			delete(c.timers, timer)
		}
	}
	return c.now
}

// Skewed is the machine's clock plus an offset. Its timers are real. The zero value has no offset.
type Skewed struct{ offset atomic.Int64 }

// NewSkewed returns a clock that is ahead by offset.
func NewSkewed(offset time.Duration) *Skewed {
	c := &Skewed{}
	c.SetOffset(offset)
	return c
}

// Now implements clock.Clock.
func (c *Skewed) Now() time.Time { return time.Now().Add(c.Offset()) }

// After implements clock.Clock.
func (*Skewed) After(d time.Duration) <-chan time.Time { return time.After(d) }

// Offset returns how far the clock is ahead.
func (c *Skewed) Offset() time.Duration { return time.Duration(c.offset.Load()) }

// SetOffset puts the clock d ahead of the machine's.
func (c *Skewed) SetOffset(d time.Duration) { c.offset.Store(int64(d)) }

// Advance adds d to the offset.
func (c *Skewed) Advance(d time.Duration) { c.offset.Add(int64(d)) }

// Ticking advances c by a millisecond at every reading, so that no two readings are equal. Its timers are real.
func Ticking(c *Manual) clock.Clock {
	return funcs{func() time.Time { return c.Advance(time.Millisecond) }, time.After}
}

// WithTimers returns a clock with the time of c and the timers of after.
func WithTimers(c clock.Clock, after func(time.Duration) <-chan time.Time) clock.Clock {
	return funcs{c.Now, after}
}

// FixedTimers returns c with timers that all fire after the real time d, whatever the caller asked for.
func FixedTimers(c clock.Clock, d time.Duration) clock.Clock {
	return WithTimers(c, func(time.Duration) <-chan time.Time { return time.After(d) })
}

// NoTimers returns c with timers that never fire, which stops periodic background work.
func NoTimers(c clock.Clock) clock.Clock {
	return WithTimers(c, func(time.Duration) <-chan time.Time { return nil })
}

type funcs struct {
	now   func() time.Time
	after func(time.Duration) <-chan time.Time
}

func (f funcs) Now() time.Time                         { return f.now() }
func (f funcs) After(d time.Duration) <-chan time.Time { return f.after(d) }
