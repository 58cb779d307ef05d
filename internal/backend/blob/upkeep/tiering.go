package upkeep

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/heat"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Watermarks are fractions of a drive's capacity. Eviction starts above High and stops at Low. 0 < Low < High ≤ 1.
type Watermarks struct{ High, Low float64 }

// Tiering configures eviction and promotion. Zero fields take the defaults shown.
type Tiering struct {
	Watermarks     Watermarks            // 0.9, 0.8
	TierWatermarks map[string]Watermarks // overrides Watermarks
	Weights        heat.Weights          // of the score; 86400, 1: an access a day ago is worth one in 30 days
	MinAge         time.Duration         // below it segments are evicted only from a full drive; 10 minutes
	PromoteRate    int64                 // bytes per second; 32 MiB; negative: no limit
	Interval       time.Duration         // between passes in Run; 10 seconds
	SaveEvery      time.Duration         // between saves of the access statistics; 5 minutes
	Heat           *heat.Table           // nil: accesses are not counted, nothing is promoted
}

func (t *Tiering) defaults() {
	if t.Watermarks == (Watermarks{}) {
		t.Watermarks = Watermarks{High: 0.9, Low: 0.8}
	}
	if t.Weights == (heat.Weights{}) {
		t.Weights = heat.Weights{Recency: 86400, Frequency: 1}
	}
	t.MinAge = cmp.Or(t.MinAge, 10*time.Minute)
	t.PromoteRate = cmp.Or(t.PromoteRate, 32<<20)
	t.Interval = cmp.Or(t.Interval, 10*time.Second)
	t.SaveEvery = cmp.Or(t.SaveEvery, 5*time.Minute)
}

func (t *Tiering) watermarksFor(tier string) Watermarks {
	if m, ok := t.TierWatermarks[tier]; ok {
		return m
	}
	return t.Watermarks
}

const (
	maxAgeScanInterval = 10 * time.Minute // between scans for copies past their EvictAfter
	minAgeScanInterval = time.Minute
	heatStep           = 4096 // access records saved per transaction
	// promoteStep bounds the promotions of one TierOnce, so that they do not starve eviction.
	promoteStep = 64
)

// TierReport is the result of TierOnce.
type TierReport struct {
	Evicted    int      // copies
	Aged       int      // of these, evicted because unread for EvictAfter
	Promoted   int      // segments
	Failed     int      // failed evictions and promotions
	FullDrives []string // drives with too little evictable data to reach the low watermark
}

// tierState is kept between tiering passes. mu guards only needSpace; tierManager.mu guards the fields after it.
type tierState struct {
	kick chan struct{} // wakes runTiering

	mu        sync.Mutex
	needSpace map[string]bool // tiers on which a placement failed; guarded by mu

	backoff     map[fsapi.DriveID]*evictionBackoff
	nextAgeScan time.Time
	scanTook    time.Duration // the last scanForEviction
	scanCopied  uint64        // counters.partsCopied before it

	// The promotions that found no room in the last pass. The next one evicts for them, and tries them once more.
	promoteAgain []fsapi.SegmentID
	promoteBytes map[string]int64 // by tier
}

func newTierState() tierState {
	return tierState{kick: make(chan struct{}, 1), needSpace: make(map[string]bool), backoff: make(map[fsapi.DriveID]*evictionBackoff)}
}

// evictionBackoff limits repeated scans for a drive that has nothing to evict.
type evictionBackoff struct {
	pause  time.Duration
	since  time.Time
	copied uint64 // counters.partsCopied before the scan that began the backoff
	spared bool   // as in evictionPlan
}

const (
	minEvictionBackoff = 10 * time.Second
	maxEvictionBackoff = 10 * time.Minute
)

// RequestSpace triggers eviction from a tier on which a segment did not fit.
func (tm *tierManager) RequestSpace(tier string) {
	tm.state.mu.Lock()
	tm.state.needSpace[tier] = true
	tm.state.mu.Unlock()
	chans.Wake(tm.state.kick)
}

func (t *tierState) takeSpaceRequests() map[string]bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	requests := t.needSpace
	t.needSpace = make(map[string]bool)
	return requests
}

// runTiering runs tiering passes and saves the access statistics until ctx ends.
func (tm *tierManager) runTiering(ctx context.Context) {
	if err := tm.LoadHeat(ctx); err != nil && ctx.Err() == nil {
		tm.o.Log.Error("cannot read the access statistics; starting from zero", "err", err)
	}
	saved := tm.o.Clock.Now()
	for {
		select {
		case <-ctx.Done():
			if err := tm.SaveHeat(context.WithoutCancel(ctx)); err != nil {
				tm.o.Log.Warn("the latest access statistics of segments are lost", "err", err)
			}
			return
		case <-tm.state.kick:
		case <-tm.o.Clock.After(tm.o.Tiering.Interval):
		}
		if _, err := tm.TierOnce(ctx); err != nil && ctx.Err() == nil {
			tm.o.Log.Error("tiering failed; it will be retried on schedule", "err", err)
		}
		chans.Wake(tm.catchUp.kick)
		if now := tm.o.Clock.Now(); now.Sub(saved) >= tm.o.Tiering.SaveEvery {
			saved = now
			if err := tm.SaveHeat(ctx); err != nil && ctx.Err() == nil {
				tm.o.Log.Error("cannot save the access statistics of segments; retrying", "err", err)
			}
		}
	}
}

