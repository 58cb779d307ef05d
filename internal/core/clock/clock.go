// Package clock abstracts time. Code that waits or makes timestamps takes a Clock, so that tests can control it.
// The package also has a hybrid logical clock.
//
// It owns: Clock, Real, Sleep, Aligned, HLC. It must not know its callers.
package clock

import (
	"context"
	"sync"
	"time"
)

// Clock provides the current time and timers. Safe for concurrent use.
type Clock interface {
	Now() time.Time
	// After is like time.After.
	After(d time.Duration) <-chan time.Time
}

// Real is the machine's clock.
var Real Clock = real{}

type real struct{}

func (real) Now() time.Time                         { return time.Now() }
func (real) After(d time.Duration) <-chan time.Time { return time.After(d) }

// Sleep waits until d has passed on c and returns nil, or until ctx ends and
// returns ctx.Err().
func Sleep(ctx context.Context, c Clock, d time.Duration) error {
	select {
	case <-c.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Aligned returns c with timers that Align has shortened. It is for loops that also run while the server is idle: waking
// the process costs more than most of them do, and aligned timers share one wake-up. Do not use it for timeouts.
func Aligned(c Clock) Clock { return aligned{c} }

type aligned struct{ Clock }

func (a aligned) After(d time.Duration) <-chan time.Time { return a.Clock.After(Align(a.Now(), d)) }

// Align shortens a wait that begins at now so that it ends on a whole second, or on a multiple of d if d is shorter. A
// positive d stays positive, and loses less than a second.
func Align(now time.Time, d time.Duration) time.Duration {
	end := now.Add(d)
	return d - end.Sub(end.Truncate(min(d, time.Second)))
}

// Stamp is a hybrid logical clock value (Kulkarni et al., "Logical Physical
// Clocks", 2014): the upper 48 bits are milliseconds since the Unix epoch, the
// lower 16 a logical counter. Stamps order as integers.
type Stamp uint64

// Time is the physical part of s.
func (s Stamp) Time() time.Time { return time.UnixMilli(int64(s >> 16)) }

// HLC makes stamps that only grow, however the wall clock jumps. Safe for
// concurrent use.
type HLC struct {
	clock Clock
	mu    sync.Mutex
	last  Stamp // guarded by mu
}

// NewHLC makes a clock over c that starts above last.
func NewHLC(c Clock, last Stamp) *HLC { return &HLC{clock: c, last: last} }

// Next returns a stamp greater than all that were returned or observed before.
func (h *HLC) Next() Stamp {
	now := Stamp(h.clock.Now().UnixMilli()) << 16
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last = max(h.last+1, now)
	return h.last
}

// Observe moves the clock past a stamp that came from elsewhere.
func (h *HLC) Observe(s Stamp) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last = max(h.last, s)
}
