package upkeep

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A dead segment stays on a tier, and on record, until the tier's complete point has passed its death (D34). Its copies on
// other tiers go as usual. Only lack of space makes a tier give its point up, and status then says so.

// keepForRound reports whether a dead segment must not be condemned yet, since it would get no more copies. If its space is
// needed now, or it does not fit on the tier, the round is abandoned instead. That delays the next point, and keeps the last.
func (gc *collector) keepForRound(ctx context.Context, s meta.SegmentUse, urgent bool, r *CollectReport) (bool, error) {
	tiers := gc.points.awaiting(&s.Segment)
	if s.LiveBytes != 0 || len(tiers) == 0 {
		return false, nil
	}
	if !urgent && slices.ContainsFunc(tiers, func(tier string) bool { return !gc.isFullFor(ctx, &s.Segment, tier) }) {
		r.Waiting++
		r.ForPoint++
		return true, nil
	}
	return false, gc.points.change(ctx, func(tier string, t *tierPoints) error {
		if slices.Contains(tiers, tier) {
			t.round, t.settled = nil, false
		}
		return nil
	})
}

// isFullFor reports whether a tier has no room for a segment's pinned copy. One that evicts makes room by itself.
func (gc *collector) isFullFor(ctx context.Context, s *fsapi.Segment, tier string) bool {
	return slices.Contains(pinnedTiers(s.Want), tier) && gc.copies.lacksSpace(ctx, s, tier)
}

// keptForPoints returns the tiers that must keep their copies of a condemned segment, one for each copy.
func (gc *collector) keptForPoints(s *fsapi.Segment) (tiers []string) {
	for i := range s.Copies {
		if c := &s.Copies[i]; c.Readable() && gc.points.needs(c.Tier, meta.Seq(gc.lag.deathOf(s.ID))) {
			tiers = append(tiers, c.Tier)
		}
	}
	return tiers
}

// dropUnkeptCopies deletes the copies of a condemned segment that neither a point nor a drive's metadata needs.
func (gc *collector) dropUnkeptCopies(ctx context.Context, s *fsapi.Segment, kept []string, r *CollectReport) error {
	r.Waiting++
	r.ForPoint++
	held, _ := gc.lag.holders(ctx, s)
	stays := func(c fsapi.Placement) bool {
		forPoint := slices.Contains(kept, c.Tier)
		forMetadata := slices.ContainsFunc(c.Drives, func(id fsapi.DriveID) bool { return slices.Contains(held, id) })
		unreachable := slices.ContainsFunc(c.Drives, func(id fsapi.DriveID) bool { return id != 0 && !gc.o.Drives.State(id).Readable() })
		return forPoint || forMetadata || unreachable
	}
	if !slices.ContainsFunc(s.Copies, func(c fsapi.Placement) bool { return !stays(c) }) {
		return nil
	}
	var removed []fsapi.Placement
	err := gc.copies.dropParts(ctx, s.ID, func(now *fsapi.Segment) ([]fsapi.Placement, error) {
		all := now.Copies
		now.Copies, removed = nil, nil
		for _, c := range all {
			if stays(c) {
				now.Copies = append(now.Copies, c)
			} else {
				removed = append(removed, c)
			}
		}
		if now.Condemned.IsZero() || isLost(now) {
			return nil, fsapi.Errorf(fsapi.Busy, "segment %v has changed meanwhile", s.ID)
		}
		return removed, nil
	})
	if errors.Is(err, fsapi.Busy) {
		return nil
	}
	if err != nil {
		return ignoreNotExist(err)
	}
	for _, p := range blob.PartsOf(s.Size, removed...) {
		r.Bytes += p.Size
		gc.counters.bytesFreed.Add(uint64(p.Size))
	}
	return nil
}

// keptBytes returns how many bytes of some condemned segments each tier must keep, and a batch in which all those are dead. It
// leaves out the bytes that would then be quarantined: a tier that gave its point up for them would gain no room.
func (gc *collector) keptBytes(due []fsapi.Segment) (bytes map[string]int64, deadAt meta.Seq) {
	bytes = map[string]int64{}
	for i := range due {
		for _, tier := range gc.keptForPoints(&due[i]) {
			if !gc.index.kept.Load().has(due[i].ID) {
				bytes[tier] += due[i].Size
			}
			deadAt = max(deadAt, meta.Seq(gc.lag.deathOf(due[i].ID)))
		}
	}
	return bytes, deadAt
}

