package upkeep

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// promoteCandidates promotes frequently read segments to a hotter tier.
//
// Promotion needs room below the low watermark, but eviction normally stops at that mark. So a segment that does not
// fit is added to promoteBytes, which makes the next eviction free extra room, and gets one more attempt. If that
// fails too, only further reads make it a candidate again.
func (tm *tierManager) promoteCandidates(ctx context.Context, r *TierReport) error {
	again := tm.state.promoteAgain
	tm.state.promoteAgain, tm.state.promoteBytes = nil, map[string]int64{}
	for i, id := range append(again, tm.o.Tiering.Heat.TakeCandidates(promoteStep)...) {
		n, err := tm.PromoteIfSpace(ctx, id, "")
		if ctx.Err() != nil {
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "promote segments")
		}
		switch {
		case err != nil && !errors.Is(err, fsapi.NoSpace):
			r.Failed++
			tm.o.Log.Warn("a segment that is read often could not be promoted", "segment", id, "err", err)
		case err == nil && n > 0:
			r.Promoted++
		case err != nil && i >= len(again):
			seg, err := tm.o.Meta.Segment(ctx, id)
			if w := missingEvictable(&seg, ""); err == nil && w != nil {
				tm.state.promoteAgain = append(tm.state.promoteAgain, id)
				tm.state.promoteBytes[w.Tier] += seg.Size
			}
		}
	}
	return nil
}

// PromoteIfSpace writes a segment's missing evictable copy on tier, or the hottest one if tier is "". It returns the segment's size, or
// 0 if nothing was missing. It returns fsapi.NoSpace if too few drives would stay below their low watermark. It ends
// the effect of KeepEvicted.
func (tm *tierManager) PromoteIfSpace(ctx context.Context, id fsapi.SegmentID, tier string) (int64, error) {
	seg, err := tm.o.Meta.Segment(ctx, id)
	if err != nil || !seg.Condemned.IsZero() {
		return 0, ignoreNotExist(err)
	}
	w := missingEvictable(&seg, tier)
	if w == nil && tier == catchUpTier { // if a hotter copy stands in for it, the tier may catch up
		return 0, tm.copies.evictions.forget(ctx, id)
	} else if w == nil {
		return 0, nil
	}
	full, withRoom := tm.copies.splitByLowMark(ctx, w.Tier, seg.Size)
	if withRoom < w.Width() {
		return 0, fsapi.Errorf(fsapi.NoSpace, "segment %v would need %d drives of tier %s below their low watermark: there are %d",
			id, w.Width(), w.Tier, withRoom)
	}
	if err := tm.promoteLimiter.Wait(ctx, seg.Size); err != nil {
		return 0, err
	}
	if err := tm.copies.fillCopy(ctx, &seg, *w, full...); err != nil {
		return 0, err
	}
	tm.counters.promoted.Add(1)
	tm.counters.bytesPromoted.Add(uint64(seg.Size))
	return seg.Size, tm.copies.evictions.forget(ctx, id)
}

// missingEvictable returns the hottest wanted evictable copy that seg lacks entirely, on tier if that is not "". It
// returns nil if an equally hot copy is readable.
func missingEvictable(seg *fsapi.Segment, tier string) *fsapi.CopySpec {
	best := len(seg.Want)
	for i, w := range seg.Want {
		if !w.Evictable || tier != "" && w.Tier != tier || seg.FindCopy(w) != nil {
			continue
		}
		if best == len(seg.Want) || fsapi.TierRank(w.Tier) < fsapi.TierRank(seg.Want[best].Tier) {
			best = i
		}
	}
	if best == len(seg.Want) {
		return nil
	}
	for i := range seg.Copies {
		if seg.Copies[i].Readable() && fsapi.TierRank(seg.Copies[i].Tier) <= fsapi.TierRank(seg.Want[best].Tier) {
			return nil
		}
	}
	return &seg.Want[best]
}

// splitByLowMark counts the writable drives of a tier that would stay below their low watermark with size more
// bytes, and lists the others in full.
func (m *copyManager) splitByLowMark(ctx context.Context, tier string, size int64) (full []fsapi.DriveID, withRoom int) {
	for _, d := range m.o.Drives.All() {
		i := d.Info()
		if i.Tier != tier || !m.o.Drives.State(i.ID).Writable() {
			continue
		}
		c, err := m.o.Drives.Capacity(ctx, i.ID)
		if err == nil && bytesAbove(c, m.o.Tiering.watermarksFor(tier).Low)+size <= 0 {
			withRoom++
		} else {
			full = append(full, i.ID)
		}
	}
	return full, withRoom
}
