package hedge

import (
	"math"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	leastWriteStall = time.Second // a write is dearer to repeat than a read
	longestStall    = 30 * time.Second
	peakTimes       = 3           // a drive has stalled after so many times its longest recent gap between answers
	peakHalfLife    = time.Minute // after which such a gap counts half
)

// Timeout decides when the calls of a drive have stalled, for callers that can cancel them. It follows the longest recent
// gap between answers and not the mean, since most calls of a writer only fill a buffer. A drive or link that is
// always slow thus soon causes no more stalls. Safe for concurrent use.
type Timeout struct {
	least time.Duration

	mu      sync.Mutex
	pending int           // calls; guarded by mu
	since   time.Time     // of the last answer, or of the call that ended an idle time; guarded by mu
	peak    time.Duration // guarded by mu
	peakAt  time.Time     // guarded by mu
}

// NewReadTimeout returns the Timeout for the reads of one drive.
func NewReadTimeout() *Timeout { return &Timeout{least: leastStall} }

// NewWriteTimeout returns the Timeout for the writes of one drive.
func NewWriteTimeout() *Timeout { return &Timeout{least: leastWriteStall} }

// Run runs call. If the drive stalls meanwhile, and call has had grace more than a short one, it calls giveUp in another
// goroutine, and does not return before giveUp has. With a nil giveUp it only measures.
func (t *Timeout) Run(grace time.Duration, giveUp func(), call func() error) error {
	t.mu.Lock()
	if t.pending++; t.pending == 1 {
		t.since = time.Now()
	}
	limit := min(max(peakTimes*t.peakLocked(), t.least), longestStall) // as of now: one stall must not prolong the calls that wait with it
	t.mu.Unlock()
	stop := func() {}
	if giveUp != nil {
		stop = t.onStall(limit, grace, giveUp)
	}
	err := call()
	stop()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.pending--; fsapi.KindOf(err) != fsapi.Interrupted {
		t.noteGapLocked(time.Since(t.since) - grace)
		t.since = time.Now()
	}
	return err
}

// onStall calls fn once the drive has been silent for limit, unless stop was called before.
func (t *Timeout) onStall(limit, grace time.Duration, fn func()) (stop func()) {
	var mu sync.Mutex
	var timer *time.Timer // nil once stopped; guarded by mu
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(limit+grace, func() {
		mu.Lock()
		defer mu.Unlock()
		if timer == nil {
			return
		}
		if left := t.left(limit); left > 0 {
			timer.Reset(left)
		} else {
			fn()
		}
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		timer.Stop()
		timer = nil
	}
}

// left is how much longer the drive may be silent. When no time is left, later calls get twice as long: the link may just be slow.
func (t *Timeout) left(limit time.Duration) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	left := limit - time.Since(t.since)
	if left <= 0 {
		t.noteGapLocked(2 * limit / peakTimes)
	}
	return left
}

func (t *Timeout) peakLocked() time.Duration {
	return time.Duration(float64(t.peak) * math.Exp2(-float64(time.Since(t.peakAt))/float64(peakHalfLife)))
}

func (t *Timeout) noteGapLocked(gap time.Duration) {
	if gap > t.least/peakTimes && gap > t.peakLocked() {
		t.peak, t.peakAt = gap, time.Now()
	}
}
