package upkeep

import (
	"container/heap"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/keymutex"
)

// pendingQueue mirrors the table of pending copies, at about 100 bytes for each entry, and decides which is next. Its work
// for one entry does not depend on the number of others. Safe for concurrent use.
type pendingQueue struct {
	kick     chan struct{} // wakes runQueue
	freed    chan struct{} // tells runQueue that an attempt has succeeded
	copies   *copyManager
	tracker  *meta.SegmentTracker
	syncMu   stepMutex // held to read changed entries from the table
	maxFresh int

	uploading keymutex.Mutex // by segment, while it is written to a bucket
	syncSlots chan struct{}  // bounds the uploads that AwaitFiles makes beside those of the queue

	mu sync.Mutex
	// All below is guarded by mu. An entry is in flight, noted in tracker, or in one of ready, delayed, held and parked.
	// Those four may also name entries that have left them.
	entries  map[fsapi.SegmentID]queueEntry
	inFlight map[fsapi.SegmentID]bool
	ready    [2][]fsapi.SegmentID     // due, in order: [0] fresh, [1] the others
	turn     int                      // counts the entries taken from ready
	delayed  retryHeap                // after a failure
	held     map[fsapi.SegmentID]bool // due, but waiting for a batch
	parked   []fsapi.SegmentID        // due, but waiting for their turn at a slow drive, in order
	retries  uint32                   // calls of RetryNow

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
	retries     uint32 // pendingQueue.retries at its last attempt; if that has grown, it is due despite its backoff
	// fresh means that the segment has lacked copies since it was written, and not since a change of policy or drives.
	fresh       bool
	needsBucket bool // see awaitedTiers
	ready       bool // it is in pendingQueue.ready
	parked      bool // it is in pendingQueue.parked
}

// pending returns the entry without its error.
func (e queueEntry) pending(id fsapi.SegmentID) meta.Pending {
	return meta.Pending{Segment: id, Size: e.size, Since: time.Unix(0, e.since), Attempts: int(e.attempts), NextAttempt: time.Unix(0, e.next)}
}

func newQueue(copies *copyManager) *pendingQueue {
	return &pendingQueue{
		kick: make(chan struct{}, 1), freed: make(chan struct{}, 1), copies: copies, tracker: copies.o.Meta.Trackers().TrackPending(), syncMu: newStepMutex(), maxFresh: maxFresh,
		syncSlots: make(chan struct{}, copies.o.Copiers),
		entries:   map[fsapi.SegmentID]queueEntry{}, inFlight: map[fsapi.SegmentID]bool{}, held: map[fsapi.SegmentID]bool{},
	}
}

// put adds or replaces an entry. failure is the error of its last attempt.
func (q *pendingQueue) put(id fsapi.SegmentID, e queueEntry, failure string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if old, ok := q.entries[id]; ok {
		e.retries, e.ready, e.parked = old.retries, old.ready, old.parked
		q.count(old, -1)
	}
	if q.count(e, 1); e.attempts > 0 {
		q.backlog.Err = failure
	}
	q.entries[id] = e
	q.makeReady(id)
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
		q.entries, q.ready, q.delayed, q.parked = map[fsapi.SegmentID]queueEntry{}, [2][]fsapi.SegmentID{}, nil, nil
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

func (q *pendingQueue) has(id fsapi.SegmentID) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	_, ok := q.entries[id]
	return ok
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

// isHeld reports whether a pending segment only waits for a batch.
func (q *pendingQueue) isHeld(id fsapi.SegmentID) bool {
	_, deferred := q.copies.spindown.deferralOf(id)
	_, gathered := q.copies.gathering.deadline(id)
	return deferred || gathered
}

func (q *pendingQueue) isDue(p meta.Pending, now time.Time) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return !p.NextAttempt.After(now) || q.entries[p.Segment].retries != q.retries
}

// makeReady lets next examine an entry. REQUIRES mu.
func (q *pendingQueue) makeReady(id fsapi.SegmentID) {
	e, ok := q.entries[id]
	if !ok || e.ready {
		return
	}
	lane := 1
	if e.fresh {
		lane = 0
	}
	e.ready = true
	q.entries[id], q.ready[lane] = e, append(q.ready[lane], id)
}

// retryAll makes every entry due once.
func (q *pendingQueue) retryAll() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.retries++
	for _, r := range q.delayed {
		q.makeReady(r.id)
	}
	q.delayed = nil
	q.unpark(len(q.parked))
}

// unpark makes the first n parked entries ready. REQUIRES mu.
func (q *pendingQueue) unpark(n int) {
	for ; n > 0 && len(q.parked) > 0; q.parked = q.parked[1:] {
		if id, e := q.parked[0], q.entries[q.parked[0]]; e.parked {
			e.parked, n = false, n-1
			q.entries[id] = e
			q.makeReady(id)
		}
	}
}

// release makes the entries ready whose backoff has ended, that are no longer held, or whose turn has come.
func (q *pendingQueue) release(now time.Time) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.delayed) > 0 && q.delayed[0].at <= now.UnixNano() {
		q.makeReady(heap.Pop(&q.delayed).(retry).id)
	}
	if len(q.parked) > 0 {
		q.unpark(blob.FreeTurns(q.copies.o.Store))
	}
	for id := range q.held {
		if !q.isHeld(id) {
			delete(q.held, id)
			q.makeReady(id)
		}
	}
}

// freshTurns is how many fresh entries are started for each other one. New data must not wait for its copies behind a
// change of policy, which takes weeks in a large store.
const freshTurns = 3

// next marks the next due entry as in flight, unless width are. The caller must call finish for it.
func (q *pendingQueue) next(now time.Time, width int) (p meta.Pending, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.inFlight) < width && len(q.ready[0])+len(q.ready[1]) > 0 {
		lane := 0
		if q.turn++; len(q.ready[0]) == 0 || len(q.ready[1]) > 0 && q.turn%(freshTurns+1) == 0 {
			lane = 1
		}
		id := q.ready[lane][0]
		q.ready[lane] = q.ready[lane][1:]
		e := q.entries[id]
		if !e.ready {
			continue
		}
		switch e.ready = false; {
		case q.inFlight[id]:
		case e.next > now.UnixNano() && e.retries == q.retries:
			heap.Push(&q.delayed, retry{e.next, id})
		case q.isHeld(id):
			q.held[id] = true
		default:
			q.inFlight[id], e.retries, ok = true, q.retries, true
		}
		if q.entries[id] = e; ok {
			return e.pending(id), true
		}
	}
	return p, false
}

// finish ends an attempt. The entry is read again, whether that has changed it or not, unless it waits for a slow drive.
func (q *pendingQueue) finish(id fsapi.SegmentID, waits bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.inFlight, id)
	switch e, ok := q.entries[id]; {
	case !ok || !waits || q.isHeld(id):
		q.tracker.Note(id)
	case !e.parked:
		e.parked = true
		q.entries[id], q.parked = e, append(q.parked, id)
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

// retry is the time of an entry's next attempt, in Unix nanoseconds.
type retry struct {
	at int64
	id fsapi.SegmentID
}

// retryHeap has the earliest retry first.
type retryHeap []retry

// Len, Less and Swap implement heap.Interface.
func (h *retryHeap) Len() int           { return len(*h) }
func (h *retryHeap) Less(i, j int) bool { return (*h)[i].at < (*h)[j].at }
func (h *retryHeap) Swap(i, j int)      { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }

// Push implements heap.Interface.
func (h *retryHeap) Push(x any) { *h = append(*h, x.(retry)) }

// Pop implements heap.Interface.
func (h *retryHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
