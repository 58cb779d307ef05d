package upkeep

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// An eviction needs a pinned copy on a colder tier, and a remaining copy that has just been read back (D5). The nearest one
// will do, so data leaves a disk without a download while a NAS has it. Before the last copy on a disk goes, that is the pinned one.

// evictionProof names the copies on which an eviction relies. They may be the same.
type evictionProof struct{ pinned, verified fsapi.CopySpec }

// colderPinned returns the usable pinned copies below a tier.
func (m *copyManager) colderPinned(seg *fsapi.Segment, tier string) []fsapi.CopySpec {
	return slices.DeleteFunc(slices.Clone(seg.Want), func(w fsapi.CopySpec) bool { return m.usablePinned(seg, w, fsapi.TierRank(tier)) == nil })
}

// usableCopy returns the copy for w if it is wanted, complete and currently readable. Otherwise it returns nil.
func (m *copyManager) usableCopy(seg *fsapi.Segment, w fsapi.CopySpec) *fsapi.Placement {
	if c := seg.FindCopy(w); c != nil && c.Complete(w) && slices.Contains(seg.Want, w) && m.isAvailable(c) {
		return c
	}
	return nil
}

// readCost returns the highest cost of reading one of a copy's drives: sourceFree, sourceAsleep or sourceBucket.
func (m *copyManager) readCost(c *fsapi.Placement) sourceCost {
	cost := sourceFree
	for _, id := range c.Drives {
		if d, err := m.o.Drives.Drive(id); err == nil && d.Info().Kind == bucketKind {
			return sourceBucket
		} else if err == nil && d.Info().Spindown {
			cost = sourceAsleep
		}
	}
	return cost
}

// proveEviction reads back the nearest good copy that is not on a tier. An earlier verification never counts: the copy may
// have rotted since. It returns fsapi.Busy if no colder pinned copy is available. It updates seg.
func (m *copyManager) proveEviction(ctx context.Context, seg *fsapi.Segment, tier string) (p evictionProof, err error) {
	pinned := m.colderPinned(seg, tier)
	if len(pinned) == 0 {
		return p, fsapi.Errorf(fsapi.Busy, "segment %v has no complete pinned copy that can be read now", seg.ID)
	}
	var errs []error
	for _, cost := range []sourceCost{sourceFree, sourceAsleep, sourceBucket} {
		for _, w := range slices.SortedFunc(slices.Values(seg.Want), func(a, b fsapi.CopySpec) int { return cmp.Compare(laneOf(a.Tier), laneOf(b.Tier)) }) {
			c := m.usableCopy(seg, w)
			if w.Tier == tier || c == nil || m.readCost(c) != cost {
				continue
			}
			p = evictionProof{pinned: w, verified: w}
			if !slices.Contains(pinned, w) {
				if cost == sourceBucket {
					// It would cost as much as reading the pinned copy itself.
					continue
				}
				i := slices.IndexFunc(pinned, func(w fsapi.CopySpec) bool { return m.isPresent(ctx, seg, seg.FindCopy(w)) })
				if i < 0 {
					// Reading a pinned copy finds the cause, and reports it.
					continue
				}
				p.pinned = pinned[i]
			}
			err := readBack(ctx, &m.o, seg, c)
			if err == nil {
				return p, m.markVerified(ctx, seg, w, c)
			}
			errs = append(errs, err)
		}
	}
	return p, cmp.Or(errors.Join(errs...), fsapi.Errorf(fsapi.Busy, "the drives of segment %v have changed meanwhile", seg.ID))
}

// isPresent reports whether no part of a copy is known to be damaged, and its drives have them all. It wakes no drive.
func (m *copyManager) isPresent(ctx context.Context, seg *fsapi.Segment, c *fsapi.Placement) bool {
	for n, id := range c.Drives {
		d, err := m.o.Drives.Drive(id)
		if err == nil && !d.Info().Spindown {
			_, err = m.statPart(drive.Uncached(ctx), blob.PartName(seg.ID, c, n), blob.PartSize(seg.Size, c, n), id)
		}
		if err != nil || m.o.Damage.Has(seg.ID, id) {
			return false
		}
	}
	return true
}

// proofHolds reports whether the copies of a proof are still wanted and usable, and the one that was read is unchanged.
func (m *copyManager) proofHolds(seg *fsapi.Segment, p evictionProof) bool {
	c := m.usableCopy(seg, p.verified)
	return c != nil && !c.Verified.IsZero() && m.usableCopy(seg, p.pinned) != nil
}
