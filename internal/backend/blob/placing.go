package blob

import (
	"context"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// placements holds the drives that copies are being written to. The tiers of a segment are written at the same time, and
// must avoid each other's failure domains although the record lists none of them yet. Safe for concurrent use.
type placements struct {
	mu     sync.Mutex
	chosen map[fsapi.SegmentID][]*placement // guarded by mu
}

type placement struct {
	tier   string
	drives []drive.Drive
}

// place is Drives.Place for a copy of a segment. Call end once the copy is written, unless it returns an error.
func (ps *placements) place(ctx context.Context, set Drives, id fsapi.SegmentID, w PlacementRequest) (drives []drive.Drive, end func(), err error) {
	for recorded := w.OtherTiers; ; {
		drives, err := set.Place(ctx, w) // without the lock: a drive may hang
		if err != nil {
			return nil, nil, err
		}
		p := &placement{w.Tier, drives}
		others, ok := ps.add(id, p, w.OtherTiers)
		if ok {
			return drives, func() { ps.remove(id, p) }, nil
		}
		w.OtherTiers = slices.Concat(recorded, others)
	}
}

// add notes p, unless other tiers are being written to drives that are not in known. It returns the drives of those tiers.
func (ps *placements) add(id fsapi.SegmentID, p *placement, known []fsapi.DriveID) (others []fsapi.DriveID, ok bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, o := range ps.chosen[id] {
		for _, d := range o.drives {
			if o.tier != p.tier {
				others = append(others, d.Info().ID)
			}
		}
	}
	if ok = !slices.ContainsFunc(others, func(d fsapi.DriveID) bool { return !slices.Contains(known, d) }); ok {
		ps.chosen[id] = append(ps.chosen[id], p)
	}
	return others, ok
}

func (ps *placements) remove(id fsapi.SegmentID, p *placement) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.chosen[id] = slices.DeleteFunc(ps.chosen[id], func(o *placement) bool { return o == p }); len(ps.chosen[id]) == 0 {
		delete(ps.chosen, id)
	}
}
