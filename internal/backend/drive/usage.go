package drive

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

// countWait is how long after a count began callers wait for its result. It is below every drive's deadline.
const countWait = 500 * time.Millisecond

// Usage counts the bytes of a drive's blobs. While the count is unknown, it lists them in the background: that takes
// minutes on a large drive, so no caller's deadline may cover it. A blob that is deleted or replaced just as the listing passes
// it may be miscounted, until the next count. Safe for concurrent use.
type Usage struct {
	clock clock.Clock
	list  ListFunc

	mu sync.Mutex
	// All below is guarded by mu.
	bytes   int64
	known   bool   // bytes is complete
	after   string // name up to which an unfinished count has listed; it continues there after an error
	listed  int64  // bytes up to after
	listing *usageListing
	closed  bool
	// grown has the bytes added during a listing to the blobs that it had yet to reach, until it reports them. It may never
	// do so: it has read their directory already, or they are not committed yet.
	grown map[string]int64
}

// ListFunc lists all blobs after a name, like Drive.List.
type ListFunc func(ctx context.Context, after string, fn func(Blob) error) error

// usageListing is one running attempt to complete the count.
type usageListing struct {
	began  time.Time
	cancel context.CancelFunc
	done   chan struct{} // closed when err is valid
	err    error
}

// NewUsage returns a Usage whose count is unknown.
func NewUsage(c clock.Clock, list ListFunc) *Usage {
	return &Usage{clock: c, list: list, grown: map[string]int64{}}
}

// Set makes the count known. Call it before the first Measure.
func (u *Usage) Set(bytes int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.bytes, u.known = bytes, true
}

// Forget makes the next Measure count again.
func (u *Usage) Forget() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.known = false
}

// Add records that a blob has grown by bytes, which are negative for a deletion.
func (u *Usage) Add(name string, bytes int64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.bytes = max(u.bytes+bytes, 0)
	if name <= u.after {
		u.listed = max(u.listed+bytes, 0)
	} else if u.listing != nil {
		u.grown[name] += bytes
	}
}

// Bytes returns the count, or the best estimate if it is not known. It does no I/O.
func (u *Usage) Bytes() (bytes int64, known bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	return max(u.bytes, u.listed), u.known
}

// Measure is like Bytes, but starts a listing if the count is unknown, and waits briefly for it. It returns the error of
// a listing that fails meanwhile, or of ctx.
func (u *Usage) Measure(ctx context.Context) (int64, error) {
	if l := u.startListing(); l != nil {
		if left := countWait - u.clock.Now().Sub(l.began).Abs(); left > 0 {
			select {
			case <-l.done:
				if l.err != nil {
					return 0, l.err
				}
			case <-u.clock.After(left):
			case <-ctx.Done():
			}
		}
	}
	bytes, _ := u.Bytes()
	return bytes, ctx.Err()
}

// startListing returns the running listing, or nil if none is needed.
func (u *Usage) startListing() *usageListing {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.listing == nil && !u.known && !u.closed {
		ctx, cancel := context.WithCancel(Background(context.Background()))
		u.listing = &usageListing{began: u.clock.Now(), cancel: cancel, done: make(chan struct{})}
		go u.count(ctx, u.listing, u.after)
	}
	return u.listing
}

func (u *Usage) count(ctx context.Context, l *usageListing, after string) {
	defer close(l.done)
	defer l.cancel()
	l.err = u.list(ctx, after, func(b Blob) error {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.after, u.listed = b.Name, u.listed+b.Size
		delete(u.grown, b.Name)
		return nil
	})
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.listing = nil; l.err != nil {
		return
	}
	for _, bytes := range u.grown {
		u.listed += max(bytes, 0) // a blob that was deleted unlisted has not been counted
	}
	u.bytes, u.known, u.after, u.listed, u.grown = u.listed, true, "", 0, map[string]int64{}
}

// Close ends a running listing and waits for it. No other is started.
func (u *Usage) Close() {
	u.mu.Lock()
	l := u.listing
	u.closed = true
	u.mu.Unlock()
	if l != nil {
		l.cancel()
		<-l.done
	}
}
