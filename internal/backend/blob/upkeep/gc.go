package upkeep

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// GCOptions configures GC and its steps.
type GCOptions struct {
	// SkipDelay skips the grace periods, to free space on request. Segments that this process is still writing are never touched.
	SkipDelay bool
	// DeleteUnreadable also deletes dead segments whose directory is damaged, if a full metadata scan finds no reference to them.
	DeleteUnreadable bool
	// Quarantine is for the orphan sweep. Only the owner's command may set it.
	Quarantine QuarantineAction
	// Defrag also defragments files, including recently written ones, unless automatic defragmentation is off.
	Defrag bool
	// AheadOfJournal, if set, deletes the data of deleted files even if a full bucket cannot record that yet. A crash may
	// then bring them back unreadable, so only the owner's command may set it.
	AheadOfJournal NeededAfterCrash

	only map[fsapi.SegmentID]bool // limits SkipDelay in Collect; nil: all segments
	// awaited are the drives for whose copy of the metadata a deletion waits, so as not to leave their space to the orphan sweep.
	awaited []fsapi.DriveID
}

// GCReport is the result of GC.
type GCReport struct {
	Swept   int // chunk records without references
	Defrag  DefragReport
	Compact CompactReport
	Collect CollectReport
	Orphans OrphanReport
}

// Skipped returns the items that any step kept because they may still be needed.
func (r *GCReport) Skipped() []SkippedItem {
	return slices.Concat(r.Compact.Skipped, r.Collect.Skipped, r.Orphans.Skipped)
}

// sweepStep bounds the chunk records of one call of SweepChunks.
const sweepStep = 1 << 16

// GC frees unreferenced data. It sweeps chunk records, deletes dead segments, compacts, deletes the emptied segments
// and sweeps orphans. Only compaction and defragmentation need free space.
func (gc *collector) GC(ctx context.Context, o GCOptions) (GCReport, error) {
	r, err := gc.gcExceptOrphans(ctx, o)
	if err == nil {
		r.Orphans, err = gc.SweepOrphans(ctx, o)
	}
	return r, err
}

// gcExceptOrphans is GC without the orphan sweep.
func (gc *collector) gcExceptOrphans(ctx context.Context, o GCOptions) (GCReport, error) {
	var r GCReport
	var err error
	if r.Swept, err = gc.Sweep(ctx); err != nil {
		return r, err
	}
	if r.Collect, err = gc.Collect(ctx, o); err != nil { // frees space for compaction
		return r, err
	}
	if o.SkipDelay { // too costly to run unasked
		if err := gc.successors.restoreFromOld(ctx); err != nil {
			return r, err
		}
	}
	if o.Defrag && gc.o.Defrag.IdleTime >= 0 {
		if r.Defrag, err = gc.defrag.defragment(ctx, job.Unrecorded(JobDefrag), true); err != nil {
			return r, err
		}
		swept, err := gc.Sweep(ctx)
		if r.Swept += swept; err != nil {
			return r, err
		}
	}
	for more := true; more; {
		c, err := gc.compactor.Compact(ctx, o.SkipDelay)
		r.Compact.mergePass(c)
		if err != nil {
			return r, err
		}
		r.Collect.Waiting, r.Collect.ForPoint, r.Collect.Skipped, r.Collect.unreadable = 0, 0, nil, nil // the next pass finds them again
		had := r.Collect.Deleted
		if err := gc.collectInto(ctx, o, &r.Collect); err != nil {
			return r, err
		}
		more = c.Waiting > 0 && r.Collect.Deleted > had // more space is free now
	}
	return r, nil
}

// compactBackoff is how long Run waits after a compaction that achieved nothing.
const compactBackoff = 10 * time.Minute

// periodicGC sweeps and deletes, which is cheap, and starts a job if there is anything to compact.
func (sched *scheduler) periodicGC(ctx context.Context) error {
	found, err := sched.collector.sweepAndCollect(ctx)
	if err != nil || !found {
		return err
	}
	_, err = sched.Runner.Start(ctx, JobCompact, []string{}, false)
	return err
}

