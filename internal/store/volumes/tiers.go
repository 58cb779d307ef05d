package volumes

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// allTiers has the bit of every tier.
const allTiers = 1<<3 - 1

// SegmentsOf calls fn once for each segment that holds bytes of a file. It returns the bytes in no segment:
// those kept in the metadata, and those not written back yet. If the segment that an extent names exists, it
// holds the chunk.
func (vs *Table) SegmentsOf(ctx context.Context, v *Volume, ino fsapi.Ino, fn func(*fsapi.Segment) error) (inMeta, dirty int64, err error) {
	x, err := v.Local.Explain(ctx, ino)
	if err != nil {
		return 0, 0, err
	}
	seen := map[fsapi.SegmentID]bool{}
	for i := range x.Extents {
		e := &x.Extents[i]
		if e.Kind != fsapi.ExtentData {
			inMeta += e.Len
			continue
		}
		if seen[e.Loc.Segment] {
			continue
		}
		seg, err := vs.segmentOf(ctx, v.ID, e)
		switch {
		case err != nil:
			return inMeta, x.DirtyBytes, err
		case seg == nil:
			inMeta += e.Len
			continue
		case seen[seg.ID]: // found by the chunk's record, not the extent's hint
			continue
		}
		seen[seg.ID] = true
		if err := fn(seg); err != nil {
			return inMeta, x.DirtyBytes, err
		}
	}
	return inMeta, x.DirtyBytes, nil
}

// segmentOf returns the segment that holds an extent's chunk; nil if the chunk is in the journal.
func (vs *Table) segmentOf(ctx context.Context, vol fsapi.VolumeID, e *fsapi.Extent) (*fsapi.Segment, error) {
	loc := e.Loc
	for range 8 { // the chunk may move during the lookup
		if !loc.Segment.IsJournal() {
			seg, err := vs.o.Meta.Segment(ctx, loc.Segment)
			if err == nil && seg.Condemned.IsZero() {
				return &seg, nil
			}
			if err != nil && !errors.Is(err, fsapi.NotExist) {
				return nil, err
			}
		}
		c, err := vs.o.Meta.Chunk(ctx, vol, e.Chunk)
		if err != nil || c.Loc.Segment.IsJournal() {
			return nil, err
		}
		loc = c.Loc
	}
	return nil, fsapi.Errorf(fsapi.Busy, "chunk %v is being moved", e.Chunk)
}

// Tiers returns the bitmask of tiers on which all bytes of a file are readable: bit 0 hot, 1 warm, 2 cold. An
// empty file and bytes kept in the metadata count as hot. Dirty bytes are on no tier.
func (vs *Table) Tiers(ctx context.Context, name string, ino fsapi.Ino) (mask uint8, err error) {
	v, err := vs.Get(name)
	if err != nil {
		return 0, err
	}
	mask = allTiers
	found := false
	inMeta, dirty, err := vs.SegmentsOf(ctx, v, ino, func(s *fsapi.Segment) error {
		mask &= vs.tierMask(s)
		found = true
		return nil
	})
	switch {
	case err != nil || dirty > 0:
		return 0, err
	case inMeta > 0 || !found:
		mask &= 1 // hot only
	}
	return mask, nil
}

// tierMask returns the tiers on which a whole segment is readable.
func (vs *Table) tierMask(s *fsapi.Segment) (mask uint8) {
	for i := range s.Copies {
		c := &s.Copies[i]
		readable := 0
		for _, d := range c.Drives {
			if d != 0 && vs.o.Drives.Set.State(d).Readable() {
				readable++
			}
		}
		if r := fsapi.TierRank(c.Tier); r >= 0 && readable >= max(1, c.K) {
			mask |= 1 << r
		}
	}
	return mask
}