// releaseFromPoints tries to move the points past segments that are due for deletion. A tier that needs their space gives its
// point up instead. REQUIRES gc.mu.
func (gc *collector) releaseFromPoints(ctx context.Context, due []fsapi.Segment, o GCOptions) error {
	_, deadAt := gc.keptBytes(due)
	if deadAt == 0 {
		return nil
	}
	if err := gc.hurryPoints(ctx, deadAt); err != nil {
		return err
	}
	kept, _ := gc.keptBytes(due)
	return gc.points.change(ctx, func(tier string, t *tierPoints) error {
		for full, bytes := range kept {
			if fsapi.TierRank(tier) > fsapi.TierRank(full) {
				// Only the points of the full tier, and of hotter ones, may rely on its bytes.
				continue
			}
			hasPoint := len(t.points) > 0 || t.round != nil
			if !hasPoint || !gc.needsRoom(ctx, full, bytes, o) {
				continue
			}
			gc.o.Log.Warn("a tier is full, and gives up its last complete state to make room for the next", "tier", full)
			err := gc.points.forget(ctx, tier, t)
			if err == nil {
				t.gaveUp, t.fullTier = true, full
			}
			return err
		}
		return nil
	})
}

// hurryPoints moves the points past a batch, as far as that needs no data to be copied. REQUIRES gc.mu.
func (gc *collector) hurryPoints(ctx context.Context, seq meta.Seq) error {
	if err := gc.points.step(ctx); err != nil {
		return err
	}
	err := gc.points.begin(ctx, nil, func(_ string, t *tierPoints) bool {
		return len(t.points) > 0 && t.points[len(t.points)-1].after < seq
	})
	if err != nil {
		return err
	}
	for tier, t := range gc.points.view() {
		reachable := slices.ContainsFunc(gc.points.drivesOf(tier), func(id fsapi.DriveID) bool { return gc.o.Drives.State(id).Readable() })
		if n := len(t.points); reachable && n > 0 && !t.points[n-1].confirmed() {
			gc.lag.update(ctx, uint64(t.points[n-1].record))
		}
	}
	return gc.points.step(ctx)
}

// passPoints returns nil if no complete point is older than a batch, and otherwise fsapi.Busy.
func (gc *collector) passPoints(ctx context.Context, seq meta.Seq) error {
	unlock, err := gc.mu.lock(ctx)
	if err != nil {
		return err
	}
	defer unlock()
	if err := gc.hurryPoints(ctx, seq); err != nil {
		return err
	}
	for _, tier := range laggingTiers() {
		if gc.points.needs(tier, seq) {
			return fsapi.Errorf(fsapi.Busy, "the last complete state on tier %s, until that has the newer data: see 'strake pending'", tier)
		}
	}
	return nil
}

// needsRoom reports whether a tier must give up its point to free kept bytes: a writer waits for them, or the tier is full and
// the owner asks, or they make room for everything that it lacks. Otherwise it would lose one state, and gain none.
func (gc *collector) needsRoom(ctx context.Context, tier string, kept int64, o GCOptions) bool {
	copies, full, room := gc.o.MetadataCopies, false, kept
	for _, id := range gc.points.drivesOf(tier) {
		if slices.Contains(o.awaited, id) {
			return true
		}
		full = full || errors.Is(copies.Lacks(id, copies.LastSeq()), fsapi.NoSpace)
	}
	if r := gc.points.view()[tier].round; r != nil {
		for i, id := range r.pending {
			s, live, err := gc.o.Meta.SegmentState(ctx, id)
			if err != nil || !lacksCopy(&s.Segment, tier) {
				continue
			}
			if !full && i == 0 {
				full = gc.isFullFor(ctx, &s.Segment, tier)
			}
			if !full {
				// The round can go on without that space.
				return false
			}
			if live > 0 && i > 0 { // the space that is left nearly takes the first
				room -= s.Size
			}
		}
	}
	ownerAsks := o.SkipDelay && o.only == nil
	makesEnoughRoom := room >= 0
	return full && (makesEnoughRoom || ownerAsks)
}
