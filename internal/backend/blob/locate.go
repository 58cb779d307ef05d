package blob

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A machine that has the keys can read for the store of another: that says where the frames are (Locate), and looks after
// what is found bad (Recheck).

// Locate returns the ID, size and copies of the segment that has an extent's frame now, the nearest copy first, and corrects
// ext.Loc if the frame has moved. The copies must not be changed. fsapi.NotSupported: the frame is in the journal.
func (s *Store) Locate(ctx context.Context, vol fsapi.VolumeID, ext *fsapi.Extent) (fsapi.Segment, error) {
	at, err := s.whereStored(ctx, ext.Loc.Segment)
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotSupported) {
		var c fsapi.Chunk
		if c, err = s.o.Index.Chunk(ctx, vol, ext.Chunk); err == nil {
			ext.Loc = c.Loc
			at, err = s.whereStored(ctx, c.Loc.Segment)
		}
	}
	if err != nil {
		return fsapi.Segment{}, err
	}
	return fsapi.Segment{ID: ext.Loc.Segment, Size: at.size, Copies: at.copies}, nil
}

func (s *Store) whereStored(ctx context.Context, id fsapi.SegmentID) (*where, error) {
	if id.IsJournal() {
		return nil, fsapi.NotSupported
	}
	return s.whereIs(ctx, id)
}

// Learn takes what another store's Locate said in place of the index's record.
func (s *Store) Learn(seg *fsapi.Segment) {
	at := whereOf(seg)
	at.told = true
	s.places.put(seg.ID, at)
}

// maxRechecks bounds the rechecks under way. The next read of what is left out asks again.
const maxRechecks = 4

// Recheck verifies, in the background, what another machine found bad. If it is, that is reported and repaired as if a
// read of this store had met it.
func (s *Store) Recheck(n BadName) {
	if !s.rechecks.begin(n, maxRechecks) {
		return
	}
	s.places.drop(n.Segment) // the copy may only have moved
	started := s.background(func() {
		defer s.rechecks.end(n)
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
				bad := BadReplica{Segment: n.Segment, Drive: n.Drive, Err: err}
				if c.Sharded() {
					bad.Shard = part
				}
				s.report([]BadReplica{bad}, true)
			}
		}
	})
	if !started {
		s.rechecks.end(n)
	}
}
