package meta

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Pending queues a segment whose copies differ from the wanted ones, so that upkeep adds or removes some. Every such
// segment has exactly one entry, written in the transaction that caused the difference.
type Pending struct {
	Segment     fsapi.SegmentID
	Size        int64     // bytes of the segment
	Since       time.Time // when the difference arose
	Attempts    int       // failures since the last progress
	NextAttempt time.Time // when to try again
	Err         string    // error of the last attempt, if any
}

const (
	pendingVersion = 1
	// maxPendingErr limits the stored error text, in bytes.
	maxPendingErr = 512
)

func appendPending(b []byte, p *Pending) []byte {
	b = putUint(append(b, pendingVersion), uint64(p.Size))
	b = putTime(b, 0, p.Since)
	b = putUint(b, uint64(p.Attempts))
	b = putTime(b, p.Since.Unix(), p.NextAttempt)
	return putStr(b, p.Err)
}

func decodePending(key, v []byte) (Pending, error) {
	var p Pending
	if len(key) != segmentKeyLen {
		return p, corrupt(key, "bad key")
	}
	copy(p.Segment[:], key[1:])
	d := newDecoder(v, pendingVersion)
	p.Size = d.size()
	p.Since = d.time(0)
	p.Attempts = int(d.u32())
	p.NextAttempt = d.time(p.Since.Unix())
	p.Err = d.str()
	return p, d.finish(key, "pending entry")
}

func putPending(w kv.Tx, p *Pending) {
	w.Put(segmentKey(nil, tabPending, p.Segment), appendPending(nil, p))
}

// updatePending deletes a segment's pending entry if no work remains. Otherwise it makes the entry due now and keeps its age.
func (s *Store) updatePending(w kv.Tx, seg *fsapi.Segment) error {
	key := segmentKey(nil, tabPending, seg.ID)
	if seg.MatchesPolicy() || !seg.Condemned.IsZero() {
		w.Delete(key)
		return nil
	}
	now := s.now()
	p := Pending{Segment: seg.ID, Size: seg.Size, Since: now, NextAttempt: now}
	old, ok, err := getRecord(w, key, decodePending)
	if ok {
		p.Since = old.Since
	}
	putPending(w, &p)
	return err
}

// RecordPendingFailure records a failed attempt and the time of the next one. It does nothing if the segment has no pending entry.
func (s *Store) RecordPendingFailure(ctx context.Context, id fsapi.SegmentID, next time.Time, why error) error {
	return s.update(ctx, kv.UpdateOptions{}, func(w kv.Tx) error {
		p, ok, err := getRecord(w, segmentKey(nil, tabPending, id), decodePending)
		if !ok {
			return err
		}
		p.Attempts++
		p.NextAttempt, p.Err = next, why.Error()
		p.Err = p.Err[:min(len(p.Err), maxPendingErr)]
		putPending(w, &p)
		return nil
	})
}

// PendingOf returns a segment's pending entry. If there is none, only Segment is set.
func (s *Store) PendingOf(ctx context.Context, id fsapi.SegmentID) (Pending, error) {
	return view(ctx, s, func(r kv.Reader) (Pending, error) {
		p, _, err := getRecord(r, segmentKey(nil, tabPending, id), decodePending)
		p.Segment = id
		return p, err
	})
}

// Pending calls fn for the pending entries after afterID, oldest segment first, until fn returns false. Each page is
// read from a separate view.
// It fails if ctx ends, so fn need not check that.
func (s *Store) Pending(ctx context.Context, afterID fsapi.SegmentID, fn func(Pending) bool) error {
	return scanBySegment(ctx, s.engine, tabPending, afterID, decodePending, nil, fn)
}
