package upkeep

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// DriveBytes is a number of bytes for each of some drives.
type DriveBytes map[fsapi.DriveID]int64

// Add adds sign times o.
func (b DriveBytes) Add(sign int64, o DriveBytes) {
	for id, n := range o {
		b[id] += sign * n
	}
}

// Shortage is a lack of space for a write, and the bytes that are planned to end it. Not for concurrent use.
type Shortage struct {
	Lacks   DriveBytes // the most that can help on each drive
	Planned DriveBytes
	// IsMet reports whether Planned is enough.
	IsMet func() bool

	// FreeDead sets the rest.
	stuck         map[fsapi.SegmentID]bool
	cannotCompact bool // for lack of space
}

// Drives returns the drives on which more space than Planned helps.
func (sh *Shortage) Drives() []fsapi.DriveID {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(sh.Lacks)), func(id fsapi.DriveID) bool { return !sh.isShort(id) })
}

func (sh *Shortage) isShort(id fsapi.DriveID) bool { return sh.Planned[id] < sh.Lacks[id] }

func (sh *Shortage) gainsFrom(b DriveBytes) bool {
	for id, n := range b {
		if n > 0 && sh.isShort(id) {
			return true
		}
	}
	return false
}

// Plan adds bytes to Planned if that helps, and reports whether it does.
func (sh *Shortage) Plan(b DriveBytes) bool {
	helps := sh.gainsFrom(b)
	if helps {
		sh.Planned.Add(1, b)
	}
	return helps
}

// SpaceFreer counts and frees the space that no file needs, ahead of its time (D30). Its caller decides when, and in which
// order. Each Free method plans what it finds until the shortage is met, and reports whether it has freed anything. What
// it could not free yet stays planned, so that nothing more valuable is given up in its place. Safe for concurrent use.
type SpaceFreer struct {
	gc    *collector
	grace *GraceKeeper
}

// minGarbageDivisor bounds the cost of space: a segment is rewritten only to free at least this part of it.
const minGarbageDivisor = 16

func isWorthFreeing(s *fsapi.Segment, needed int64) bool {
	return s.Payload > 0 && needed >= 0 && (s.Payload-needed)*minGarbageDivisor >= s.Payload
}

// garbageOf returns the bytes that the drives gain if only needed bytes of a segment are kept; nil if that is not done.
func (x *segmentIndex) garbageOf(s *fsapi.Segment, needed int64) DriveBytes {
	if !isWorthFreeing(s, needed) || x.o.MustKeep(s) || x.kept.Load().has(s.ID) {
		return nil
	}
	b := DriveBytes{}
	for i := range s.Copies {
		c := &s.Copies[i]
		countsAsEvictable := slices.ContainsFunc(s.Want, func(w fsapi.CopySpec) bool { return w.Evictable && c.MatchesLayout(w) }) && hasColderPinned(s, c.Tier)
		if !countsAsEvictable {
			b.addCopy(s, c, 1-float64(needed)/float64(s.Payload))
		}
	}
	return b
}

// addCopy adds a fraction of each part of a copy.
func (b DriveBytes) addCopy(s *fsapi.Segment, c *fsapi.Placement, fraction float64) {
	for n, id := range c.Drives {
		b[id] += int64(fraction * float64(blob.PartSize(s.Size, c, n)))
	}
}

// GarbageOf returns the bytes that FreeDead can free of a segment with so many live bytes.
func (f SpaceFreer) GarbageOf(sh *Shortage, s *fsapi.Segment, live int64) DriveBytes {
	if sh.stuck[s.ID] || sh.cannotCompact && live > 0 {
		return nil
	}
	return f.gc.index.garbageOf(s, live)
}

// SetNeeded tells Garbage how many live bytes some segments keep once everything expendable is deleted. With replace,
// all other segments keep all of theirs.
func (f SpaceFreer) SetNeeded(ctx context.Context, needed map[fsapi.SegmentID]int64, replace bool) error {
	x := f.gc.index
	return x.read(ctx, func() {
		for id, n := range needed {
			if was, ok := x.needed[id]; !ok || was != n {
				x.needed[id] = n
				x.tracker.Note(id)
			}
		}
		if !replace {
			return
		}
		for id := range x.needed {
			if _, ok := needed[id]; !ok {
				delete(x.needed, id)
				x.tracker.Note(id)
			}
		}
	})
}

