package blob

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/policy"
)

// A full drive gets space back only when all the live data of one segment has been written
// again. So segments are no larger than the scratch space of the drives that hold them.

// leastOfSegment bounds how much smaller than Options.SegmentBytes that makes them, as a
// divisor: compaction would merge still smaller ones over and over.
const leastOfSegment = 8

// segmentLimit is the bytes at which a segment with such copies is closed. It does no I/O:
// call it after placing, which measures the drives.
func (s *Store) segmentLimit(want []policy.Copy) int64 {
	limit := s.o.SegmentBytes
	set, ok := s.o.Drives.(*DriveSet)
	if !ok {
		return limit
	}
	for _, m := range set.members() {
		last := m.last.Load()
		if last == nil || last.Scratch <= 0 || last.Scratch >= limit || !drive.State(m.state.Load()).Writable() {
			continue
		}
		tier := m.Info().Tier
		for _, c := range want {
			if c.Tier == tier {
				limit = min(limit, last.Scratch*int64(max(c.K, 1)))
			}
		}
	}
	return max(limit, s.o.SegmentBytes/leastOfSegment)
}

// NearlyFull reports whether a copy lacks drives with room for a segment of size bytes.
// It is false where the copy lacks drives whatever their room.
func (s *DriveSet) NearlyFull(ctx context.Context, c policy.Copy, size int64) bool {
	var cands []candidate
	for _, m := range s.members() {
		if m.Info().Tier == c.Tier && drive.State(m.state.Load()).Writable() {
			cands = append(cands, candidate{m: m})
		}
	}
	size = driveBytes(c, size)
	rooms := slices.DeleteFunc(s.rooms(ctx, cands, size), func(r room) bool { return r.err != nil })
	roomy := 0
	for _, r := range rooms {
		if r.Avail >= drive.LowSpace(size, r.Total) {
			roomy++
		}
	}
	return len(rooms) >= c.Need() && roomy < c.Need()
}
