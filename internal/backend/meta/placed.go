package meta

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Placed is a segment's record and the time since which its copies differ from the wanted ones. Since is zero if they
// match, and the creation time if they never did.
type Placed struct {
	fsapi.Segment
	Since time.Time
}

// PlacedChange is a change of a segment record, committed in batch Seq. Was is nil for a new segment, Is for a deleted one.
type PlacedChange struct {
	Seq     kv.Seq
	Was, Is *Placed
}

// WatchPlaced registers the only observer of segment records. The committing goroutine calls fn synchronously after every change,
// so calls may be concurrent and out of order. fn must not block or retain its argument. A read-only store never calls it.
func (s *Store) WatchPlaced(fn func(PlacedChange)) { s.onPlaced.Store(&fn) }

func (s *Store) notifyPlaced(seq kv.Seq, changes []PlacedChange) {
	fn := s.onPlaced.Load()
	if seq == 0 || fn == nil {
		return
	}
	for _, c := range changes {
		c.Seq = seq
		(*fn)(c)
	}
}

// updatePlaced runs a transaction and notifies the observer of the changes that fn returns.
func (s *Store) updatePlaced(ctx context.Context, fn func(w kv.Tx) ([]PlacedChange, error)) error {
	var changes []PlacedChange
	seq, err := s.engine.Update(ctx, kv.UpdateOptions{}, func(w kv.Tx) (err error) {
		changes, err = fn(w)
		return err
	})
	s.notifyPlaced(seq, changes)
	return err
}

// newPlaced returns the changes for newly recorded segments.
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

// readPlaced returns a deep copy of seg with the age of its pending entry.
func readPlaced(r kv.Reader, seg *fsapi.Segment) (*Placed, error) {
	p := &Placed{Segment: *seg}
	p.Want, p.Copies = slices.Clone(seg.Want), fsapi.CloneCopies(seg.Copies)
	if p.Settled() || !p.Condemned.IsZero() {
		return p, nil
	}
	pending, _, err := getRecord(r, segmentKey(nil, tabPending, seg.ID), decodePending)
	p.Since = pending.Since
	return p, err
}

// EachPlaced calls begin with the last batch of a consistent view, then fn for every segment of that view in id order,
// and returns fn's first error. p is valid only during the call. It does not block writers.
func (s *Store) EachPlaced(ctx context.Context, begin func(kv.Seq), fn func(p *Placed) error) error {
	snap, err := s.engine.Snapshot()
	if err != nil {
		return err
	}
	defer func() { _ = snap.Close() }() // it was only read
	begin(snap.Seq())
	return scanPrefix(snap, []byte{tabSegment}, func(k, v []byte) (bool, error) {
		seg, err := decodeSegment(k, v)
		if err != nil {
			return false, err
		}
		p := &Placed{Segment: seg}
		if !seg.Condemned.IsZero() || seg.Settled() {
			return true, cmp.Or(fn(p), ctx.Err())
		}
		if p, err = readPlaced(snap, &seg); err != nil {
			return false, err
		}
		return true, cmp.Or(fn(p), ctx.Err())
	})
}

// PlacedSegment returns one segment and its live bytes, or fsapi.NotExist.
func (s *Store) PlacedSegment(ctx context.Context, id fsapi.SegmentID) (p *Placed, live int64, err error) {
	err = s.engine.View(ctx, func(r kv.Reader) error {
		seg, err := getSegment(r, id)
		if err == nil {
			p, err = readPlaced(r, &seg)
		}
		if err == nil {
			live, err = r.Counter(segmentKey(nil, tabLive, id))
		}
		return err
	})
	return p, live, err
}