// LoadHeat loads the saved access statistics.
func (tm *tierManager) LoadHeat(ctx context.Context) error {
	if tm.o.Tiering.Heat == nil {
		return nil
	}
	return tm.o.Meta.Heats(ctx, tm.o.Tiering.Heat.Load)
}

// SaveHeat saves the changed access statistics.
func (tm *tierManager) SaveHeat(ctx context.Context) error {
	for {
		list := tm.o.Tiering.Heat.TakeChanged(heatStep)
		if len(list) > 0 {
			if err := tm.o.Meta.PutHeats(ctx, list); err != nil {
				return err
			}
		}
		if len(list) < heatStep {
			return nil
		}
	}
}

// TierOnce brings drives above their high watermark down to the low one, evicts the copies that were unread for their
// EvictAfter, and promotes frequently read segments.
func (tm *tierManager) TierOnce(ctx context.Context) (TierReport, error) {
	var r TierReport
	unlock, err := tm.mu.lock(ctx)
	if err != nil {
		return r, err
	}
	defer unlock()
	ctx = drive.Background(ctx)
	evictable, err := tm.index.hasAny(ctx, classEvictable)
	if err != nil {
		return r, err
	}
	if !evictable { // no drive need be measured
		return r, tm.promoteCandidates(ctx, &r)
	}
	full := tm.overfullDrives(ctx)
	now := tm.o.Clock.Now()
	aging := !now.Before(tm.state.nextAgeScan)
	if len(full) > 0 || aging {
		tm.state.scanCopied = tm.counters.partsCopied.Load()
		if err := tm.scanForEviction(ctx, full, aging, &r); err != nil {
			return r, err
		}
		tm.state.scanTook = tm.o.Clock.Now().Sub(now)
	}
	for _, p := range full {
		if err := tm.evictPlanned(ctx, p, &r); err != nil {
			return r, err
		}
	}
	return r, tm.promoteCandidates(ctx, &r)
}

// scanForEviction evicts expired copies at once, if aging is set. It offers the other evictable copies to the plans of
// full drives.
func (tm *tierManager) scanForEviction(ctx context.Context, full []*evictionPlan, aging bool, r *TierReport) error {
	now := tm.o.Clock.Now()
	dueBy := now.UnixNano()
	if len(full) > 0 {
		dueBy = never
	}
	err := tm.index.each(ctx, fsapi.SegmentID{}, dueBy, []segmentClass{classEvictable}, func(s meta.SegmentUse) bool {
		if !s.Condemned.IsZero() || len(s.PendingCopies()) > 0 {
			return true
		}
		for _, w := range s.Want {
			c := s.FindCopy(w)
			if c == nil || !w.Evictable || !hasColderPinned(&s.Segment, w.Tier) {
				continue
			}
			if due := tm.o.Tiering.evictionTime(&s.Segment, w); aging && !due.IsZero() && now.Sub(s.Created) >= tm.o.Tiering.MinAge {
				if !due.After(now) {
					tm.tryEvict(ctx, &s.Segment, w.Tier, r, &r.Aged)
					continue
				}
				if len(full) == 0 { // it was read since the index saw it
					tm.index.tracker.Note(s.ID)
				}
			}
			tm.offerVictim(full, &s.Segment, c, now)
		}
		return true
	})
	if err != nil || !aging {
		return err
	}
	next, err := tm.index.nextExpiry(ctx, now, now.Add(maxAgeScanInterval))
	tm.state.nextAgeScan = now.Add(max(minAgeScanInterval, next.Sub(now)))
	return err
}

// hasColderPinned reports whether a segment has a complete pinned copy below a tier.
func hasColderPinned(s *fsapi.Segment, tier string) bool {
	for _, w := range s.Want {
		c := s.FindCopy(w)
		if !w.Evictable && c != nil && c.Complete(w) && fsapi.TierRank(w.Tier) > fsapi.TierRank(tier) {
			return true
		}
	}
	return false
}

// evictionTime returns when an unread copy expires, or zero if it never does.
func (t *Tiering) evictionTime(s *fsapi.Segment, w fsapi.CopySpec) time.Time {
	if w.EvictAfter <= 0 {
		return time.Time{}
	}
	last := s.Created
	if h, ok := t.Heat.Lookup(s.ID); ok && h.LastRead.After(last) {
		last = h.LastRead
	}
	return last.Add(w.EvictAfter)
}

// tryEvict calls Evict and logs a failure. On success it increments both r.Evicted and count.
func (tm *tierManager) tryEvict(ctx context.Context, s *fsapi.Segment, tier string, r *TierReport, count *int) {
	err := tm.copies.Evict(ctx, s.ID, tier)
	switch {
	case err == nil:
		r.Evicted++
		*count++
	case ctx.Err() != nil || errors.Is(err, fsapi.Busy) || !tm.copies.stillExists(ctx, s.ID):
		return // it has changed meanwhile
	default:
		r.Failed++
		tm.o.Log.Warn("not evicting a copy: the copy that should replace it could not be read back", "segment", s.ID, "tier", tier, "err", err)
	}
	_ = tm.limiter.Wait(ctx, s.Size) // charge the read-back; the caller checks ctx
}
