package upkeep

import (
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// WaitReason describes what a pending entry is waiting for: a free worker, its next attempt, the batch for spun-down
// drives, or a merge.
func (c *pendingCopier) WaitReason(p meta.Pending) string {
	state, l, inFlight := c.queue.mostActive(p.Segment, c.o.Clock.Now())
	if inFlight {
		return "under way"
	}
	if h, ok := c.copies.spindown.deferralOf(l, p.Segment); ok && state == itemHeld {
		return fmt.Sprintf("drives of tier %s spin down: gathered until there are %d bytes (%d so far) or it is %s",
			h.tier, c.copies.spindown.minBytes, h.bytes, h.until.UTC().Format(time.RFC3339))
	}
	if until, held := c.copies.gathering.deadline(p.Segment); held {
		return fmt.Sprintf("more data to share its upload, until %s at the latest: 'strake flush' ends the wait", until.UTC().Format(time.RFC3339))
	}
	if state == itemDelayed {
		return "its next attempt"
	}
	return fmt.Sprintf("its turn: %d segments are written to each tier at a time", c.queueWidth())
}

// mostActive returns the lane that is likely to work on a segment first, and what it waits for there: itemReady, itemDelayed
// or itemHeld. inFlight means that some lane is at work on it.
func (q *pendingQueue) mostActive(id fsapi.SegmentID, now time.Time) (state itemState, in laneID, inFlight bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for i := range laneCount {
		l := &q.lanes[i]
		inFlight = inFlight || l.inFlight[id]
		it, ok := l.items[id]
		st := itemReady
		if it.state == itemHeld {
			st = itemHeld
		} else if l.backsOff(it) && it.next > now.UnixNano() {
			st = itemDelayed
		}
		if ok && (state == itemIdle || st < state) {
			state, in = st, i
		}
	}
	return max(state, itemReady), in, inFlight
}

// deferral describes the batch that a segment is waiting in.
type deferral struct {
	tier  string
	bytes int64     // deferred for the tier so far
	until time.Time // when the batch is written at the latest
}

// deferralOf returns the batch of a segment that is waiting for the write window of a lane's tier.
func (b *spindownBatcher) deferralOf(l laneID, id fsapi.SegmentID) (h deferral, ok bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for tier, t := range b.tiers {
		if _, deferred := t.deferred[id]; deferred && laneOf(tier) == l && !t.windowOpen {
			return deferral{tier, t.bytes, t.since.Add(b.maxDelay)}, true
		}
	}
	return h, false
}
