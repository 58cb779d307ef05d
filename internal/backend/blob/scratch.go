package blob

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/policy"
)

// A full drive regains space only after all live data of one segment has been rewritten. Segments are therefore no
// larger than their drives' scratch space, the reserve kept for that (drive.ScratchBytes).

// The limit is at least Options.SegmentBytes/minSegmentDivisor: compaction would merge smaller segments endlessly.
const minSegmentDivisor = 8

// segmentLimit returns the size in bytes at which a segment with these copies is closed. It does no I/O: call it after
// placement, which measures the drives.
func (s *Store) segmentLimit(want []policy.Copy) int64 {
	limit := s.o.SegmentBytes
	set, ok := s.o.Drives.(*DriveSet)
	if !ok {
		return limit
	}
	for _, m := range set.members() {
		last := m.sample.Load()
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
	return max(limit, s.o.SegmentBytes/minSegmentDivisor)
}

// NearlyFull reports whether too few drives have free space for copy c of a segment of size bytes. It returns false if
// there are too few drives anyway.
func (s *DriveSet) NearlyFull(ctx context.Context, c policy.Copy, size int64) bool {
	var cands []candidate
	for _, m := range s.members() {
		if m.Info().Tier == c.Tier && drive.State(m.state.Load()).Writable() {
			cands = append(cands, candidate{entry: m})
		}
	}
	size = driveBytes(c, size)
	capacities := slices.DeleteFunc(s.measureAll(ctx, cands, size), func(r capacityResult) bool { return r.err != nil })
	withSpace := 0
	for _, r := range capacities {
		if r.Avail >= drive.LowSpaceThreshold(size, r.Total) {
			withSpace++
		}
	}
	return len(capacities) >= c.WriteQuorum() && withSpace < c.WriteQuorum()
}
