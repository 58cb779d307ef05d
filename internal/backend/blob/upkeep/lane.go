package upkeep

import (
	"cmp"
	"container/heap"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// laneID names a lane: the fsapi.TierRank of the tier that it writes to, or surplusLane.
type laneID int

const (
	// surplusLane removes the surplus of segments that lack no copy. That may take a download, so it shares no tier's workers.
	surplusLane laneID = 3
	laneCount          = surplusLane + 1
)

// laneSet has true for each lane in it.
type laneSet [laneCount]bool

// lanesOf returns the lanes that have work on a pending segment; at least one.
func lanesOf(s *fsapi.Segment) (set laneSet) {
	for _, w := range s.PendingCopies() {
		set[laneOf(w.Tier)] = true
	}
	set[surplusLane] = set == laneSet{}
	return set
}

// laneOf returns the lane of a tier. An unknown tier has no drives, and fails in the first lane.
func laneOf(tier string) laneID { return laneID(max(fsapi.TierRank(tier), 0)) }

// lane is the queue of one destination. It has its own workers and backoff, so a slow, hung or failing tier delays no other.
// Not for concurrent use.
type lane struct {
	items    map[fsapi.SegmentID]laneItem
	inFlight map[fsapi.SegmentID]bool
	turn     int    // counts the calls of pop
	retries  uint32 // calls of retryAll

	// Each of these may also name items that have left its state.
	fresh, old segmentHeap              // itemReady, the oldest segment first
	delayed    segmentHeap              // itemDelayed, the earliest retry first
	held       map[fsapi.SegmentID]bool // itemHeld
	parked     []fsapi.SegmentID        // itemParked, in order
}

// laneItem is the work of one lane on one segment.
type laneItem struct {
	next     int64  // of its next attempt, in Unix nanoseconds; 0 unless it has failed
	attempts int32  // that have failed in a row
	retries  uint32 // lane.retries at its last attempt; if that has grown, it is due despite next
	state    itemState
	fresh    bool // as in queueEntry
}

type itemState uint8

const (
	itemIdle    itemState = iota // in flight, or its entry is about to be read again
	itemReady                    // due
	itemDelayed                  // after a failure
	itemHeld                     // waiting for a batch
	itemParked                   // waiting for its turn at a slow drive
)

// clear drops all items, and frees their memory: maps do not shrink.
func (l *lane) clear() {
	*l = lane{items: map[fsapi.SegmentID]laneItem{}, held: map[fsapi.SegmentID]bool{}, inFlight: l.inFlight, retries: l.retries}
}

func (l *lane) backsOff(it laneItem) bool { return it.next != 0 && it.retries == l.retries }

// schedule stores an item as ready or delayed.
func (l *lane) schedule(id fsapi.SegmentID, it laneItem) {
	switch it.state = itemReady; {
	case l.backsOff(it):
		it.state = itemDelayed
		heap.Push(&l.delayed, heapItem{it.next, id})
	case it.fresh:
		heap.Push(&l.fresh, heapItem{id: id})
	default:
		heap.Push(&l.old, heapItem{id: id})
	}
	l.items[id] = it
}

// resume schedules an item if it is in a state, and reports whether it was.
func (l *lane) resume(id fsapi.SegmentID, from itemState) bool {
	it, ok := l.items[id]
	if ok = ok && it.state == from; ok {
		l.schedule(id, it)
	}
	return ok
}

// retryAll makes every item due once, except those that are held.
func (l *lane) retryAll() {
	l.retries++
	delayed := l.delayed
	l.delayed = nil
	for _, d := range delayed {
		l.resume(d.id, itemDelayed)
	}
	l.unpark(len(l.parked))
}

// unpark makes the first n parked items ready.
func (l *lane) unpark(n int) {
	for ; n > 0 && len(l.parked) > 0; l.parked = l.parked[1:] {
		if l.resume(l.parked[0], itemParked) {
			n--
		}
	}
}

// freshTurns is how many fresh items are started for each other one. New data must not wait for its copies behind a
// change of policy, which takes weeks in a large store. Retries alternate with that, so that neither can starve the other.
const freshTurns = 3

// pop marks the next due item as in flight.
func (l *lane) pop(now time.Time) (id fsapi.SegmentID, ok bool) {
	l.turn++
	order := [...]*segmentHeap{&l.fresh, &l.delayed, &l.old}
	if l.turn%(freshTurns+1) == 0 {
		order = [...]*segmentHeap{&l.delayed, &l.old, &l.fresh}
	}
	if l.turn%(2*(freshTurns+1)) == 0 {
		order = [...]*segmentHeap{&l.old, &l.delayed, &l.fresh}
	}
	for _, h := range order {
		for len(*h) > 0 && (*h)[0].at <= now.UnixNano() {
			top := heap.Pop(h).(heapItem)
			it := l.items[top.id]
			if top.at == 0 && it.state != itemReady || top.at != 0 && (it.state != itemDelayed || it.next != top.at) {
				continue
			}
			it.state, it.retries, it.next = itemIdle, l.retries, 0
			if l.items[top.id] = it; !l.inFlight[top.id] { // otherwise the end of that attempt schedules it
				l.inFlight[top.id] = true
				return top.id, true
			}
		}
	}
	l.turn--
	return id, false
}

type heapItem struct {
	at int64 // Unix nanoseconds; 0: now
	id fsapi.SegmentID
}

// segmentHeap has the earliest item first, and of equal ones the oldest segment.
type segmentHeap []heapItem

// Len, Less and Swap implement heap.Interface.
func (h *segmentHeap) Len() int      { return len(*h) }
func (h *segmentHeap) Swap(i, j int) { (*h)[i], (*h)[j] = (*h)[j], (*h)[i] }
func (h *segmentHeap) Less(i, j int) bool {
	a, b := &(*h)[i], &(*h)[j]
	return cmp.Or(cmp.Compare(a.at, b.at), compareIDs(a.id, b.id)) < 0
}

// Push implements heap.Interface.
func (h *segmentHeap) Push(x any) { *h = append(*h, x.(heapItem)) }

// Pop implements heap.Interface.
func (h *segmentHeap) Pop() any {
	last := (*h)[len(*h)-1]
	*h = (*h)[:len(*h)-1]
	return last
}
