package upkeep

import (
	"context"
	"maps"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// segmentClass is a reason why a periodic step may have work on a segment.
type segmentClass int

const (
	classDead      segmentClass = iota // condemned, or without live data
	classSparse                        // small, or below Options.LiveRatio
	classThin                          // compacted only on nearly full drives
	classEvictable                     // has an evictable copy
	classGarbage                       // has space that a writer can have; its due time is only a rank
	classCount
)

// never is a due time that does not come.
const never = math.MaxInt64

// segmentIndex lists the segments of each class in memory. It scans all records once, and then reads only those that
// change. It merely nominates: every step reads the current record and decides from that. Safe for concurrent use.
type segmentIndex struct {
	o       *Options
	tracker *meta.SegmentTracker

	mu stepMutex
	// All below is guarded by mu. The value in a set is when the segment is due, in Unix nanoseconds.
	sets        [classCount]map[fsapi.SegmentID]int64
	changes     [classCount]uint64          // counts the changes of members
	thinLayouts map[string][]fsapi.CopySpec // the wanted copies in classThin, by layoutKey; may have more

	lacking     map[fsapi.SegmentID]lack // those with live data for which lackingCopy is true
	lackChanges uint64                   // grows when lacking may have changed

	needed     map[fsapi.SegmentID]int64      // see SpaceFreer.SetNeeded
	garbage    map[fsapi.SegmentID]DriveBytes // dead and expendable bytes
	garbageSum DriveBytes
	keptDead   map[fsapi.SegmentID]DriveBytes // the dead bytes of the segments in kept
	keptSum    map[meta.QuarantineCause]DriveBytes

	kept atomic.Pointer[keptSet] // stored by rebuild
}

func newSegmentIndex(o *Options) *segmentIndex {
	return &segmentIndex{o: o, tracker: o.Meta.Trackers().TrackSegments(), mu: newStepMutex(), needed: map[fsapi.SegmentID]int64{}}
}

// read calls fn while the index is current and locked.
func (x *segmentIndex) read(ctx context.Context, fn func()) error {
	unlock, err := x.mu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	ids, all := x.tracker.Take()
	if all {
		if err := x.rebuild(ctx); err != nil {
			x.tracker.NoteAll()
			return err
		}
	}
	for i, id := range ids {
		s, live, err := x.o.Meta.SegmentState(ctx, id)
		if ignoreNotExist(err) != nil {
			x.tracker.Note(ids[i:]...)
			return err
		}
		for c := range x.sets {
			delete(x.sets[c], id)
		}
		if _, ok := x.lacking[id]; ok {
			delete(x.lacking, id)
			x.lackChanges++
		}
		x.garbageSum.Add(-1, x.garbage[id])
		delete(x.garbage, id)
		x.keptSum[x.kept.Load().cause(id)].Add(-1, x.keptDead[id])
		delete(x.keptDead, id)
		if err == nil {
			x.classify(meta.SegmentUse{Segment: s.Segment, LiveBytes: live})
		}
	}
	fn()
	return nil
}

func (x *segmentIndex) rebuild(ctx context.Context) error {
	kept, err := loadKeptSet(ctx, x.o.Meta)
	if err != nil {
		return err
	}
	x.kept.Store(kept)
	x.lacking, x.lackChanges = map[fsapi.SegmentID]lack{}, x.lackChanges+1
	x.keptDead, x.keptSum = map[fsapi.SegmentID]DriveBytes{}, map[meta.QuarantineCause]DriveBytes{}
	for c := range x.sets {
		x.sets[c] = map[fsapi.SegmentID]int64{}
	}
	x.thinLayouts, x.garbage, x.garbageSum = map[string][]fsapi.CopySpec{}, map[fsapi.SegmentID]DriveBytes{}, DriveBytes{}
	return x.o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		x.classify(s)
		return true
	})
}

