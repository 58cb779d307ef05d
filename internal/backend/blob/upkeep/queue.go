package upkeep

import (
	"context"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The queue of pending copies is a table in the metadata, so it survives restarts. It is read once, and then only where
// it changes: see pendingQueue.
const (
	queueTick       = 200 * time.Millisecond // minimum interval between scans
	idleQueueTick   = 500 * time.Millisecond // between scans, after idleScans in a row have found nothing
	idleScans       = 10                     // then every other one only looks for new entries, which reads no metadata
	scanTimeDivisor = 20                     // scanning takes at most 1/scanTimeDivisor of the time
	queueBackoff    = time.Second            // after the first failure
	queueMaxBackoff = 5 * time.Minute        // between attempts
	maxFresh        = 200_000                // new segments without their copies, at which writers block
)

// Backlog summarizes the pending copies.
type Backlog struct {
	Segments int
	Bytes    int64 // of these segments, each counted once
	Failing  int   // whose last attempt failed
	Oldest   time.Time
	Err      string // of the latest failure, while any is failing

	// PendingPaths counts, up to 10,000, the files and directories whose storage policy has not been applied yet. Their data
	// is not included in Segments.
	PendingPaths int
	PathErr      string // of one whose last attempt failed

	// BehindBytes is the size of the segments whose evictable copy the warm tier lacks and does not get now, for another
	// reason than that it is full. They are not included in Segments. Only BacklogNow sets these two.
	BehindBytes  int64
	BehindReason string // for some of them
}

// WakeQueue triggers a scan of the queue, after entries were added or a drive returned.
func (c *pendingCopier) WakeQueue() { chans.Wake(c.queue.kick) }

// RetryNow retries all pending copies and failed drive jobs once, ignoring their backoff. Call it when a drive returns
// or is added, or when space was freed.
func (c *pendingCopier) RetryNow() {
	c.queue.retryAll()
	c.rechecks.retryNow.Store(true)
	c.WakeQueue()
	c.drives.retryFailedJobs()
}

// Backlog returns the result of the last scan.
func (c *pendingCopier) Backlog() Backlog { return c.queue.summary() }

// AdmitWrite applies back-pressure to writers. It blocks while maxFresh segments have lacked copies ever since they were
// written, or while the journal is far too large and cannot be packed. Copies that a change of policy or drives has made
// pending do not count: writers did not cause them.
func (c *pendingCopier) AdmitWrite(ctx context.Context) error {
	for {
		changed := c.queue.changed.Next()
		if !c.packer.full.Load() && c.queue.freshShare() < 1 {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for pending copies")
		}
	}
}

// runQueue writes pending copies until ctx ends.
func (c *pendingCopier) runQueue(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	var tick <-chan time.Time
	for scan, empty := true, 0; ctx.Err() == nil; {
		var err error
		if begun := c.o.Clock.Now(); scan {
			if empty < idleScans || empty%2 == 0 {
				err = c.scanQueue(ctx, c.queueWidth(), &wg)
			} else {
				err = c.startDue(ctx, c.queueWidth(), &wg)
			}
			pause := max(queueTick, min(c.o.Clock.Now().Sub(begun)*scanTimeDivisor, queueBackoff))
			if b := c.Backlog(); err != nil || b.Segments+b.PendingPaths > 0 || c.packer.full.Load() || pause > queueTick {
				empty = 0
			} else if empty++; empty > idleScans {
				pause = clock.Align(c.o.Clock.Now(), idleQueueTick)
			}
			tick = c.o.Clock.After(pause)
		} else {
			err = c.startDue(ctx, c.queueWidth(), &wg)
		}
		if err != nil && ctx.Err() == nil {
			c.o.Log.Error("the pending copies cannot be read; trying again", "err", err)
		}
		select {
		case <-ctx.Done():
		case <-c.queue.freed:
			scan = false
		case <-c.queue.kick:
			scan, empty = true, 0
		case <-tick:
			scan = true
		}
	}
}

// scanQueue is startDue, and also looks at the rechecks, the journal and the batches for drives that spin down.
func (c *pendingCopier) scanQueue(ctx context.Context, width int, wg *sync.WaitGroup) error {
	var seen Backlog
	if err := c.countRechecks(ctx, &seen); err != nil {
		seen.PendingPaths, seen.PathErr = max(seen.PendingPaths, 1), err.Error() // does not stop the copying of segments
	}
	if seen.PendingPaths > 0 {
		chans.Wake(c.rechecks.kick)
	}
	full := c.packer.updateFull(ctx)
	if err := c.startDue(ctx, width, wg); err != nil {
		return err
	}
	c.queue.mu.Lock() // only now: a recheck is cleared after its segments have become pending
	c.queue.backlog.PendingPaths, c.queue.backlog.PathErr = seen.PendingPaths, seen.PathErr
	c.queue.mu.Unlock()
	for _, id := range c.copies.spindown.openDueWindows(c.o.Clock.Now()) {
		c.copies.spindown.forget(id, c.queue.lanesWith(id), c.o.Clock.Now())
	}
	return full
}

// startDue starts the due entries, keeping at most width in flight in each lane, and publishes the backlog.
func (c *pendingCopier) startDue(ctx context.Context, width int, wg *sync.WaitGroup) error {
	q := c.queue
	if err := q.sync(ctx); err != nil {
		return err
	}
	now := c.o.Clock.Now()
	q.release()
	for l := range laneCount {
		for range width { // attempts that fail at once must not keep this going
			p, ok := q.next(l, now, width)
			if !ok {
				break
			}
			wg.Go(func() {
				if c.work(ctx, l, p) {
					chans.Wake(q.freed)
				}
			})
		}
	}
	if q.publish() {
		c.o.Log.Info("pending copies can be written again")
	}
	return nil
}

func (b *Backlog) add(p meta.Pending) {
	b.Segments++
	b.Bytes += p.Size
	if b.Oldest.IsZero() || p.Since.Before(b.Oldest) {
		b.Oldest = p.Since
	}
	if p.Attempts > 0 {
		b.Failing++
		b.Err = p.Err
	}
}
