// Package heat tracks how often and how recently segments were read, so that tiering can keep the hot ones on fast drives.
//
// It owns: the bounded table of accesses, their decay, and the candidates for promotion. It must not know where
// segments are stored.
//
// All reads of a segment within Options.AccessInterval of the first count as one access, whether they cover one byte or
// the whole segment. The count decays by exp(-t/30 d), so at a steady rate it equals the accesses in 30 days.
//
// There are no goroutines. A Table's locks, one per shard, are leaves.
package heat

import (
	"cmp"
	"math"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// DecayTime is the time constant of the decay.
const DecayTime = 30 * 24 * time.Hour

// Options of New. Zero fields take the defaults named.
type Options struct {
	MaxSegments    int           // maximum entries, about 60 bytes each; 1,048,576
	AccessInterval time.Duration // minimum time between the starts of two accesses; 5 minutes
	MinAccesses    int           // accesses within Window that make a segment a candidate, at most 100; 3
	Window         time.Duration // counted in halves, so the effective window is between Window/2 and Window; 24 hours
	Clock          clock.Clock   // clock.Real
}

func (o *Options) setDefaults() {
	o.MaxSegments = cmp.Or(o.MaxSegments, 1<<20)
	o.AccessInterval = cmp.Or(o.AccessInterval, 5*time.Minute)
	o.MinAccesses = cmp.Or(o.MinAccesses, 3)
	o.Window = cmp.Or(o.Window, 24*time.Hour)
	o.Clock = cmp.Or(o.Clock, clock.Real)
}

const (
	shards          = 64
	maxCandidates   = 1024 // queue length; further candidates are dropped until their next access
	maxRecent       = 255
	evictionSamples = 8
)

// Table counts accesses per segment. Safe for concurrent use. The methods of a nil Table do nothing.
type Table struct {
	o          Options
	shards     [shards]shard
	candidates chan fsapi.SegmentID
}

type shard struct {
	mu sync.Mutex
	m  map[fsapi.SegmentID]entry // guarded by mu
	_  [40]byte                  // its own cache line
}

// entry is kept small: there may be a million of them.
type entry struct {
	lastRead, accessStart uint32  // Unix seconds
	count                 float32 // as of accessStart
	half                  uint32  // number of the half window that recent counts in
	recent, prev          uint8   // accesses in that half window and in the previous one
	changed               bool    // since TakeChanged last returned it
}

// New makes an empty table.
func New(o Options) *Table {
	o.setDefaults()
	t := &Table{o: o, candidates: make(chan fsapi.SegmentID, maxCandidates)}
	for i := range t.shards {
		t.shards[i].m = make(map[fsapi.SegmentID]entry)
	}
	return t
}

// shardOf uses random bytes of the id, not the lowest bit, which is its kind.
func (t *Table) shardOf(id fsapi.SegmentID) *shard { return &t.shards[id[14]%shards] }

func (t *Table) now() uint32 { return uint32(max(0, t.o.Clock.Now().Unix())) }

// Touch counts a read of a stored segment. It allocates nothing for one that is
// remembered.
func (t *Table) Touch(id fsapi.SegmentID) {
	if t == nil || id.IsJournal() {
		return
	}
	now := t.now()
	s := t.shardOf(id)
	s.mu.Lock()
	e, known := s.m[id]
	if known && e.lastRead == now { // counted already in this second
		s.mu.Unlock()
		return
	}
	if !known && len(s.m) >= max(1, t.o.MaxSegments/shards) {
		s.evictOne()
	}
	hot := t.countAccess(&e, now)
	e.lastRead, e.changed = max(e.lastRead, now), true
	s.m[id] = e
	s.mu.Unlock()
	if hot {
		select {
		case t.candidates <- id:
		default:
		}
	}
}

// countAccess counts a read that begins a new access, and reports whether the segment is now a candidate.
func (t *Table) countAccess(e *entry, now uint32) (hot bool) {
	if e.accessStart != 0 && int64(now)-int64(e.accessStart) < int64(t.o.AccessInterval/time.Second) {
		return false // the same access, or the clock went back
	}
	e.count = float32(decay(float64(e.count), int64(now)-int64(e.accessStart))) + 1
	e.accessStart = now
	half := now / uint32(max(1, t.o.Window/time.Second/2))
	switch half {
	case e.half:
	case e.half + 1:
		e.prev, e.recent = e.recent, 0
	default:
		e.prev, e.recent = 0, 0
	}
	e.half = half
	e.recent = min(e.recent, maxRecent-1) + 1
	return int(e.recent)+int(e.prev) >= t.o.MinAccesses
}

// decay returns the value of count after some seconds.
func decay(count float64, seconds int64) float64 {
	if count == 0 {
		return 0
	}
	return count * math.Exp(-float64(max(0, seconds))/DecayTime.Seconds())
}

// evictOne removes the least recently read of a few sampled entries. REQUIRES mu.
func (s *shard) evictOne() {
	var victim fsapi.SegmentID
	oldest, seen := uint32(math.MaxUint32), 0
	for id, e := range s.m {
		if e.lastRead <= oldest {
			victim, oldest = id, e.lastRead
		}
		if seen++; seen == evictionSamples {
			break
		}
	}
	delete(s.m, victim)
}

// Lookup returns a segment's heat, or false if it has no entry.
func (t *Table) Lookup(id fsapi.SegmentID) (fsapi.Heat, bool) {
	if t == nil {
		return fsapi.Heat{}, false
	}
	s := t.shardOf(id)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, ok := s.m[id]
	return e.heat(id), ok
}

func (e *entry) heat(id fsapi.SegmentID) fsapi.Heat {
	return fsapi.Heat{Segment: id, LastRead: time.Unix(int64(e.lastRead), 0), BurstStart: time.Unix(int64(e.accessStart), 0), Count: float64(e.count)}
}

// Inherit raises the heat of a compacted segment to that of the hottest of its sources.
func (t *Table) Inherit(to fsapi.SegmentID, from []fsapi.SegmentID) {
	if t == nil || to.IsJournal() {
		return
	}
	var sum entry
	for _, id := range from {
		s := t.shardOf(id)
		s.mu.Lock()
		e, ok := s.m[id]
		s.mu.Unlock()
		if ok {
			sum = mergeMax(sum, e)
		}
	}
	if sum.lastRead == 0 {
		return
	}
	s := t.shardOf(to)
	s.mu.Lock()
	defer s.mu.Unlock()
	e, known := s.m[to]
	if !known && len(s.m) >= max(1, t.o.MaxSegments/shards) {
		s.evictOne()
	}
	e = mergeMax(e, sum)
	e.changed = true
	s.m[to] = e
}

// mergeMax returns the field-wise maximum of two entries, as of the later access.
func mergeMax(a, b entry) entry {
	if a.accessStart < b.accessStart {
		a, b = b, a
	}
	a.lastRead = max(a.lastRead, b.lastRead)
	a.count = max(a.count, float32(decay(float64(b.count), int64(a.accessStart)-int64(b.accessStart))))
	switch a.half {
	case b.half:
		a.recent, a.prev = max(a.recent, b.recent), max(a.prev, b.prev)
	case b.half + 1:
		a.prev = max(a.prev, b.recent)
	}
	return a
}

// TakeCandidates dequeues up to limit segments that recently had enough accesses for promotion.
func (t *Table) TakeCandidates(limit int) []fsapi.SegmentID {
	if t == nil {
		return nil
	}
	var list []fsapi.SegmentID
	for len(list) < limit {
		select {
		case id := <-t.candidates:
			list = append(list, id)
		default:
			return list
		}
	}
	return list
}

// TakeChanged returns up to limit entries that changed since it last returned them, for the caller to persist.
func (t *Table) TakeChanged(limit int) []fsapi.Heat {
	if t == nil {
		return nil
	}
	var list []fsapi.Heat
	for i := range t.shards {
		s := &t.shards[i]
		s.mu.Lock()
		for id, e := range s.m {
			if len(list) >= limit {
				break
			}
			if e.changed {
				list = append(list, e.heat(id))
				e.changed = false
				s.m[id] = e
			}
		}
		s.mu.Unlock()
	}
	return list
}

// Load restores a persisted entry, unless the segment has one. It returns false if the table is full.
func (t *Table) Load(h fsapi.Heat) bool {
	if t == nil {
		return false
	}
	s := t.shardOf(h.Segment)
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.m[h.Segment]; ok {
		return true
	}
	if len(s.m) >= max(1, t.o.MaxSegments/shards) {
		return false
	}
	s.m[h.Segment] = entry{lastRead: uint32(h.LastRead.Unix()), accessStart: uint32(h.BurstStart.Unix()), count: float32(h.Count)}
	return true
}

// Weights balances recency against frequency in a score.
type Weights struct {
	Recency   float64 // divided by the seconds since the last access
	Frequency float64 // times the accesses in DecayTime
}

// Score rates how much a segment deserves a fast drive. Its creation time, made, counts as the last access if it was
// never read.
func (w Weights) Score(h fsapi.Heat, made, now time.Time) float64 {
	last := made
	if h.LastRead.After(last) {
		last = h.LastRead
	}
	since := max(1, now.Sub(last).Seconds())
	return w.Recency/since + w.Frequency*decay(h.Count, now.Unix()-h.BurstStart.Unix())
}
