package blob

import (
	"context"
	"maps"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// roomDivisor is the part of a disk's free space that one segment may take: several are written at once.
	roomDivisor = 8
	// minFittedBytes is the smallest segment that is made for lack of space.
	minFittedBytes = 1 << 20
)

// beginFitting begins a batch's next segment. Near the end of the disks it is made smaller, so that every replica or shard
// still finds room (D30).
func beginFitting(b *Batch) (*segWriter, error) {
	set, ok := b.store.o.Drives.(*DriveSet)
	if !ok || b.repack || b.plan != nil || len(b.class.Copies) == 0 || b.class.Copies[0].Width() < 2 {
		return b.beginSegment(b.sizeHint())
	}
	c, size := b.class.Copies[0], b.sizeHint()
	fitting := func(avail int64) int64 { return max(avail/roomDivisor*int64(max(c.K, 1)), minFittedBytes) }
	room := set.localRoom(b.ctx, c.Tier, 2*roomDivisor*b.store.o.SegmentBytes)
	if len(room) < c.Width() {
		return b.beginSegment(size)
	}
	size = min(size, fitting(slices.Sorted(maps.Values(room))[len(room)-c.Width()]))
	w, err := b.beginSegment(size)
	for _, d := range w.target.drives {
		if avail, ok := room[d.Info().ID]; ok {
			w.limit = min(w.limit, fitting(avail))
		}
	}
	return w, err
}

// localRoom returns the free bytes of those directory drives of a tier that have room for a segment.
// It measures the ones with less than low bytes again, since they fill within capacityTTL.
func (s *DriveSet) localRoom(ctx context.Context, tier string, low int64) map[fsapi.DriveID]int64 {
	room := map[fsapi.DriveID]int64{}
	for _, m := range s.members() {
		i, last := m.Info(), m.sample.Load()
		if i.Tier != tier || i.Kind != "dir" || i.Node != "" || i.Spindown || !s.State(m.id).Writable() {
			continue
		}
		if last == nil || last.Avail < low {
			_, _ = m.cachedCapacity(ctx, s.clock.Now(), 0) // placement reports an error
			last = m.sample.Load()
		}
		if last != nil && last.Avail >= minFittedBytes/2 {
			room[m.id] = last.Avail
		}
	}
	return room
}

// preferLarge moves those candidates to the front that must take a part of every copy of width parts from now on, because they
// have a width-th of all free space or more. Each copy that left one out would strand space on it that df has offered (D30).
func preferLarge(cands []candidate, width int) {
	var rest float64
	for i := range cands {
		rest += float64(cands[i].avail)
	}
	for large := 0; large < width-1 && width < len(cands); large++ {
		most := -1
		for i := range cands {
			if cands[i].key >= 0 && (most < 0 || cands[i].avail > cands[most].avail) {
				most = i
			}
		}
		const margin = 1 + 2.0/roomDivisor // for the segments in flight; drives of about equal size need none
		share, mean := rest/float64(width-large), rest/float64(len(cands)-large)
		if most < 0 || float64(cands[most].avail) < min(share, max(share/margin, mean*margin)) {
			return
		}
		rest -= float64(cands[most].avail)
		cands[most].key = float64(large - width)
	}
}
