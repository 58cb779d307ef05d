package drives

import (
	"math/bits"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive/bucket"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The limits of a drive apply to all metadata groups together. Each group reports its Use, and derives its
// share from the reports of the others. A rate is divided among the groups that it currently throttles. A
// bucket's quota and scrub budget are divided according to the bytes that each group stores there. The quota of
// a directory is enforced by package dir, because one process serves all of its parts.

// Use is one group's consumption of the shared limits, by the drive IDs of the Catalog. The values are coarse,
// so that the cluster map seldom changes.
type Use struct {
	Bytes   map[fsapi.DriveID]int64 `json:"bytes,omitempty"`   // in each bucket, rounded up
	Reading []fsapi.DriveID         `json:"reading,omitempty"` // drives whose rate limit throttles the group's reads
	Writing []fsapi.DriveID         `json:"writing,omitempty"`
	Jobs    bool                    `json:"jobs,omitempty"` // its jobs use a limited job rate
}

const (
	// busyFor is how long a group keeps its share of a rate after it has waited for it.
	busyFor = 3 * time.Second
	// quotaSteps sets the granularity of Use.Bytes: it is rounded up to a multiple of quota/quotaSteps.
	quotaSteps = 1024
	// evenScrubShare is the part of a scrub budget that is divided evenly, so that a small group can read a whole segment.
	evenScrubShare = 1.0 / 8
)

// rateWaits holds the last value of limit.Rate.Waits and when it changed, for reads and for writes.
type rateWaits [2]struct {
	count int64
	at    time.Time
}

// Use returns this group's current consumption. It does no I/O.
func (s *Sharing) Use() *Use {
	t, v, now := s.m.Table, s.view.Load(), s.m.n.Clock.Now()
	u := &Use{Bytes: map[fsapi.DriveID]int64{}, Jobs: upkeep.Limiter(s.m.upkeep).UsedWithin(busyFor)}
	for _, e := range t.List() {
		t.mu.Lock()
		id, line := v.parent(e.ID), t.lines[e.ID]
		t.mu.Unlock()
		if id == 0 || line == nil || e.Watch == nil {
			continue
		}
		if b, ok := undecorated(e.Watch).(*bucket.Drive); ok {
			if n, known := b.StoredBytes(); known {
				step := max(int64(1)<<bits.Len64(uint64(n)>>4), 1<<20)
				if e.Quota > 0 {
					step = max(e.Quota/quotaSteps, 1)
				}
				u.Bytes[id] = (n + step - 1) / step * step
			}
		}
		s.mu.Lock()
		w, counts := s.waits[id], [2]int64{line.Read.Waits(), line.Write.Waits()}
		for i, busy := range []*[]fsapi.DriveID{&u.Reading, &u.Writing} {
			if w[i].count != counts[i] {
				w[i].count, w[i].at = counts[i], now
			}
			if now.Sub(w[i].at).Abs() < busyFor {
				*busy = append(*busy, id)
			}
		}
		s.waits[id] = w
		s.mu.Unlock()
	}
	return u
}

// completed returns a copy of u whose Bytes has only drives that are still in c. Where u lacks a value, as for
// an unreachable bucket, it keeps the one from the previous report, was.
func (u *Use) completed(c *Catalog, was Use) Use {
	out := *u
	out.Bytes = map[fsapi.DriveID]int64{}
	for _, from := range []map[fsapi.DriveID]int64{was.Bytes, u.Bytes} {
		for id, n := range from {
			if d := c.spec(id); d.ID != 0 && !d.Removed {
				out.Bytes[id] = n
			}
		}
	}
	return out
}

// others visits the use of all other groups.
func (s *Sharing) others(yield func(Use) bool) {
	if c := s.view.Load().catalog; c != nil {
		for group, u := range c.Use {
			if group != s.m.n.Config.Group && !yield(u) {
				return
			}
		}
	}
}

// setView makes v current, and gives this group its share of the rates.
func (s *Sharing) setView(v *sharedView) {
	s.view.Store(v)
	rivals := func(busy func(Use) bool) (n int64) {
		for u := range s.others {
			if busy(u) {
				n++
			}
		}
		return n
	}
	upkeep.Limiter(s.m.upkeep).ShareWith(rivals(func(u Use) bool { return u.Jobs }))
	s.m.Table.mu.Lock()
	defer s.m.Table.mu.Unlock()
	for id, line := range s.m.Table.lines {
		line.ShareWith(rivals(func(u Use) bool { return slices.Contains(u.Reading, v.parent(id)) }),
			rivals(func(u Use) bool { return slices.Contains(u.Writing, v.parent(id)) }))
	}
}

// BytesOfOthers returns the bytes that the other groups store in a bucket drive, as of some seconds ago.
func (s *Sharing) BytesOfOthers(id fsapi.DriveID) (n int64) {
	for u := range s.others {
		n += u.Bytes[s.view.Load().parent(id)]
	}
	return n
}

// ScrubShare implements upkeep.ScrubBudget.Share.
func (s *Sharing) ScrubShare(id fsapi.DriveID) float64 {
	v := s.view.Load()
	if v.catalog == nil || len(v.catalog.Use) < 2 || v.parent(id) == 0 && s.m.Table.Recorded(id) {
		return 1
	}
	even, own := 1/float64(len(v.catalog.Use)), v.catalog.Use[s.m.n.Config.Group].Bytes[v.parent(id)]
	if all := own + s.BytesOfOthers(id); all > 0 {
		return evenScrubShare*even + (1-evenScrubShare)*float64(own)/float64(all)
	}
	return even // as for a backup place
}
