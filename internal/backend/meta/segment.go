package meta

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A segment record lists the copies that a segment should have (Want) and where they are (Copies). A Pending entry
// queues it for upkeep while they differ. Its live bytes are those that chunk records point to.

const (
	segmentVersion = 2
	segmentKeyLen  = 1 + 16
)

func appendSegment(b []byte, s *fsapi.Segment) []byte {
	b = putUint(append(b, segmentVersion), uint64(s.Volume))
	b = putUint(b, uint64(s.Size))
	b = putUint(b, uint64(s.Payload))
	b = putUint(b, uint64(s.Frames))
	b = putTime(b, 0, s.Created)
	b = putSpecs(b, s.Want)
	b = putUint(b, uint64(len(s.Copies)))
	for i := range s.Copies {
		b = putPlacement(b, &s.Copies[i])
	}
	return putOptionalTime(b, s.Condemned)
}

// decodeSegment reads a segment record; the id is in the key.
func decodeSegment(key, v []byte) (fsapi.Segment, error) {
	var s fsapi.Segment
	if len(key) != segmentKeyLen {
		return s, corrupt(key, "bad key")
	}
	copy(s.ID[:], key[1:])
	d := newDecoder(v, segmentVersion)
	s.Volume = fsapi.VolumeID(d.u32())
	s.Size, s.Payload, s.Frames = d.size(), d.size(), d.u32()
	s.Created = d.time(0)
	s.Want = d.specs()
	for n := d.uint(); n > 0 && !d.bad; n-- {
		s.Copies = append(s.Copies, d.placement())
	}
	s.Condemned = d.optionalTime()
	return s, d.finish(key, "segment")
}

func putSegment(w kv.Tx, s *fsapi.Segment) {
	w.Put(segmentKey(nil, tabSegment, s.ID), appendSegment(nil, s))
}

// putNewSegments records segments, and a pending entry for each that lacks wanted copies. It returns fsapi.Conflict,
// such as ErrDriveLeft, if their data must be stored again.
func putNewSegments(w kv.Tx, drives driveGuard, segs []fsapi.Segment, adopting bool) error {
	for i := range segs {
		seg := &segs[i]
		if err := drives.checkNewParts(w, nil, seg, adopting); err != nil {
			return err
		}
		// This read is tracked, like PutTombstone's of the record: whichever commits second sees the other.
		_, dead, err := w.Get(segmentTombstoneKey(seg.ID))
		if err != nil {
			return err
		}
		if dead && !adopting {
			return fsapi.Errorf(fsapi.Conflict, "segment %s was given up, because its write took too long", seg.ID)
		}
		putSegment(w, seg)
		if !seg.MatchesPolicy() {
			putPending(w, &Pending{Segment: seg.ID, Size: seg.Size, Since: seg.Created, NextAttempt: seg.Created})
		}
	}
	return nil
}

func getSegment(r kv.Reader, id fsapi.SegmentID) (fsapi.Segment, error) {
	seg, ok, err := getRecord(r, segmentKey(nil, tabSegment, id), decodeSegment)
	if err == nil && !ok {
		err = fsapi.Errorf(fsapi.NotExist, "segment %s is not recorded", id)
	}
	return seg, err
}

// Segment returns a segment's record, or fsapi.NotExist.
func (s *Store) Segment(ctx context.Context, id fsapi.SegmentID) (fsapi.Segment, error) {
	return view(ctx, s, func(r kv.Reader) (fsapi.Segment, error) { return getSegment(r, id) })
}

// Segments calls fn for the segments after afterID in id order, until fn returns false. Each page is read from a
// separate view.
// It fails if ctx ends, so fn need not check that.
func (s *Store) Segments(ctx context.Context, afterID fsapi.SegmentID, fn func(SegmentUse) bool) error {
	decode := func(k, v []byte) (u SegmentUse, err error) {
		u.Segment, err = decodeSegment(k, v)
		return u, err
	}
	return scanBySegment(ctx, s.engine, tabSegment, afterID, decode, joinLiveBytes, fn)
}

// joinLiveBytes sets the LiveBytes of consecutive segments with one scan. A lookup for each would visit every level of the engine.
func joinLiveBytes(r kv.Reader, page []SegmentUse) error {
	from, to := segmentKey(nil, tabLiveBytes, page[0].ID), append(segmentKey(nil, tabLiveBytes, page[len(page)-1].ID), 0)
	return r.Scan(from, to, func(k, v []byte) (bool, error) {
		if i, ok := slices.BinarySearchFunc(page, k[1:], func(u SegmentUse, id []byte) int { return bytes.Compare(u.ID[:], id) }); ok {
			page[i].LiveBytes = kv.DecodeCounter(v)
		}
		return true, nil
	})
}

