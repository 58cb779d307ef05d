package limit

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

const (
	// burst is the capacity of a token bucket, as time at its rate.
	burst = 250 * time.Millisecond
	// recheck bounds one sleep, so that a change of the limit is noticed.
	recheck = time.Second
	// piecesPerSecond and maxPiece size the pieces of a paced transfer. With dozens of transfers, each still
	// has its turn within seconds, long before a provider or a stall detector gives up on it.
	piecesPerSecond = 16
	maxPiece        = 256 << 10
)

// Rate limits one direction of a Line with a token bucket that may be overdrawn: a call is admitted if any
// token is left, and takes all that it needs. Each class of calls is served in FIFO order. A background call is
// admitted if no foreground call waits, or from a second bucket that fills at the background share. Rate is
// safe for concurrent use.
type Rate struct {
	clock     clock.Clock
	share     float64          // of background calls, 0 to 1
	perSecond func() int64     // the limit now; 0: none
	head      [2]chan struct{} // for each class, a mutex held by the first call in its queue
	waits     atomic.Int64

	mu sync.Mutex
	// All below is guarded by mu.
	all, background bucket
	waiting         int           // foreground calls
	drained         chan struct{} // closed when waiting falls to 0; nil while it is 0
}

// bucket is a token bucket with one token per byte. The zero value is full at its first use.
type bucket struct {
	perSecond float64
	level     float64 // may be negative
	at        time.Time
}

// fill adds the tokens that have accrued since the last call.
func (b *bucket) fill(now time.Time, perSecond float64) {
	b.perSecond = perSecond
	capacity := max(perSecond*burst.Seconds(), 1)
	b.level = min(b.level+max(now.Sub(b.at), 0).Seconds()*perSecond, capacity)
	b.at = now
}

// wait returns the time until the bucket has a token, but at most recheck.
func (b *bucket) wait() time.Duration {
	return time.Duration(min((1-b.level)/b.perSecond, recheck.Seconds())*float64(time.Second)) + time.Microsecond
}

func newRate(c clock.Clock, share int, perSecond func() int64) *Rate {
	return &Rate{clock: c, share: float64(share) / 100, perSecond: perSecond, head: [2]chan struct{}{make(chan struct{}, 1), make(chan struct{}, 1)}}
}

// Piece returns the number of bytes to transfer per Take, or 0 if there is currently no limit.
func (r *Rate) Piece() int {
	n := r.perSecond()
	if n == 0 {
		return 0
	}
	return int(min(max(n/piecesPerSecond, 1), maxPiece))
}

// Waits returns how often calls have had to sleep. A rising count shows that the limit is slowing them.
func (r *Rate) Waits() int64 { return r.waits.Load() }

// Take waits until n bytes may pass. The only error is that of ctx.
func (r *Rate) Take(ctx context.Context, n int64) error {
	if r.perSecond() == 0 {
		return nil
	}
	class := classOf(ctx)
	if class == foreground {
		r.addWaiting(1)
		defer r.addWaiting(-1)
	}
	select {
	case r.head[class] <- struct{}{}:
		defer func() { <-r.head[class] }()
	case <-ctx.Done():
		return ctx.Err()
	}
	for {
		wait, drained := r.try(class, n)
		if wait == 0 {
			return nil
		}
		r.waits.Add(1)
		select {
		case <-r.clock.After(wait):
		case <-drained:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// addWaiting adjusts the number of waiting foreground calls by n.
func (r *Rate) addWaiting(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting += n
	switch {
	case r.waiting > 0 && r.drained == nil:
		r.drained = make(chan struct{})
	case r.waiting == 0 && r.drained != nil:
		close(r.drained)
		r.drained = nil
	}
}

// try takes n tokens and returns 0 if the call can be admitted. Otherwise the caller should try again after
// wait, or when drained is closed.
func (r *Rate) try(class int, n int64) (wait time.Duration, drained <-chan struct{}) {
	perSecond := float64(r.perSecond())
	if perSecond == 0 {
		return 0, nil
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	now := r.clock.Now()
	r.all.fill(now, perSecond)
	r.background.fill(now, perSecond*r.share)
	fromShare := class == background && r.background.level >= 1
	if fromShare || r.all.level >= 1 && (class == foreground || r.waiting == 0) {
		r.all.level -= float64(n)
		if fromShare {
			r.background.level -= float64(n)
		}
		return 0, nil
	}
	if class == foreground {
		return r.all.wait(), nil
	}
	if r.waiting > 0 {
		return r.background.wait(), r.drained
	}
	return min(r.all.wait(), r.background.wait()), nil
}
