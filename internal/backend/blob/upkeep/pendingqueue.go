package upkeep

import (
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// pendingQueue mirrors the table of pending copies, at about 100 bytes for each entry and as much for each of its missing
// copies, and decides which is next in each lane. Its work for one entry hardly depends on the number of others.
// Safe for concurrent use.
type pendingQueue struct {
	kick     chan struct{} // wakes runQueue
	freed    chan struct{} // tells runQueue that an attempt has succeeded
	copies   *copyManager
	tracker  *meta.SegmentTracker
	syncMu   stepMutex // held to read changed entries from the table
	maxFresh int

	syncSlots chan struct{} // bounds the uploads that AwaitFiles makes beside those of the queue

	mu sync.Mutex
	// All below is guarded by mu.
	entries map[fsapi.SegmentID]queueEntry
	lanes   [laneCount]lane

	backlog       Backlog
	fresh         int  // entries
	oldestStale   bool // backlog.Oldest may be that of an entry that has left
	failureLogged bool // until nothing fails any more
	sawFailing    bool // at the last publish

	changed chans.Broadcast // notified after the next scan
}

// queueEntry is a meta.Pending in memory.
type queueEntry struct {
	size        int64
	since, next int64 // Unix nanoseconds
	volume      fsapi.VolumeID
	attempts    int32
	// fresh means that the segment has lacked copies since it was written, and not since a change of policy or drives.
	fresh       bool
	needsBucket bool // see awaitedTiers
}

// pending returns the entry without its error.
func (e queueEntry) pending(id fsapi.SegmentID) meta.Pending {
	return meta.Pending{Segment: id, Size: e.size, Since: time.Unix(0, e.since), Attempts: int(e.attempts), NextAttempt: time.Unix(0, e.next)}
}

func newQueue(copies *copyManager) *pendingQueue {
	q := &pendingQueue{
		kick: make(chan struct{}, 1), freed: make(chan struct{}, 1), copies: copies, tracker: copies.o.Meta.Trackers().TrackPending(), syncMu: newStepMutex(), maxFresh: maxFresh,
		syncSlots: make(chan struct{}, copies.o.Copiers), entries: map[fsapi.SegmentID]queueEntry{},
	}
	for i := range q.lanes {
		q.lanes[i].inFlight = map[fsapi.SegmentID]bool{}
		q.lanes[i].clear()
	}
	return q
}

// put adds or replaces an entry, which has work in lanes. failure is the error of its last attempt.
func (q *pendingQueue) put(id fsapi.SegmentID, e queueEntry, lanes laneSet, failure string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	old, known := q.entries[id]
	if known {
		q.count(old, -1)
	}
	if q.count(e, 1); e.attempts > 0 {
		q.backlog.Err = failure
	}
	q.entries[id] = e
	changed := known && e.attempts == 0 && (old.attempts > 0 || e.next != old.next) // the segment's record
	for i := range q.lanes {
		l := &q.lanes[i]
		if !lanes[i] {
			delete(l.items, id)
			continue
		}
		var only laneSet
		only[i] = true
		it := l.items[id]
		switch it.fresh = e.fresh; {
		case changed:
			it.next, it.attempts = 0, 0
		case !known && e.attempts > 0 && lanes == only: // the table does not say which of several lanes has failed
			it.next, it.attempts = e.next, e.attempts
		}
		if l.items[id] = it; !l.inFlight[id] && (it.state == itemIdle || it.state == itemDelayed && changed) {
			l.schedule(id, it)
		}
	}
}

func (q *pendingQueue) remove(id fsapi.SegmentID) {
	q.mu.Lock()
	defer q.mu.Unlock()
	e, ok := q.entries[id]
	if !ok {
		return
	}
	q.count(e, -1)
	if delete(q.entries, id); len(q.entries) == 0 { // maps do not shrink
		q.entries = map[fsapi.SegmentID]queueEntry{}
	}
	for i := range q.lanes {
		if l := &q.lanes[i]; len(q.entries) == 0 {
			l.clear()
		} else {
			delete(l.items, id)
		}
	}
}

// count adds an entry to the totals, or subtracts it. REQUIRES mu.
func (q *pendingQueue) count(e queueEntry, sign int) {
	b := &q.backlog
	b.Segments += sign
	b.Bytes += int64(sign) * e.size
	if e.attempts > 0 {
		if b.Failing += sign; b.Failing == 0 {
			b.Err = ""
		}
	}
	if e.fresh {
		q.fresh += sign
	}
	q.oldestStale = true
}

// summary returns the backlog.
func (q *pendingQueue) summary() Backlog {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.oldestStale {
		q.oldestStale, q.backlog.Oldest = false, time.Time{}
		for _, e := range q.entries {
			if since := time.Unix(0, e.since); q.backlog.Oldest.IsZero() || since.Before(q.backlog.Oldest) {
				q.backlog.Oldest = since.UTC()
			}
		}
	}
	return q.backlog
}

// lanesWith returns the lanes that have work on a segment; none if it is not pending.
func (q *pendingQueue) lanesWith(id fsapi.SegmentID) (set laneSet) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range q.lanes {
		_, set[i] = q.lanes[i].items[id]
	}
	return set
}

