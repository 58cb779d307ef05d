package blob

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A node that has the keys can read drives directly. The leader tells it where frames are (Locate, then CacheLocation
// on the node), and verifies the node's reports of bad parts before acting on them (VerifyReportedPart).

// Locate returns the ID, size and copies (hottest first) of the segment that now has an extent's frame, and updates ext.Loc if the
// frame has moved. The copies are read-only. It returns fsapi.NotSupported if the frame is in the journal.
func (s *Store) Locate(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent) (fsapi.Segment, error) {
	ext.Loc, _ = successorOf(ctx, s, vol, ext.Chunk, ext.Loc)
	at, err := s.lookupStoredSegment(ctx, ext.Loc.Segment)
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotSupported) {
		var c fsapi.Chunk
		if c, err = s.o.Index.Chunk(ctx, vol, ext.Chunk); err == nil {
			ext.Loc = c.Loc
			at, err = s.lookupStoredSegment(ctx, c.Loc.Segment)
		}
	}
	if err != nil {
		return fsapi.Segment{}, err
	}
	return fsapi.Segment{ID: ext.Loc.Segment, Size: at.size, Copies: at.copies}, nil
}

func (s *Store) lookupStoredSegment(ctx context.Context, id fsapi.SegmentID) (*segmentLocation, error) {
	if id.IsJournal() {
		return nil, fsapi.NotSupported
	}
	return s.lookupSegment(ctx, id)
}

// DirectCopies returns those copies of a segment that can be read from the drives that a node reaches. It returns none
// if the fastest tier is out of reach, because the leader then reads faster.
func DirectCopies(all []fsapi.Placement, reaches func(fsapi.DriveID) bool) []fsapi.Placement {
	copies := fsapi.SurvivingCopies(all, func(id fsapi.DriveID) bool { return !reaches(id) })
	copies = slices.DeleteFunc(copies, func(c fsapi.Placement) bool { return !c.Readable() })
	byTier := func(a, b fsapi.Placement) int { return fsapi.TierRank(a.Tier) - fsapi.TierRank(b.Tier) }
	if len(copies) == 0 || byTier(slices.MinFunc(copies, byTier), slices.MinFunc(all, byTier)) > 0 {
		return nil
	}
	return copies
}

// CacheLocation caches a result of the leader's Locate, to be used instead of the local index.
func (s *Store) CacheLocation(seg *fsapi.Segment) {
	at := locationOf(seg)
	at.fromLeader = true
	s.locations.put(seg.ID, at)
}

// maxReportChecks bounds the concurrent work of VerifyReportedPart. Further reports are dropped; the next read repeats them.
const maxReportChecks = 4

// VerifyReportedPart verifies in the background a part that another node reported as bad. If it is, the part is reported and
// repaired as after a local read.
func (s *Store) VerifyReportedPart(n PartRef) {
	if !s.reportChecks.begin(n, maxReportChecks) {
		return
	}
	s.locations.invalidate(n.Segment) // the copy may only have moved
	started := s.goBackground(func() {
		defer s.reportChecks.end(n)
		seg, err := s.o.Index.Segment(s.ctx, n.Segment)
		if err != nil || !seg.Condemned.IsZero() {
			return
		}
		for i := range seg.Copies {
			c := &seg.Copies[i]
			part := slices.Index(c.Drives, n.Drive)
			if part < 0 {
				continue
			}
			if err := s.VerifyPart(s.ctx, &seg, c, part); err != nil && s.ctx.Err() == nil {
				bad := BadPart{Segment: n.Segment, Drive: n.Drive, Err: err}
				if c.Sharded() {
					bad.Shard = part
				}
				s.reportBadParts([]BadPart{bad}, true)
			}
		}
	})
	if !started {
		s.reportChecks.end(n)
	}
}
