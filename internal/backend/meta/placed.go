package meta

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Placed is a segment's record, and since when its copies are not those it should
// have: as long as the segment is old where they never were; zero where they are.
type Placed struct {
	fsapi.Segment
	Since time.Time
}

// PlacedChange is a committed change of a segment's record, and the batch that has
// it. Was is nil for a new segment, Is for one that is gone.
type PlacedChange struct {
	Seq     kv.Seq
	Was, Is *Placed
}

// WatchPlaced has fn told of every change of a segment's record that is committed
// from now on, by the goroutine that made it, before that goes on: in any order,
// and several at a time. fn must not block, nor keep what it is given. There is one
// fn; a store that only reads never calls it.
func (s *Store) WatchPlaced(fn func(PlacedChange)) { s.placed.Store(&fn) }

func (s *Store) tellPlaced(seq kv.Seq, changes []PlacedChange) {
	fn := s.placed.Load()
	if seq == 0 || fn == nil {
		return
	}
	for _, c := range changes {
		c.Seq = seq
		(*fn)(c)
	}
}

// updatePlaced is update for what changes records of segments: fn says which.
func (s *Store) updatePlaced(ctx context.Context, fn func(w kv.Tx) ([]PlacedChange, error)) error {
	var changes []PlacedChange
	seq, err := s.e.Update(ctx, kv.UpdateOptions{}, func(w kv.Tx) (err error) {
		changes, err = fn(w)
		return err
	})
	s.tellPlaced(seq, changes)
	return err
}

// newPlaced are the changes that recording segments is.
func newPlaced(segs []fsapi.Segment) []PlacedChange {
	list := make([]PlacedChange, len(segs))
	for i := range segs {
		p := &Placed{Segment: segs[i]}
		if !p.Settled() {
			p.Since = p.Created
		}
		list[i].Is = p
	}
	return list
}

// placedNow is a segment as it is recorded, sharing nothing with it.
func placedNow(r kv.Reader, seg *fsapi.Segment) (*Placed, error) {
	p := &Placed{Segment: *seg}
	p.Want, p.Copies = slices.Clone(seg.Want), fsapi.CloneCopies(seg.Copies)
	if p.Settled() || !p.Condemned.IsZero() {
		return p, nil
	}
	key := segmentKey(nil, tabPending, seg.ID)
	v, ok, err := r.Get(key)
	if err != nil || !ok {
		return p, err
	}
	owed, err := decodePending(key, v)
	p.Since = owed.Since
	return p, err
}

// EachPlaced calls fn for every segment as all of them were at one time, in order of
// id, until fn fails, and before that begin with the newest batch that they show. p is
// valid during the call. It may take long, and hinders nobody meanwhile.
func (s *Store) EachPlaced(ctx context.Context, begin func(kv.Seq), fn func(p *Placed) error) error {
	snap, err := s.e.Snapshot()
	if err != nil {
		return err
	}
	defer func() { _ = snap.Close() }() // it was only read
	begin(snap.Seq())
	return snap.Scan([]byte{tabSegment}, []byte{tabSegment + 1}, func(k, v []byte) (bool, error) {
		seg, err := decodeSegment(k, v)
		if err != nil {
			return false, err
		}
		p := &Placed{Segment: seg}
		if !seg.Condemned.IsZero() || seg.Settled() {
			return true, cmp.Or(fn(p), ctx.Err())
		}
		if p, err = placedNow(snap, &seg); err != nil {
			return false, err
		}
		return true, cmp.Or(fn(p), ctx.Err())
	})
}

// PlacedSegment returns one segment as EachPlaced does, and its live bytes: fsapi.NotExist.
func (s *Store) PlacedSegment(ctx context.Context, id fsapi.SegmentID) (p *Placed, live int64, err error) {
	err = s.e.View(ctx, func(r kv.Reader) error {
		seg, err := getSegment(r, id)
		if err == nil {
			p, err = placedNow(r, &seg)
		}
		if err == nil {
			live, err = r.Counter(segmentKey(nil, tabLive, id))
		}
		return err
	})
	return p, live, err
}