// freshShare returns the fresh entries as a fraction of the number at which writers block.
func (q *pendingQueue) freshShare() float64 {
	q.mu.Lock()
	defer q.mu.Unlock()
	return float64(q.fresh) / float64(q.maxFresh)
}

// admitRewrite returns a postponedError long before AdmitWrite blocks. Rewritten segments are new too, and their pending
// copies must not stop writers.
func (q *pendingQueue) admitRewrite() error {
	if q.freshShare() < 0.5 {
		return nil
	}
	return postponedError{fsapi.Errorf(fsapi.Busy, "too many copies of new segments are pending: 'strake pending' lists them")}
}

// isHeld reports whether the batch that a lane's item has joined is still being gathered.
func (q *pendingQueue) isHeld(l laneID, id fsapi.SegmentID) bool {
	_, deferred := q.copies.spindown.deferralOf(l, id)
	_, gathered := q.copies.gathering.deadline(id)
	return deferred || gathered
}

// retryAll makes every entry due once.
func (q *pendingQueue) retryAll() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range q.lanes {
		q.lanes[i].retryAll()
	}
}

// release makes the items ready that are no longer held, or whose turn has come.
func (q *pendingQueue) release() {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range laneCount {
		l := &q.lanes[i]
		if len(l.parked) > 0 {
			l.unpark(blob.FreeTurns(q.copies.o.Store))
		}
		for id := range l.held {
			if !q.isHeld(i, id) {
				delete(l.held, id)
				l.resume(id, itemHeld)
			}
		}
	}
}

// next marks the next due item of a lane as in flight, unless width are. p.Attempts counts only that lane's. The caller
// must call finish for it.
func (q *pendingQueue) next(in laneID, now time.Time, width int) (p meta.Pending, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	l := &q.lanes[in]
	if len(l.inFlight) >= width {
		return p, false
	}
	id, ok := l.pop(now)
	p = q.entries[id].pending(id)
	p.Attempts = int(l.items[id].attempts)
	return p, ok
}

// finish ends an attempt. next is the time of the next one if it has failed, and otherwise zero. Unless the item waits, its
// entry is read again, whether that has changed it or not.
func (q *pendingQueue) finish(in laneID, id fsapi.SegmentID, o outcome, next time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	defer q.changed.Notify() // an fsync may have left its upload to this attempt
	l := &q.lanes[in]
	delete(l.inFlight, id)
	it, ok := l.items[id]
	switch {
	case ok && o == outcomeHeld:
		it.state, l.held[id] = itemHeld, true
	case ok && o == outcomeParked:
		it.state, l.parked = itemParked, append(l.parked, id)
	case !next.IsZero():
		it.next, it.attempts = next.UnixNano(), it.attempts+1
		fallthrough
	default:
		q.tracker.Note(id)
	}
	if ok {
		l.items[id] = it
	}
}

// publish wakes those who wait for the backlog. It reports whether a logged failure has ended.
func (q *pendingQueue) publish() (recovered bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	recovered = q.failureLogged && q.sawFailing && q.backlog.Failing == 0
	q.failureLogged, q.sawFailing = q.failureLogged && !recovered, q.backlog.Failing > 0
	q.changed.Notify()
	return recovered
}
