package blob

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/erasure"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/core/tolerance"
)

// copyTarget is a copy and the drives chosen for it.
type copyTarget struct {
	spec   policy.Copy
	drives []drive.Drive
	// hasSpare says that other drives could stand in for one that stalls.
	hasSpare bool
}

// placeSegment picks drives for the first of AckCopies that can be placed; upkeep writes the others later. If none can,
// even with the drives of cordoned nodes, the error gives each copy's reason. near is PlacementRequest.PreferNode.
func (s *Store) placeSegment(ctx context.Context, want []policy.Copy, size int64, bad []fsapi.DriveID, near string) (copyTarget, error) {
	w := PlacementRequest{Avoid: bad, PreferNode: near, InboundByNode: s.inbound.snapshot()}
	to, err := placeFirstCopy(ctx, s, want, size, w)
	if set, ok := s.o.Drives.(*DriveSet); ok && err != nil {
		if w.UseCordoned = slices.ContainsFunc(want, func(c policy.Copy) bool { return set.countCordoned(c.Tier) > 0 }); w.UseCordoned {
			return placeFirstCopy(ctx, s, want, size, w)
		}
	}
	return to, err
}

// placeFirstCopy is one attempt of placeSegment.
func placeFirstCopy(ctx context.Context, s *Store, want []policy.Copy, size int64, w PlacementRequest) (copyTarget, error) {
	var errs []error
	for _, c := range AckCopies(want) {
		to, err := placeAroundSlow(ctx, s, want, c, size, w)
		if err == nil {
			return to, nil
		}
		errs = append(errs, err)
		if s.o.OnTierFull != nil && errors.Is(err, fsapi.NoSpace) {
			s.o.OnTierFull(c.Tier)
		}
	}
	return copyTarget{}, fsapi.Wrap(fsapi.KindOf(errs[0]), errors.Join(errs...), "place a segment")
}

// placeCopy picks the drives of c, which is one of want, or of interim replicas if c would survive too few node
// failures or have no parity. w has the preferences.
func (s *Store) placeCopy(ctx context.Context, want []policy.Copy, c policy.Copy, size int64, w PlacementRequest) (copyTarget, error) {
	if err := s.checkTierCanStandIn(want, c); err != nil {
		return copyTarget{}, err
	}
	pick := func(c policy.Copy) (to copyTarget, nodes int, err error) {
		w.Tier, w.Desired, w.Min, w.BytesPerDrive = c.Tier, c.Width(), c.WriteQuorum(), driveBytes(c, size)
		drives, err := s.o.Drives.Place(ctx, w)
		return copyTarget{spec: c, drives: drives}, tolerance.OfCounts(c.K, partsByNode(drives)), err
	}
	to, have, err := pick(c)
	if err == nil && LacksParity(c, len(to.drives)) {
		replicas, nodes, full := pick(ParityStandIn(c))
		switch {
		case full == nil:
			to, have = replicas, nodes
		case !drive.IsBackground(ctx) && !drive.IsReclaiming(ctx): // upkeep must go on, since it is what frees space
			return to, full
		}
	}
	if err != nil || have >= s.nodesToSurvive(c.Tier) {
		return to, err
	}
	need := s.promisedTolerance(want, c.Tier)
	if have < need {
		to, have, err = pick(interimReplicas(c, need))
	}
	if err != nil || have >= need {
		return to, err
	}
	// Callers wait for nodes that are unreachable, but not for room.
	w.BytesPerDrive = 0
	if reachable, err := s.o.Drives.Place(ctx, w); err == nil && len(partsByNode(reachable)) > need {
		return to, fsapi.Errorf(fsapi.NoSpace, "a segment must be on %d nodes, and drives of tier %s have room on %d: delete something, or add drives", need+1, c.Tier, have+1)
	}
	return to, fsapi.Errorf(fsapi.NoDevice, "a segment must be on %d nodes, and drives of tier %s can take it on %d: "+
		"bring back unreachable nodes, add drives, or allow fewer with 'strake cluster one-copy accept'", need+1, c.Tier, have+1)
}

// driveBytes estimates the bytes that a segment of size bytes takes on each drive of a copy.
func driveBytes(c policy.Copy, size int64) int64 {
	if c.K == 0 {
		return size
	}
	return erasure.For(c.K, c.M, max(size, 1)).BlobSize(0)
}
