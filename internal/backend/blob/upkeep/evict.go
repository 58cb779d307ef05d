package upkeep

import (
	"cmp"
	"container/heap"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// maxVictims bounds the evictions planned for one drive at a time, at about 64 bytes of memory each.
const maxVictims = 1 << 14

// evictionPlan selects the segments to evict from one drive. It is a max-heap by score that retains only the coldest
// segments needed to free enough space, so its size does not depend on the number of segments.
type evictionPlan struct {
	d            drive.Drive
	marks        Watermarks
	minAge       time.Duration // younger segments stay
	minIdle      time.Duration // segments that were read since stay
	spared       bool          // a segment stays for one of these reasons
	needBytes    int64         // to reach the low watermark
	plannedBytes int64         // of victims
	victims      []victim
}

type victim struct {
	seg   fsapi.SegmentID
	size  int64 // bytes on the drive
	score float64
}

// Len, Less and Swap implement heap.Interface.
func (p *evictionPlan) Len() int           { return len(p.victims) }
func (p *evictionPlan) Less(i, j int) bool { return p.victims[i].score > p.victims[j].score }
func (p *evictionPlan) Swap(i, j int)      { p.victims[i], p.victims[j] = p.victims[j], p.victims[i] }

// Push implements heap.Interface.
func (p *evictionPlan) Push(x any) { p.victims = append(p.victims, x.(victim)) }

// Pop implements heap.Interface.
func (p *evictionPlan) Pop() any {
	last := p.victims[len(p.victims)-1]
	p.victims = p.victims[:len(p.victims)-1]
	return last
}

// offer adds a candidate and drops the hottest victims that are no longer needed.
func (p *evictionPlan) offer(v victim) {
	if p.plannedBytes >= p.needBytes && len(p.victims) > 0 && v.score >= p.victims[0].score {
		return
	}
	heap.Push(p, v)
	p.plannedBytes += v.size
	for len(p.victims) > maxVictims || p.plannedBytes-p.victims[0].size >= p.needBytes {
		p.plannedBytes -= heap.Pop(p).(victim).size
	}
}

// bytesAbove returns a drive's usage above a fraction of its capacity, negative if below.
func bytesAbove(c drive.Capacity, fraction float64) int64 {
	return c.Total - c.Avail - int64(fraction*float64(c.Total))
}

const (
	// A drive is full when it has room for neither a segment nor this part of its size.
	fullDivisor = 50
	// promoteIdle is how long a copy must be unused to give way to a promotion. A working set that is larger than its tier
	// would otherwise be downloaded over and over.
	promoteIdle = 24 * time.Hour
)

// overfullDrives returns an empty plan for each drive that needs eviction and is not backing off.
func (tm *tierManager) overfullDrives(ctx context.Context) []*evictionPlan {
	requested := tm.state.takeSpaceRequests()
	var list []*evictionPlan
	for _, d := range tm.o.Drives.All() {
		i := d.Info()
		if !tm.o.Drives.State(i.ID).Readable() || tm.inBackoff(i.ID, true) {
			continue
		}
		c, err := tm.o.Drives.Capacity(ctx, i.ID)
		if err == nil {
			tm.copies.measured.note(i.ID, c, tm.o.Clock.Now())
		}
		if err != nil || c.Total <= 0 {
			continue // unreachable, or of unknown size
		}
		p := &evictionPlan{d: d, marks: tm.o.Tiering.watermarksFor(i.Tier), minAge: tm.o.Tiering.MinAge}
		aboveHighMark := bytesAbove(c, p.marks.High) > 0
		full := aboveHighMark && c.Avail < min(tm.o.Store.Options().SegmentBytes, c.Total/fullDivisor)
		promoted := tm.state.promoteBytes[i.Tier]
		switch {
		case full || requested[i.Tier]:
			// Young copies may go, too: the data that finds no room is younger still.
			p.minAge = 0
		case tm.inBackoff(i.ID, false):
			continue
		case aboveHighMark:
			// The usual case: down to the low watermark.
		case promoted > 0:
			// Data waits to be promoted, and only idle copies make room for it.
			p.marks.Low -= min(float64(promoted)/float64(c.Total), p.marks.Low/2)
			p.minAge, p.minIdle = max(p.minAge, promoteIdle), promoteIdle
		default:
			continue
		}
		if p.needBytes = bytesAbove(c, p.marks.Low); p.needBytes > 0 {
			list = append(list, p)
		}
	}
	return list
}

// inBackoff reports whether eviction recently failed to free enough on a drive. Newly copied parts shorten the backoff,
// since they may make more copies evictable. A full drive waits only as long as it takes to keep the scans cheap.
func (tm *tierManager) inBackoff(id fsapi.DriveID, full bool) bool {
	r := tm.state.backoff[id]
	if r == nil {
		return false
	}
	pause, copied := r.pause, r.copied != tm.counters.partsCopied.Load()
	if copied {
		pause = minEvictionBackoff
	}
	if full && (copied || r.spared) {
		pause = min(pause, tm.state.scanTook*scanTimeDivisor)
	}
	return tm.o.Clock.Now().Before(r.since.Add(pause))
}

// offerVictim offers a copy to the plans of its drives.
func (tm *tierManager) offerVictim(full []*evictionPlan, s *fsapi.Segment, c *fsapi.Placement, now time.Time) {
	for _, p := range full {
		n := slices.Index(c.Drives, p.d.Info().ID)
		if n < 0 {
			continue
		}
		h, _ := tm.o.Tiering.Heat.Lookup(s.ID)
		young := p.minAge > 0 && now.Sub(s.Created) < p.minAge
		readLately := p.minIdle > 0 && now.Sub(h.LastRead) < p.minIdle
		if young || readLately {
			p.spared = true
			continue
		}
		p.offer(victim{seg: s.ID, size: blob.PartSize(s.Size, c, n), score: tm.o.Tiering.Weights.Score(h, s.Created, now)})
	}
}

// evictPlanned evicts the victims, coldest first, until the drive reaches its low watermark. It measures the drive
// before each, because other data may share the disk.
func (tm *tierManager) evictPlanned(ctx context.Context, p *evictionPlan, r *TierReport) error {
	i := p.d.Info()
	slices.SortFunc(p.victims, func(a, b victim) int { return cmp.Compare(a.score, b.score) })
	low := false
	for _, v := range p.victims {
		if low = tm.reachedLowMark(ctx, p); low {
			break
		}
		s, err := tm.o.Meta.Segment(ctx, v.seg)
		if err != nil {
			continue // deleted meanwhile
		}
		tm.tryEvict(ctx, &s, i.Tier, r, new(int))
		if err := ctx.Err(); err != nil {
			return fsapi.Wrap(fsapi.KindOf(err), err, "evict from drive "+i.Name)
		}
	}
	if low || tm.reachedLowMark(ctx, p) {
		delete(tm.state.backoff, i.ID)
		return nil
	}
	if len(p.victims) < maxVictims {
		r.FullDrives = append(r.FullDrives, i.Name)
		tm.extendBackoff(i.ID, p.spared)
	}
	return nil
}

func (tm *tierManager) reachedLowMark(ctx context.Context, p *evictionPlan) bool {
	c, err := tm.o.Drives.Capacity(ctx, p.d.Info().ID)
	return err == nil && bytesAbove(c, p.marks.Low) <= 0
}

// extendBackoff suspends eviction from a drive, for twice as long each time.
func (tm *tierManager) extendBackoff(id fsapi.DriveID, spared bool) {
	r := tm.state.backoff[id]
	if r == nil {
		r = &evictionBackoff{pause: minEvictionBackoff / 2}
		tm.state.backoff[id] = r
	}
	r.pause = min(2*r.pause, maxEvictionBackoff)
	r.since, r.copied, r.spared = tm.o.Clock.Now(), tm.state.scanCopied, spared
}

// measurements holds the last capacity that tiering has seen of each drive. The zero value is empty. Safe for concurrent use.
type measurements struct {
	mu   sync.Mutex
	last map[fsapi.DriveID]measurement // guarded by mu
}

type measurement struct {
	drive.Capacity
	at time.Time
}

// measure returns the capacity of a drive, as of less than maxAge ago. It wakes no drive that Drives.Capacity would not.
func (m *copyManager) measure(ctx context.Context, d drive.Drive, maxAge time.Duration) (c drive.Capacity, err error) {
	i, now := d.Info(), m.o.Clock.Now()
	m.measured.mu.Lock()
	last := m.measured.last[i.ID]
	m.measured.mu.Unlock()
	switch {
	case isRecent(now, last.at, maxAge):
		return last.Capacity, nil
	case i.Spindown && m.spindown.wasUsed(i.Tier, now): // the cached value would lag behind what is being written
		c, err = d.Capacity(ctx)
	default:
		c, err = m.o.Drives.Capacity(ctx, i.ID)
	}
	if err == nil {
		m.measured.note(i.ID, c, now)
	}
	return c, err
}

func (ms *measurements) note(id fsapi.DriveID, c drive.Capacity, now time.Time) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if ms.last == nil {
		ms.last = map[fsapi.DriveID]measurement{}
	}
	ms.last[id] = measurement{c, now}
}
