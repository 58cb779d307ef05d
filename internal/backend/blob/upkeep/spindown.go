package upkeep

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// spindownBatcher defers writes to tiers whose drives all spin down, until enough data has accumulated to justify
// waking them or the oldest write has waited maxDelay. It then opens a window, which stays open until all deferred
// writes are done. Safe for concurrent use.
type spindownBatcher struct {
	minBytes int64 // deferred bytes that open a window
	maxDelay time.Duration
	awakeFor time.Duration // how long a tier counts as awake after its window

	began time.Time

	mu    sync.Mutex
	tiers map[string]*tierBatch // guarded by mu
}

// tierBatch holds the deferred writes of one tier. Guarded by spindownBatcher.mu.
type tierBatch struct {
	windowOpen bool
	since      time.Time // when the oldest write was deferred
	bytes      int64
	deferred   map[fsapi.SegmentID]int64 // size by segment
	woken      time.Time                 // when a window was last open; initially began
}

func (b *spindownBatcher) batchFor(tier string) *tierBatch {
	t := b.tiers[tier]
	if t == nil {
		t = &tierBatch{deferred: make(map[fsapi.SegmentID]int64), woken: b.began}
		b.tiers[tier] = t
	}
	return t
}

// deferWrite registers a pending write to a tier and reports whether it must wait.
func (b *spindownBatcher) deferWrite(tier string, id fsapi.SegmentID, size int64, now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	t := b.batchFor(tier)
	if _, known := t.deferred[id]; !known {
		if len(t.deferred) == 0 {
			t.since = now
		}
		t.deferred[id] = size
		t.bytes += size
	}
	t.windowOpen = t.windowOpen || t.bytes >= b.minBytes
	return !t.windowOpen
}

// markAttempted removes a segment from a tier's batch if its window is open.
func (b *spindownBatcher) markAttempted(tier string, id fsapi.SegmentID, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if t := b.tiers[tier]; t != nil && t.windowOpen {
		t.remove(id, now)
	}
}

func (t *tierBatch) remove(id fsapi.SegmentID, now time.Time) {
	t.bytes -= t.deferred[id]
	delete(t.deferred, id)
	if t.windowOpen {
		t.woken = now
		t.windowOpen = len(t.deferred) > 0
	}
}

// openDueWindows opens the windows that have waited maxDelay, and returns all deferred segments.
func (b *spindownBatcher) openDueWindows(now time.Time) (deferred []fsapi.SegmentID) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, t := range b.tiers {
		deferred = slices.AppendSeq(deferred, maps.Keys(t.deferred))
		if age := now.Sub(t.since); len(t.deferred) > 0 && (age >= b.maxDelay || age < 0) {
			t.windowOpen = true
		}
	}
	return deferred
}

// forget removes a segment from the batches of the tiers whose lanes no longer have it.
func (b *spindownBatcher) forget(id fsapi.SegmentID, still laneSet, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for tier, t := range b.tiers {
		if !still[laneOf(tier)] {
			t.remove(id, now)
		}
	}
}

// openAllWindows releases all deferred writes, because a caller is waiting for them. It reports whether it has
// opened a window.
func (b *spindownBatcher) openAllWindows() (opened bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, t := range b.tiers {
		opened = opened || !t.windowOpen && len(t.deferred) > 0
		t.windowOpen = len(t.deferred) > 0
	}
	return opened
}

// isAwake reports whether a tier is awake: its window is open or closed recently. A tier that has slept for maxDelay
// is woken just for deletions.
func (b *spindownBatcher) isAwake(tier string, now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	t := b.batchFor(tier)
	slept := now.Sub(t.woken)
	if slept >= b.maxDelay || slept < 0 {
		t.woken, slept = now, 0
	}
	return t.windowOpen || slept < b.awakeFor
}

// wasUsed is isAwake for work that is no reason to wake a tier.
func (b *spindownBatcher) wasUsed(tier string, now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	t := b.batchFor(tier)
	return t.windowOpen || isRecent(now, t.woken, b.awakeFor)
}

// noteAwake records that the drives of some tiers have just been used.
func (b *spindownBatcher) noteAwake(now time.Time, tiers ...string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, tier := range tiers {
		b.batchFor(tier).woken = now
	}
}

// tierSpinsDown reports whether a tier has writable drives and all of them spin down.
func (m *copyManager) tierSpinsDown(tier string) bool {
	some := false
	for _, d := range m.o.Drives.All() {
		i := d.Info()
		if i.Tier != tier || !m.o.Drives.State(i.ID).Writable() {
			continue
		}
		if !i.Spindown {
			return false
		}
		some = true
	}
	return some
}

// mayDelete reports whether a segment can be deleted without waking a drive.
func (m *copyManager) mayDelete(s *fsapi.Segment) bool {
	now := m.o.Clock.Now()
	for i := range s.Copies {
		if tier := s.Copies[i].Tier; m.tierSpinsDown(tier) && !m.spindown.isAwake(tier, now) {
			return false
		}
	}
	return true
}
