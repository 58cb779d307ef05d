package upkeep

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// The sources of a rewrite may gain copies, and their volume may get ack=remote, while the new segments are written. So
// the rules of redundancy.go are checked again as part of the commit. An fsync that relies on a change after that check
// waits for the commit, and then finds the new segments pending (D2).

// requiredTiers are the tiers on which a new segment must have copies before data moves into it.
type requiredTiers struct {
	tiers []string
	// readBack is set if it replaces other segments. Frames of the journal are new data, which no writer reads back.
	readBack bool
}

// commitWhenRedundant gives new segments the redundancy of their sources, and calls commit. called is false if that was not
// possible: the caller must then discard the segments.
func (r *rewriter) commitWhenRedundant(ctx context.Context, segs []fsapi.Segment, sources map[fsapi.SegmentID][]fsapi.SegmentID, commit func() error) (called bool, err error) {
	for checked := false; ; checked = true {
		required, called, err := r.tryCommit(ctx, segs, sources, checked, commit)
		if called || err != nil {
			return called, err
		}
		if err := r.copies.matchRedundancy(ctx, segs, required); err != nil {
			return false, err
		}
	}
}

// tryCommit returns what the segments require now. It calls commit if they have that, and matchRedundancy has checked them.
func (r *rewriter) tryCommit(ctx context.Context, segs []fsapi.Segment, sources map[fsapi.SegmentID][]fsapi.SegmentID, checked bool, commit func() error) (required map[fsapi.SegmentID]requiredTiers, called bool, err error) {
	defer r.copies.commits.begin()()
	if r.inheritWant { // a relayout may have raised a source's Want since it was read
		unlock, err := r.copies.wantMu.lock(ctx)
		if err != nil {
			return nil, false, err
		}
		defer unlock()
	}
	if required, err = r.requirements(ctx, segs, sources); err != nil || !checked {
		return required, false, err
	}
	for i := range segs {
		if !coversTiers(&segs[i], required[segs[i].ID].tiers) {
			return required, false, nil
		}
	}
	return required, true, commit()
}

// requirements returns the required tiers of each new segment. With inheritWant it also raises their Want.
func (r *rewriter) requirements(ctx context.Context, segs []fsapi.Segment, sources map[fsapi.SegmentID][]fsapi.SegmentID) (map[fsapi.SegmentID]requiredTiers, error) {
	remote, err := r.copies.o.Meta.AcksRemote(ctx, r.vol)
	if ignoreNotExist(err) != nil {
		return nil, err
	}
	required := make(map[fsapi.SegmentID]requiredTiers, len(segs))
	for i := range segs {
		var tiers []string
		for _, id := range sources[segs[i].ID] {
			if id.IsJournal() {
				if remote {
					tiers = append(tiers, pinnedTiers(r.class.Copies)...)
				}
				continue
			}
			from, err := r.copies.o.Meta.Segment(ctx, id)
			if ignoreNotExist(err) != nil {
				return nil, err
			}
			if r.inheritWant {
				segs[i].Want = fsapi.CoverCopies(segs[i].Want, from.Want)
			}
			tiers = append(tiers, r.copies.durableTiers(&from)...)
			if remote && !isLost(&from) {
				tiers = append(tiers, r.copies.awaitedTiers(&from)...)
			}
		}
		slices.Sort(tiers)
		isSegment := func(id fsapi.SegmentID) bool { return !id.IsJournal() }
		required[segs[i].ID] = requiredTiers{tiers: slices.Compact(tiers), readBack: slices.ContainsFunc(sources[segs[i].ID], isSegment)}
	}
	return required, nil
}

// commitSet holds the rewrites that are between their last check and the end of their commit. It never delays them. The
// zero value is empty. Safe for concurrent use.
type commitSet struct {
	mu      sync.Mutex
	running map[chan struct{}]bool // each is closed at its end; guarded by mu
}

func (c *commitSet) begin() (end func()) {
	done := make(chan struct{})
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running == nil {
		c.running = map[chan struct{}]bool{}
	}
	c.running[done] = true
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.running, done)
		close(done)
	}
}

// await waits for the commits that have begun before the call.
func (c *commitSet) await(ctx context.Context) error {
	c.mu.Lock()
	list := slices.Collect(maps.Keys(c.running))
	c.mu.Unlock()
	for _, done := range list {
		select {
		case <-done:
		case <-ctx.Done():
			return ctxErr(ctx)
		}
	}
	return nil
}