func (gc *collector) sweepAndCollect(ctx context.Context) (needsCompaction bool, err error) {
	if _, err = gc.Sweep(ctx); err != nil {
		return false, err
	}
	if _, err = gc.Collect(ctx, GCOptions{}); err != nil {
		return false, err
	}
	if isRecent(gc.o.Clock.Now(), time.Unix(0, gc.compactor.lastFutile.Load()), compactBackoff) {
		return false, nil
	}
	return gc.lastSearch.repeat(ctx, gc.compactor)
}

// compactionSearch describes the last search for something to compact.
type compactionSearch struct {
	at           time.Time
	took         time.Duration
	changes      uint64 // of classSparse
	foundNothing bool   // it found nothing, not even for later
}

// repeat reports whether there is anything to compact. Many sparse or small segments may stay as they are for
// good, so they are examined again only after a change, or daily, and then for a small part of the time.
func (last *compactionSearch) repeat(ctx context.Context, cp *compactor) (found bool, err error) {
	now := cp.o.Clock.Now()
	classes, changes, err := cp.index.compactable(ctx, func(want []fsapi.CopySpec) bool { return cp.nearlyFull(ctx, want, false) })
	if err != nil {
		return false, err
	}
	if last.foundNothing {
		unchanged := changes == last.changes && !slices.Contains(classes, classThin)
		if unchanged && isRecent(now, last.at, idleRecheck) {
			return false, nil
		}
		if isRecent(now, last.at, last.took*searchTimeDivisor) {
			// Searching again so soon would take more than its share of the time.
			return false, nil
		}
	}
	var r CompactReport
	began := cp.o.Clock.Now()
	cands, _, err := cp.findCandidates(ctx, fsapi.SegmentID{}, maxSegmentID(), 1, false, &r)
	*last = compactionSearch{at: now, took: cp.o.Clock.Now().Sub(began), changes: changes, foundNothing: err == nil && len(cands)+r.Waiting == 0}
	return len(cands) > 0, err
}

// eachCompactable calls fn, until it returns false, for the segments after an ID that compaction may want. With wake it
// measures sleeping drives.
func (cp *compactor) eachCompactable(ctx context.Context, after fsapi.SegmentID, wake bool, fn func(meta.SegmentUse) bool) error {
	classes, _, err := cp.index.compactable(ctx, func(want []fsapi.CopySpec) bool { return cp.nearlyFull(ctx, want, wake) })
	if err != nil {
		return err
	}
	return cp.index.each(ctx, after, never, classes, fn)
}

// noteOutcome records whether a compaction job made progress.
func (cp *compactor) noteOutcome(progressed bool) {
	if progressed {
		cp.lastFutile.Store(0)
	} else {
		cp.lastFutile.Store(cp.o.Clock.Now().UnixNano())
	}
}

// runGC implements JobGC.
func (gc *collector) runGC(ctx context.Context, t *job.Task) error {
	r, err := gc.gcExceptOrphans(ctx, GCOptions{})
	if err != nil {
		return err
	}
	t.SetNote(fmt.Sprintf("%d chunks released, %d segments compacted, %d deleted (%d bytes), %d wait for their delay",
		r.Swept, r.Compact.Segments, r.Collect.Deleted, r.Collect.Bytes, r.Collect.Waiting))
	return t.Advance(ctx, nil, int64(r.Collect.Deleted), r.Collect.Bytes)
}

// Sweep deletes the records of unreferenced chunks and returns their number.
func (gc *collector) Sweep(ctx context.Context) (swept int, err error) {
	unlock, err := gc.mu.lock(ctx)
	if err != nil {
		return 0, err
	}
	defer unlock()
	for more := true; more; {
		var n int
		n, more, err = gc.o.Meta.SweepChunks(ctx, sweepStep)
		swept += n
		if err != nil {
			return swept, err
		}
		if err = ctx.Err(); err != nil {
			return swept, err
		}
	}
	return swept, nil
}