// Condemn marks a segment without live data for deletion, the first of two steps (deletion fails closed, D4); DropSegment is the
// second. An existing mark keeps its time. It returns fsapi.Busy if the segment has live bytes, or NotExist.
func (s *Store) Condemn(ctx context.Context, id fsapi.SegmentID) error {
	return s.changeSegment(ctx, id, func(w kv.Tx, seg *fsapi.Segment) (bool, error) {
		live, err := w.Counter(segmentKey(nil, tabLiveBytes, id))
		if err != nil {
			return false, err
		}
		if live != 0 {
			return false, fsapi.Errorf(fsapi.Busy, "segment %s holds %d live bytes", id, live)
		}
		if !seg.Condemned.IsZero() {
			return false, nil
		}
		seg.Condemned = s.now()
		w.Delete(segmentKey(nil, tabPending, id)) // a condemned segment needs no more copies
		return true, nil
	})
}

// Uncondemn undoes Condemn. It returns fsapi.NotExist for an unknown segment.
func (s *Store) Uncondemn(ctx context.Context, id fsapi.SegmentID) error {
	return s.changeSegment(ctx, id, func(w kv.Tx, seg *fsapi.Segment) (bool, error) {
		had := !seg.Condemned.IsZero()
		seg.Condemned = time.Time{}
		return had, s.updatePending(w, seg)
	})
}

// ChangeSegment lets fn modify the Want and Copies of a segment's current record, updates its pending entry, and returns the new
// record. fn may run several times. It returns fsapi.NotExist, ErrDriveLeft or fn's error. The change is durable after Sync.
func (s *Store) ChangeSegment(ctx context.Context, id fsapi.SegmentID, fn func(seg *fsapi.Segment) error) (fsapi.Segment, error) {
	var now fsapi.Segment
	err := s.changeSegment(ctx, id, func(w kv.Tx, seg *fsapi.Segment) (bool, error) {
		if err := fn(seg); err != nil {
			return false, err
		}
		now = *seg
		return true, s.updatePending(w, seg)
	})
	return now, err
}

func (s *Store) changeSegment(ctx context.Context, id fsapi.SegmentID, fn func(w kv.Tx, seg *fsapi.Segment) (bool, error)) error {
	return s.updateSegments(ctx, func(w kv.Tx) ([]SegmentChange, error) {
		seg, err := getSegment(w, id)
		if err != nil {
			return nil, err
		}
		was, err := readSegmentState(w, &seg)
		if err != nil {
			return nil, err
		}
		if err := trackDrives(ctx, w, &seg); err != nil {
			return nil, err
		}
		changed, err := fn(w, &seg)
		if err != nil || !changed {
			return nil, err
		}
		if err := s.drives.checkNewParts(w, &was.Segment, &seg, isAdopting(ctx)); err != nil {
			return nil, err
		}
		putSegment(w, &seg)
		is, err := readSegmentState(w, &seg)
		return []SegmentChange{{Old: was, New: is}}, err
	})
}

// DropSegment deletes a segment's record, and leaves a tombstone unless the segment is quarantined. It returns fsapi.Busy
// unless the segment is condemned, has no live bytes, and none of chunks (the contents of the segment) still points to it.
func (s *Store) DropSegment(ctx context.Context, id fsapi.SegmentID, chunks []fsapi.ChunkID) error {
	return s.updateSegments(ctx, func(w kv.Tx) ([]SegmentChange, error) {
		seg, err := getSegment(w, id)
		if err != nil {
			return nil, err
		}
		if seg.Condemned.IsZero() {
			return nil, fsapi.Errorf(fsapi.Busy, "segment %s is not condemned", id)
		}
		liveKey := segmentKey(nil, tabLiveBytes, id)
		live, err := w.Counter(liveKey)
		if err != nil {
			return nil, err
		}
		if live != 0 {
			return nil, fsapi.Errorf(fsapi.Busy, "segment %s holds %d live bytes", id, live)
		}
		var key []byte
		for i := range chunks {
			key = chunkKey(key, tabChunk, seg.Volume, &chunks[i])
			c, ok, err := getChunk(w, key)
			if err != nil {
				return nil, err
			}
			if ok && c.Loc.Segment == id {
				return nil, fsapi.Errorf(fsapi.Busy, "chunk %s still lies in segment %s", c.ID, id)
			}
		}
		_, quarantined, err := w.Get(quarantineKey(id))
		if err != nil {
			return nil, err
		}
		if !quarantined {
			w.Put(segmentTombstoneKey(id), nil)
		}
		w.Delete(segmentKey(nil, tabSegment, id))
		w.Delete(segmentKey(nil, tabPending, id))
		w.Delete(segmentKey(nil, tabHeat, id))
		w.Delete(liveKey)
		return []SegmentChange{{Old: &SegmentState{Segment: seg}}}, noteDropped(w, &seg)
	})
}