// Garbage returns the bytes of dead and expendable data. It reads only the segments that have changed.
func (f SpaceFreer) Garbage(ctx context.Context) (sum DriveBytes, err error) {
	x := f.gc.index
	stuck := f.stuck()
	err = x.read(ctx, func() {
		sum = maps.Clone(x.garbageSum)
		for id := range stuck {
			sum.Add(-1, x.garbage[id])
		}
	})
	return sum, err
}

// stuck returns the segments that could not be read or proven dead.
func (f SpaceFreer) stuck() map[fsapi.SegmentID]bool {
	s, ids := &f.gc.skipped, map[fsapi.SegmentID]bool{}
	s.mu.Lock()
	defer s.mu.Unlock()
	for key := range s.all {
		if key.drive == 0 {
			ids[key.segment] = true
		}
	}
	return ids
}

// FreeDead deletes dead segments without their delay, those that died first before the others, and then compacts the
// sparsest. Every other condition of Collect holds (D4).
func (f SpaceFreer) FreeDead(ctx context.Context, sh *Shortage) (freed bool, err error) {
	if _, err := f.gc.Sweep(ctx); err != nil {
		return false, err
	}
	x := f.gc.index
	sh.stuck = f.stuck()
	var ids []fsapi.SegmentID
	err = x.read(ctx, func() {
		rank := x.sets[classGarbage]
		ids = slices.SortedFunc(maps.Keys(rank), func(a, b fsapi.SegmentID) int { return cmp.Or(cmp.Compare(rank[a], rank[b]), compareIDs(a, b)) })
	})
	o, moved := GCOptions{SkipDelay: true, only: map[fsapi.SegmentID]bool{}, awaited: sh.Drives()}, int64(0)
	collect := func() error {
		r, err := f.gc.Collect(ctx, o)
		freed = r.Deleted > 0 || r.Bytes > 0
		return err
	}
	var sparse []meta.SegmentUse
	for ; err == nil && len(ids) > 0 && !sh.IsMet(); ids = ids[1:] {
		s, live, failed := f.gc.o.Meta.SegmentState(ctx, ids[0])
		if failed != nil {
			err = ignoreNotExist(failed)
			continue
		}
		if helps := sh.Plan(f.GarbageOf(sh, &s.Segment, live)); !helps {
			// Its space is not on a drive that lacks any, so it keeps its delay.
			continue
		}
		o.only[s.ID] = true
		if live > 0 {
			sparse = append(sparse, meta.SegmentUse{Segment: s.Segment, LiveBytes: live})
		}
	}
	anyDead := len(o.only) > len(sparse)
	if err == nil && anyDead {
		err = collect() // makes room for compaction
	}
	if err != nil || freed || len(sparse) == 0 {
		return freed, err
	}
	cp := f.gc.compactor
	unlock, err := cp.mu.lock(ctx)
	if err != nil {
		return false, err
	}
	var r CompactReport
	for i := range sparse {
		if moved >= f.gc.o.BatchBytes {
			break // the writer should get its space soon
		}
		if cp.copies.checkMovable(&sparse[i].Segment, true) != nil {
			continue
		}
		moved += sparse[i].LiveBytes
		err = cp.compactGroup(drive.Reclaiming(ctx), sparse[i:i+1], &r)
		if err != nil || r.Waiting > 0 {
			break
		}
	}
	unlock()
	if !anyDead && r.Segments == 0 && errors.Is(r.WaitCause, fsapi.NoSpace) { // the reserve is too small: only whole segments help
		clear(sh.Planned)
		sh.cannotCompact = true
	}
	collectErr := collect() // a failed compaction may have emptied some segments
	err = cmp.Or(err, collectErr)
	return freed, err
}

