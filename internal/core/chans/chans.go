// Package chans wakes goroutines through channels, so that they can also select on a context or a timer.
//
// It owns only the signals. It must not know the conditions that they stand for.
package chans

import "sync/atomic"

// Wake puts a token into c, which has capacity 1, unless one is pending. It never blocks.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// IsClosed reports whether c is closed. Nothing may ever be sent on c. A nil channel is not closed.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// Broadcast is a condition variable that works in a select. So that it misses no change, a waiter calls Next either
// before it checks its condition or under the lock that guards the condition. The zero value is ready to use. Safe for
// concurrent use.
type Broadcast struct {
	next atomic.Pointer[chan struct{}] // nil without waiters
}

// Next returns a channel that the next Notify closes.
func (b *Broadcast) Next() <-chan struct{} {
	for {
		if c := b.next.Load(); c != nil {
			return *c
		}
		if c := make(chan struct{}); b.next.CompareAndSwap(nil, &c) {
			return c
		}
	}
}

// Notify wakes all current waiters. It does not allocate.
func (b *Broadcast) Notify() {
	if c := b.next.Swap(nil); c != nil {
		close(*c)
	}
}
