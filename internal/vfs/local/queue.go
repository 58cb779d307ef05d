package local

import (
	"sync"
	"sync/atomic"
	"time"
)

// flushQueue feeds dirty inodes to the flushers, oldest first, and pins each. An inode is due after age, or at once
// under memory pressure. Dequeued inodes are tracked until finish, so that takeAll misses none.
type flushQueue struct {
	age         time.Duration
	now         func() time.Time
	budget      *Budget
	dirty       *dirtySet
	startTicker chan struct{} // capacity 1: the idle queue has got an entry
	// gather makes a due inode take the younger ones along. A steady stream of small files then becomes one segment per
	// age, instead of a batch per tick that is so small that it goes through the journal and is written several times.
	gather atomic.Bool

	mu         sync.Mutex
	cond       sync.Cond // signalled when next may have something
	head       *node
	tail       *node
	stream     []*node                 // with much dirty data: before all others, whatever their age
	failed     []*node                 // waiting for their next attempt, after an error
	postponed  []*node                 // still being written; skipped until the next tick, unless a writer waits for memory
	inProgress map[*flushWork]struct{} // groups that were taken and are not stored yet
	ticking    bool                    // the ticker is running
	closed     bool
}

// flushWork is one file to stream, or a group of files that are due. The flusher must unpin the nodes.
type flushWork struct {
	stream *node
	group  []*node
}

func newFlushQueue(age time.Duration, now func() time.Time, b *Budget, dirty *dirtySet) *flushQueue {
	q := &flushQueue{age: age, now: now, budget: b, dirty: dirty, inProgress: map[*flushWork]struct{}{}, startTicker: make(chan struct{}, 1)}
	q.cond.L = &q.mu
	return q
}

// tickInterval returns the time between calls of tick.
func (q *flushQueue) tickInterval() time.Duration { return max(q.age/5, 10*time.Millisecond) }

// maxFlushGroup is how many nodes one call of next returns.
const maxFlushGroup = 512

// pushLocked puts n on the queue. REQUIRES n.mu.
func (q *flushQueue) pushLocked(n *node, now time.Time) {
	q.dirty.addLocked(n)
	if n.queued {
		return
	}
	n.queued, n.queuedAt = true, now
	n.pin()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.startTickerLocked()
	if n.flushErr != nil && n.flushErr.retryAt.After(now) {
		n.queuedAt = n.flushErr.retryAt.Add(-q.age) // due then
		q.failed = append(q.failed, n)
		return
	}
	q.appendLocked(n)
}

// postponeLocked queues a file that a flusher has just skipped because it is being written. Memory pressure alone does
// not make it due before the next tick. REQUIRES n.mu.
func (q *flushQueue) postponeLocked(n *node, now time.Time) {
	if n.queued {
		return
	}
	n.queued, n.queuedAt = true, now
	n.pin()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.startTickerLocked()
	q.postponed = append(q.postponed, n)
}

func (q *flushQueue) startTickerLocked() {
	if !q.ticking {
		q.ticking = true
		q.startTicker <- struct{}{}
	}
}

func (q *flushQueue) requeuePostponedLocked() {
	for _, n := range q.postponed {
		q.appendLocked(n)
	}
	clear(q.postponed)
	q.postponed = q.postponed[:0]
}

func (q *flushQueue) appendLocked(n *node) {
	n.next = nil
	if q.tail == nil {
		q.head, q.tail = n, n
		return
	}
	q.tail.next, q.tail = n, n
}

// pinOldest returns up to maxFlushGroup nodes, which stay queued. The caller must unpin them.
func (q *flushQueue) pinOldest() (nodes []*node) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for n := q.head; n != nil && len(nodes) < maxFlushGroup; n = n.next {
		n.pin()
		nodes = append(nodes, n)
	}
	return nodes
}

// pushStream pins n and queues it for immediate write-back.
func (q *flushQueue) pushStream(n *node) {
	n.pin()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.startTickerLocked()
	q.stream = append(q.stream, n)
	q.cond.Signal()
}

// next waits for work; ok is false when the queue is closed.
func (q *flushQueue) next() (w *flushWork, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for !q.closed {
		if len(q.stream) > 0 {
			n := q.stream[0]
			q.stream = append(q.stream[:0], q.stream[1:]...)
			return &flushWork{stream: n}, true
		}
		if group := q.popDueLocked(); len(group) > 0 {
			return q.takeLocked(group), true
		}
		q.cond.Wait()
	}
	return nil, false
}

func (q *flushQueue) takeLocked(group []*node) *flushWork {
	w := &flushWork{group: group}
	q.inProgress[w] = struct{}{}
	return w
}

// finish ends a group whose files are flushed or requeued. Only then may the caller unpin them.
func (q *flushQueue) finish(w *flushWork) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.inProgress, w)
}

func (q *flushQueue) popDueLocked() []*node {
	if q.budget.hasWaiters() {
		q.requeuePostponedLocked()
	}
	if q.head == nil {
		return nil
	}
	limit := q.now().Add(-q.age)
	all := q.budget.underPressure() || q.budget.hasWaiters()
	if q.gather.Load() && !q.head.queuedAt.After(limit) {
		limit = q.now().Add(-min(q.tickInterval(), q.age)) // the youngest may still be written
	}
	var group []*node
	for q.head != nil && len(group) < maxFlushGroup && (all || !q.head.queuedAt.After(limit)) {
		group = append(group, q.popLocked())
	}
	return group
}

func (q *flushQueue) popLocked() *node {
	n := q.head
	q.head = n.next
	if q.head == nil {
		q.tail = nil
	}
	n.next = nil
	return n
}

// takeAll empties the queue. It also returns the files that other goroutines are flushing. The caller must unpin both.
func (q *flushQueue) takeAll() (w *flushWork, busy []*node) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for w := range q.inProgress {
		for _, n := range w.group {
			n.pin()
			busy = append(busy, n)
		}
	}
	all := q.failed
	q.failed = nil
	q.requeuePostponedLocked()
	for q.head != nil {
		all = append(all, q.popLocked())
	}
	return q.takeLocked(all), busy
}

// tick wakes the flushers. It requeues failed files after their backoff, or at once if writers are blocked on memory,
// because those wait for the outcome of an attempt. It reports whether the ticker must keep running.
func (q *flushQueue) tick() (more bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := q.now()
	backingOff, writersBlocked := q.failed[:0], q.budget.hasWaiters()
	for _, n := range q.failed {
		if writersBlocked || n.queuedAt.Add(q.age).Before(now) {
			q.appendLocked(n)
		} else {
			backingOff = append(backingOff, n)
		}
	}
	clear(q.failed[len(backingOff):])
	q.failed = backingOff
	q.requeuePostponedLocked()
	if q.head != nil || len(q.stream) > 0 {
		q.cond.Broadcast()
	}
	q.ticking = q.head != nil || len(q.stream) > 0 || len(q.failed) > 0
	return q.ticking
}

func (q *flushQueue) wakeFlushers() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.cond.Broadcast()
}

func (q *flushQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.cond.Broadcast()
}