// FreeEvictable evicts copies, coldest first, however young they are (D5 holds).
func (f SpaceFreer) FreeEvictable(ctx context.Context, sh *Shortage) (freed bool, err error) {
	type candidate struct {
		victim
		tier  string
		bytes DriveBytes
	}
	var list []candidate
	t, now := &f.gc.o.Tiering, f.gc.o.Clock.Now()
	err = f.gc.index.each(ctx, fsapi.SegmentID{}, never, []segmentClass{classEvictable}, func(s meta.SegmentUse) bool {
		for _, w := range s.Want {
			c := s.FindCopy(w)
			if c != nil && w.Evictable && hasColderPinned(&s.Segment, w.Tier) && slices.ContainsFunc(c.Drives, sh.isShort) {
				h, _ := t.Heat.Lookup(s.ID)
				list = append(list, candidate{victim{seg: s.ID, score: t.Weights.Score(h, s.Created, now)}, w.Tier, DriveBytes{}})
				list[len(list)-1].bytes.addCopy(&s.Segment, c, 1)
			}
		}
		return len(list) < maxVictims
	})
	slices.SortFunc(list, func(a, b candidate) int { return cmp.Compare(a.score, b.score) })
	for ; err == nil && len(list) > 0 && !sh.IsMet(); list = list[1:] {
		if !sh.gainsFrom(list[0].bytes) {
			continue
		}
		failed := f.gc.copies.Evict(ctx, list[0].seg, list[0].tier)
		if freed = freed || failed == nil; !fsapi.IsDamage(failed) {
			sh.Plan(list[0].bytes)
		}
	}
	return freed, err
}

// Surplus returns the bytes of the copies that a grace period keeps, and that no policy of their volume wants. While
// there is such a period, it scans the segments. It leaves out what Garbage counts, given needed as for SetNeeded.
func (f SpaceFreer) Surplus(ctx context.Context, needed map[fsapi.SegmentID]int64) (DriveBytes, error) {
	o, sum, policies := &f.gc.o, DriveBytes{}, map[fsapi.VolumeID][]fsapi.CopySpec{}
	list, err := o.Graces.List(ctx)
	for i := range list {
		if want, err := o.Graces.Wanted(ctx, list[i].Volume); err == nil && want != nil && len(list[i].Held) > 0 {
			policies[list[i].Volume] = want
		}
	}
	if err != nil || len(policies) == 0 {
		return sum, err
	}
	return sum, o.Meta.Segments(ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		want, live := policies[s.Volume], s.LiveBytes
		if n, ok := needed[s.ID]; ok {
			live = min(live, n)
		}
		for _, have := range s.Want {
			c, share := s.FindCopy(have), 1.0
			if want == nil || c == nil || have.Evictable || live <= 0 {
				continue
			}
			if i := slices.IndexFunc(want, func(w fsapi.CopySpec) bool { return w.Tier == have.Tier }); i >= 0 {
				share = 1 - float64(want[i].Width()*max(have.K, 1))/float64(have.Width()*max(want[i].K, 1))
			}
			sum.addCopy(&s.Segment, c, max(share, 0)*float64(live)/float64(s.Payload))
		}
		return true
	})
}

// FreeSurplus ends the grace period of the surplus copies on the tiers of a shortage. Jobs remove them, and until they
// have, it returns fsapi.Busy.
func (f SpaceFreer) FreeSurplus(ctx context.Context, sh *Shortage) (freed bool, err error) {
	o := &f.gc.o
	isShort := func(c fsapi.CopySpec) bool {
		return slices.ContainsFunc(sh.Drives(), func(id fsapi.DriveID) bool {
			d, err := o.Drives.Drive(id)
			return err == nil && d.Info().Tier == c.Tier
		})
	}
	_, err = f.grace.release(ctx, func(g *meta.Grace) []fsapi.CopySpec { return slices.DeleteFunc(slices.Clone(g.Held), isShort) })
	started := f.grace.removing.Load()
	if err != nil || started == nil {
		return false, err
	}
	jobs, err := f.grace.runner.Jobs(ctx)
	busy := slices.ContainsFunc(jobs, func(j job.Job) bool { return slices.Contains(*started, j.ID) && !j.State.Ended() })
	if err == nil && !busy {
		err = o.Meta.Pending(ctx, fsapi.SegmentID{}, func(p meta.Pending) bool {
			s, err := o.Meta.Segment(ctx, p.Segment)
			busy = err == nil && p.Attempts == 0 && len(s.PendingCopies()) == 0
			return !busy
		})
	}
	if busy {
		return false, fsapi.Errorf(fsapi.Busy, "surplus copies are still being removed")
	}
	return err == nil && f.grace.removing.CompareAndSwap(started, nil), err
}
