package meta

import (
	"context"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// ReferencedSegments returns those of the segments that are still referenced, each with a description of one reference.
// A reference is a chunk record of any volume, or the location hint of a live or snapshot extent whose chunk record is
// missing. It scans all chunks and extents in one consistent view. A damaged record is an error, because it may hide a
// reference (deletion fails closed, D4).
func (s *Store) ReferencedSegments(ctx context.Context, segments map[fsapi.SegmentID]bool) (found map[fsapi.SegmentID]string, err error) {
	snap, err := s.engine.Snapshot()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, snap.Close()) }()
	f := &referenceScan{r: snap, segments: segments, found: map[fsapi.SegmentID]string{}}
	for _, t := range []struct {
		tab byte
		fn  func(k, v []byte) error
	}{{tabChunk, f.visitChunk}, {tabExtent, f.visitExtent}, {tabHistory, f.visitHistory}} {
		if err := scanAll(ctx, snap, []byte{t.tab}, t.fn); err != nil {
			return nil, err
		}
	}
	return f.found, nil
}

// referenceScan holds the state of one ReferencedSegments call.
type referenceScan struct {
	r        kv.Reader
	segments map[fsapi.SegmentID]bool
	found    map[fsapi.SegmentID]string
}

func (s *referenceScan) visitChunk(k, v []byte) error {
	c, err := decodeChunk(k, v)
	if err == nil && s.segments[c.Loc.Segment] {
		s.found[c.Loc.Segment] = fmt.Sprintf("chunk %v of volume %d lies there", c.ID, keyVolume(k))
	}
	return err
}

func (s *referenceScan) visitExtent(k, v []byte) error {
	e, err := decodeExtent(k, v)
	if err != nil {
		return err
	}
	return s.checkLocationHint(k, &e)
}

func (s *referenceScan) visitHistory(k, v []byte) error {
	if len(k) <= snapKeyLen {
		return corrupt(k, "bad key")
	}
	key := liveKey(k)
	e, err := historyExtent(k, key, v)
	if err != nil || e == nil {
		return err
	}
	return s.checkLocationHint(key, e)
}

// checkLocationHint counts an extent's location hint as a reference if its chunk has no record.
func (s *referenceScan) checkLocationHint(k []byte, e *fsapi.Extent) error {
	if e.Kind != fsapi.ExtentData || !s.segments[e.Loc.Segment] {
		return nil
	}
	_, ok, err := getChunk(s.r, chunkKey(nil, tabChunk, keyVolume(k), &e.Chunk))
	if err == nil && !ok {
		s.found[e.Loc.Segment] = fmt.Sprintf("inode %d of volume %d has a chunk there that is not on record", keyIno(k), keyVolume(k))
	}
	return err
}
