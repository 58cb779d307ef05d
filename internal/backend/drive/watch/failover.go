package watch

import (
	"context"
	"math"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// ErrStalled is the cause of a call that was given up under a Failover. It does not count against the drive's health.
var ErrStalled = fsapi.Errorf(fsapi.TimedOut, "the drive is slow, so others are used")

// Failover is the earlier deadline of a caller that can do without the drive. It applies to reads, to Capacity, and to
// Create with all calls of its writer.
//
// A call is not given up because it takes long: behind a saturated link all calls do, and repeating them would double the
// traffic. It is given up when the drive has stalled, that is, made no progress. Later calls then fail at once, until
// the drive responds again.
type Failover struct {
	// After is the least time without progress that counts as a stall. A drive that has lately been slow gets more. With 0,
	// calls are only observed.
	After time.Duration
	// Observer may be nil.
	Observer Observer
}

// Observer learns of slow calls, in their callers' goroutines. Its methods must not block.
type Observer interface {
	// Stalled reports that a call was given up.
	Stalled(fsapi.DriveID)
	// Delayed reports that a call took over a second, or timed out.
	Delayed(fsapi.DriveID)
}

type failoverKey struct{}

// Apply returns a context whose calls are subject to f, which must not change afterwards. A nil f returns ctx.
func (f *Failover) Apply(ctx context.Context) context.Context {
	if f == nil {
		return ctx
	}
	return context.WithValue(ctx, failoverKey{}, f)
}

func failoverOf(ctx context.Context) *Failover {
	f, _ := ctx.Value(failoverKey{}).(*Failover)
	return f
}

const (
	pollInterval  = 250 * time.Millisecond // at which a waiting call checks for progress
	delayedAfter  = time.Second
	maxStallLimit = 30 * time.Second
	stallFactor   = 3           // a drive has stalled after this many times its longest recent gap
	peakHalfLife  = time.Minute // after which such a gap counts half
	// commitRate is the bytes per second at which a busy hard disk syncs: a commit gets that long before it can stall.
	commitRate = 16 << 20
)

// Latencies remembers how quickly a drive has lately responded. The zero value is ready. Safe for concurrent use.
type Latencies struct{ read, write, capacity lane }

// lane detects stalls in one class of calls. A gap is a time in which a call waited and no call made progress. The
// stall limit is stallFactor times the longest recent gap, so raising the gap to d/stallFactor raises the limit to d.
type lane struct {
	mu sync.Mutex
	// All below is guarded by mu.
	progressAt   time.Time
	gap          peak      // the longest recent gap
	latency      peak      // the longest recent wait of a call that then made progress
	stalledSince time.Time // the start of the stall; zero if there is none
	recheckAt    time.Time // see Drive.recheck
}

// peak is the longest recent duration. A mean would not do, since most calls only touch a cache or a buffer.
type peak struct {
	value time.Duration
	at    time.Time
}

func (p *peak) get(now time.Time) time.Duration {
	return time.Duration(float64(p.value) * math.Exp2(-float64(now.Sub(p.at))/float64(peakHalfLife)))
}

func (p *peak) raise(now time.Time, d time.Duration) {
	if d > p.get(now) {
		p.value, p.at = d, now
	}
}

// advance records the progress of a call that has waited since start, and ends a stall.
func (l *lane) advance(start, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if waited := now.Sub(start); waited > pollInterval/2 {
		l.latency.raise(now, waited)
		// At most double the limit: one outage must not delay the detection of the next.
		l.gap.raise(now, min(waited, now.Sub(l.progressAt), 2*max(l.gap.get(now), time.Second/stallFactor)))
	}
	l.progressAt, l.stalledSince = now, time.Time{}
}

// stallLimit returns for how long the drive may make no progress.
func (l *lane) stallLimit(now time.Time, least time.Duration) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return max(least, min(stallFactor*l.gap.get(now), maxStallLimit))
}

// overdue reports whether the drive has made no progress for limit while c waited. A read is also overdue if it has
// waited far longer than any recent one, even while others progress: a hung NAS still serves its page cache, and one
// dead connection leaves the others working.
func (l *lane) overdue(c *driveCall, now time.Time, limit time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	waited := now.Sub(c.start) - c.grace
	return min(waited, now.Sub(l.progressAt)) >= limit || c.op == Read && waited >= max(limit, 2*time.Second, stallFactor*l.latency.get(now))
}

// stall records that c was given up after limit. It raises the limit, since the link may just be slow: to at least a
// second for reads, and to twice the old limit for other calls.
func (l *lane) stall(c *driveCall, now time.Time, limit time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.stalledSince.IsZero() {
		l.stalledSince = now.Add(-limit)
	}
	if c.op == Read { // Drive.recheck measures whether reads need a higher limit
		l.gap.raise(now, time.Second/stallFactor)
	} else {
		l.gap.raise(now, 2*limit/stallFactor)
	}
}

// stalledFor reports whether a stall has lasted for at least d.
func (l *lane) stalledFor(now time.Time, d time.Duration) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.stalledSince.IsZero() && now.Sub(l.stalledSince) >= d
}

// recheck reads the last byte of a read that was given up, in the background: a response ends the stall. One such read
// runs at a time, at most once a second, and only while callers want the drive.
func (d *Drive) recheck(name string, end int64) {
	l := &d.opts.Latencies.read
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Now().Before(l.recheckAt) || !d.rechecking.CompareAndSwap(false, true) {
		return
	}
	l.recheckAt = time.Now().Add(time.Second)
	go func() {
		defer d.rechecking.Store(false)
		_, _ = d.ReadAt(d.open, name, max(end-1, 0), make([]byte, 1)) // the lane and the breaker get the result
	}()
}