// classify adds a segment to its classes. REQUIRES mu.
func (x *segmentIndex) classify(s meta.SegmentUse) {
	add := func(c segmentClass, due int64) {
		x.sets[c][s.ID] = due
		x.changes[c]++
	}
	if s.LiveBytes <= 0 || !s.Condemned.IsZero() {
		add(classDead, 0)
	}
	if due, ok := x.expiry(&s.Segment); ok {
		add(classEvictable, due)
	}
	if w, lacks := lackingCopy(&s.Segment); lacks && s.LiveBytes > 0 {
		x.lacking[s.ID] = newLack(&s.Segment, w)
		x.lackChanges++
	}
	if x.kept.Load().has(s.ID) {
		x.countKept(&s)
		return
	}
	if liveBelow(s, x.o.LiveRatio) || s.LiveBytes > 0 && s.Payload < x.o.Store.Options().SegmentBytes/mergeFactor && !x.o.holdsManyChunks(s) {
		add(classSparse, 0)
	}
	if liveBelow(s, lowSpaceLiveRatio) {
		add(classThin, 0)
		x.thinLayouts[layoutKey(s)] = s.Want
	}
	needed := s.LiveBytes
	if n, ok := x.needed[s.ID]; ok {
		needed = min(needed, n)
	}
	if b := x.garbageOf(&s.Segment, needed); len(b) > 0 {
		x.garbage[s.ID] = b
		x.garbageSum.Add(1, b)
	}
	if !s.Condemned.IsZero() {
		add(classGarbage, s.Condemned.Unix()-never/2) // before all others
	} else if isWorthFreeing(&s.Segment, s.LiveBytes) {
		add(classGarbage, s.LiveBytes<<20/s.Payload)
	}
}

// countKept counts the bytes that a segment would free if it were not kept. REQUIRES mu.
func (x *segmentIndex) countKept(s *meta.SegmentUse) {
	if !isWorthFreeing(&s.Segment, s.LiveBytes) {
		return
	}
	dead, cause := DriveBytes{}, x.kept.Load().cause(s.ID)
	for i := range s.Copies {
		dead.addCopy(&s.Segment, &s.Copies[i], 1-float64(s.LiveBytes)/float64(s.Payload))
	}
	if x.keptSum[cause] == nil {
		x.keptSum[cause] = DriveBytes{}
	}
	x.keptDead[s.ID] = dead
	x.keptSum[cause].Add(1, dead)
}

// expiry reports whether a segment has an evictable copy, and returns when the first expires unless it is read.
func (x *segmentIndex) expiry(s *fsapi.Segment) (due int64, evictable bool) {
	due = never
	for _, w := range s.Want {
		if !w.Evictable || s.FindCopy(w) == nil || !s.Condemned.IsZero() {
			continue
		}
		evictable = true
		if at := x.o.Tiering.evictionTime(s, w); !at.IsZero() && len(s.PendingCopies()) == 0 && hasColderPinned(s, w.Tier) {
			due = min(due, at.UnixNano())
		}
	}
	return due, evictable
}

// each calls fn, until it returns false, with the current records of the segments after an ID that are in one of the
// classes and due by then, in the order of their IDs. It holds no lock while fn runs. It fails if ctx ends.
func (x *segmentIndex) each(ctx context.Context, after fsapi.SegmentID, dueBy int64, classes []segmentClass, fn func(meta.SegmentUse) bool) error {
	var ids []fsapi.SegmentID
	err := x.read(ctx, func() {
		for _, c := range classes {
			for id, due := range x.sets[c] {
				if due <= dueBy && compareIDs(id, after) > 0 {
					ids = append(ids, id)
				}
			}
		}
	})
	if err != nil {
		return err
	}
	slices.SortFunc(ids, compareIDs)
	for _, id := range slices.Compact(ids) {
		s, live, err := x.o.Meta.SegmentState(ctx, id)
		if ignoreNotExist(err) != nil {
			return err
		}
		if err == nil && !fn(meta.SegmentUse{Segment: s.Segment, LiveBytes: live}) || ctx.Err() != nil {
			break
		}
	}
	return ctxErr(ctx)
}

// hasAny reports whether a class has a segment.
func (x *segmentIndex) hasAny(ctx context.Context, c segmentClass) (found bool, err error) {
	err = x.read(ctx, func() { found = len(x.sets[c]) > 0 })
	return found, err
}

// nextExpiry returns the earliest due time in classEvictable between now and limit, or limit.
func (x *segmentIndex) nextExpiry(ctx context.Context, now, limit time.Time) (time.Time, error) {
	from, next := now.UnixNano(), limit.UnixNano()
	err := x.read(ctx, func() {
		for _, due := range x.sets[classEvictable] {
			if due > from {
				next = min(next, due)
			}
		}
	})
	return time.Unix(0, next), err
}

// compactable returns the classes that compaction must examine, and a number that grows when classSparse gains or changes a segment.
func (x *segmentIndex) compactable(ctx context.Context, nearlyFull func(want []fsapi.CopySpec) bool) (classes []segmentClass, changes uint64, err error) {
	var layouts [][]fsapi.CopySpec
	err = x.read(ctx, func() {
		if changes = x.changes[classSparse]; len(x.sets[classThin]) > 0 {
			layouts = slices.Collect(maps.Values(x.thinLayouts))
		}
	})
	if slices.ContainsFunc(layouts, nearlyFull) {
		return []segmentClass{classSparse, classThin}, changes, err
	}
	return []segmentClass{classSparse}, changes, err
}
