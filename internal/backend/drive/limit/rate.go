package limit

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

const (
	// burst is how long a drive that was idle may exceed its rate.
	burst = 250 * time.Millisecond
	// recheck bounds one sleep, so that a change of the limit is noticed.
	recheck = time.Second
	// piecesPerSecond and maxPiece size the pieces of a paced transfer. With dozens of transfers, each still
	// has its turn within seconds, long before a provider or a stall detector gives up on it.
	piecesPerSecond = 16
	maxPiece        = 256 << 10
)

// Rate is one direction of a Line: a token bucket of bytes that may be overdrawn. A call is let in
// while there is anything in it, and takes all it needs. Calls of one class are let in in the order
// they came. Background calls are let in while no other waits; besides, they have a bucket of their
// own with their share. Safe for concurrent use.
type Rate struct {
	clock     clock.Clock
	share     float64          // of background calls, 0 to 1
	perSecond func() int64     // the limit now; 0: none
	turn      [2]chan struct{} // by class: holds a token while a call is first in line
	waits     atomic.Int64

	mu sync.Mutex
	// All below is guarded by mu.
	all, back bucket
	waiting   int           // foreground calls
	calm      chan struct{} // closed when waiting falls to 0; nil: it is 0
}

// bucket holds bytes that may pass. The zero bucket is full at its first use.
type bucket struct {
	perSecond float64
	level     float64 // may be negative
	at        time.Time
}

// fill adds what time has brought.
func (b *bucket) fill(now time.Time, perSecond float64) {
	b.perSecond = perSecond
	most := max(perSecond*burst.Seconds(), 1)
	b.level = min(b.level+max(now.Sub(b.at), 0).Seconds()*perSecond, most)
	b.at = now
}

// wait is how long until there is something in it, but at most recheck.
func (b *bucket) wait() time.Duration {
	return time.Duration(min((1-b.level)/b.perSecond, recheck.Seconds())*float64(time.Second)) + time.Microsecond
}

func newRate(c clock.Clock, share int, perSecond func() int64) *Rate {
	return &Rate{clock: c, share: float64(share) / 100, perSecond: perSecond, turn: [2]chan struct{}{make(chan struct{}, 1), make(chan struct{}, 1)}}
}

// Piece is how many bytes a transfer should move for each Take; 0: there is no limit now.
func (r *Rate) Piece() int {
	n := r.perSecond()
	if n == 0 {
		return 0
	}
	return int(min(max(n/piecesPerSecond, 1), maxPiece))
}

// Waits counts the times that a call had to sleep. While it rises, the limit is what makes calls slow.
func (r *Rate) Waits() int64 { return r.waits.Load() }

// Take waits until n bytes may pass. The only error is that of ctx.
func (r *Rate) Take(ctx context.Context, n int64) error {
	if r.perSecond() == 0 {
		return nil
	}
	class := classOf(ctx)
	if class == foreground {
		r.join(1)
		defer r.join(-1)
	}
	select {
	case r.turn[class] <- struct{}{}:
		defer func() { <-r.turn[class] }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		wait, calm := r.try(class, n)
		if wait == 0 {
			return nil
		}
		r.waits.Add(1)
		select {
		case <-r.clock.After(wait):
		case <-calm:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// join counts foreground calls that wait.
func (r *Rate) join(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting += n
	switch {
	case r.waiting > 0 && r.calm == nil:
		r.calm = make(chan struct{})
	case r.waiting == 0 && r.calm != nil:
		close(r.calm)
		r.calm = nil
	}
}

// try takes n bytes, or says how long to wait and what else to wait for.
func (r *Rate) try(class int, n int64) (wait time.Duration, calm <-chan struct{}) {
	perSecond := float64(r.perSecond())
	if perSecond == 0 {
		return 0, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.clock.Now()
	r.all.fill(now, perSecond)
	r.back.fill(now, perSecond*r.share)
	own := class == background && r.back.level >= 1
	if own || r.all.level >= 1 && (class == foreground || r.waiting == 0) {
		r.all.level -= float64(n)
		if own {
			r.back.level -= float64(n)
		}
		return 0, nil
	}
	if class == foreground {
		return r.all.wait(), nil
	}
	if r.waiting > 0 {
		return r.back.wait(), r.calm
	}
	return min(r.all.wait(), r.back.wait()), nil
}
