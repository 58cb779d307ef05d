package meta

import (
	"context"
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestSegmentScans(t *testing.T) {
	const total = segmentPage + 2
	f := newFixture(t)
	var segs []fsapi.Segment
	var heats []fsapi.Heat
	for i := range total {
		id := fsapi.SegmentID{1, byte(i >> 8), byte(i)}
		segs = append(segs, fsapi.Segment{ID: id, Volume: f.vol, Want: []fsapi.CopySpec{{Tier: "hot", Replicas: 1}}})
		heats = append(heats, fsapi.Heat{Segment: id})
	}
	_, err := f.s.Relocate(t.Context(), f.vol, segs, nil)
	if err := errors.Join(err, f.s.PutHeats(t.Context(), heats)); err != nil {
		t.Fatal(err)
	}
	live := func(i int) int64 { return int64(i % 4 * i) } // some have no counter
	_, err = f.s.engine.Update(t.Context(), kv.UpdateOptions{}, func(w kv.Tx) error {
		for i := range segs {
			w.Add(segmentKey(nil, tabLiveBytes, segs[i].ID), live(i))
		}
		w.Add(segmentKey(nil, tabLiveBytes, fsapi.SegmentID{1, 0, 3, 1}), 7) // of no segment
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for name, scan := range map[string]func(context.Context, func(fsapi.SegmentID) bool) error{
		"Segments": func(ctx context.Context, fn func(fsapi.SegmentID) bool) error {
			return f.s.Segments(ctx, fsapi.SegmentID{}, func(s SegmentUse) bool {
				if want := live(int(s.ID[2])); s.LiveBytes != want {
					t.Errorf("segment %v has %d live bytes, want %d", s.ID, s.LiveBytes, want)
				}
				return fn(s.ID)
			})
		},
		"Pending": func(ctx context.Context, fn func(fsapi.SegmentID) bool) error {
			return f.s.Pending(ctx, fsapi.SegmentID{}, func(p Pending) bool { return fn(p.Segment) })
		},
		"Heats": func(ctx context.Context, fn func(fsapi.SegmentID) bool) error {
			return f.s.Heats(ctx, func(h fsapi.Heat) bool { return fn(h.Segment) })
		},
	} {
		for _, c := range []struct {
			cancelAt, stopAt, calls int
			err                     error
		}{
			{calls: total},
			{stopAt: 3, calls: 3},
			{cancelAt: 3, calls: 3, err: fsapi.Interrupted},
			{cancelAt: 3, stopAt: 3, calls: 3, err: fsapi.Interrupted},
			{cancelAt: total, calls: total, err: fsapi.Interrupted},
		} {
			ctx, cancel := context.WithCancel(t.Context())
			calls := 0
			err := scan(ctx, func(id fsapi.SegmentID) bool {
				if id != segs[calls].ID {
					t.Errorf("%s: record %d is %v", name, calls, id)
				}
				if calls++; calls == c.cancelAt {
					cancel()
				}
				return calls != c.stopAt
			})
			cancel()
			if calls != c.calls || !errors.Is(err, c.err) {
				t.Errorf("%s %+v: %d calls, %v", name, c, calls, err)
			}
		}
	}
}

// flakyEngine fails one read of its snapshots: the one that counts left down to zero.
type flakyEngine struct {
	kv.Engine
	left int
}

type flakySnapshot struct {
	kv.Snapshot
	left *int
}

func (e *flakyEngine) Snapshot() (kv.Snapshot, error) {
	s, err := e.Engine.Snapshot()
	return flakySnapshot{s, &e.left}, err
}

func (s flakySnapshot) Scan(from, to []byte, fn func(k, v []byte) (bool, error)) error {
	if *s.left--; *s.left == 0 {
		return fsapi.IO
	}
	return s.Snapshot.Scan(from, to, fn)
}

func (s flakySnapshot) Get(key []byte) ([]byte, bool, error) {
	if key[0] != tabDentry { // loadInode falls back to the inode table
		if *s.left--; *s.left == 0 {
			return nil, false, fsapi.IO
		}
	}
	return s.Snapshot.Get(key)
}

// After a failed read, Check neither succeeds nor blames the records.
func TestCheckReportsReadErrors(t *testing.T) {
	f := newFixture(t)
	ino := f.make(fsapi.RootIno, "f", fsapi.TypeRegular)
	f.do(func(tx *Tx) error {
		in, err := tx.Inode(ino)
		if err != nil {
			return err
		}
		seg := fsapi.Segment{ID: fsapi.SegmentID{1}, Volume: f.vol, Payload: 9}
		c := fsapi.Chunk{ID: fsapi.ChunkID{1}, Len: 9, Loc: fsapi.Location{Segment: seg.ID, Length: 9}}
		in.Size = 9
		return errors.Join(tx.RecordStored(&fsapi.StoredData{Segments: []fsapi.Segment{seg}, Chunks: []fsapi.Chunk{c}}),
			tx.SetExtents(in, 0, 9, []fsapi.Extent{{Kind: fsapi.ExtentData, Len: 9, Chunk: c.ID}}))
	})
	e := &flakyEngine{Engine: f.e}
	f.s.engine = e
	for n := 1; e.left <= 0; n++ {
		e.left = n
		err := f.s.Check(t.Context(), f.vol, nil, func(p Problem) { t.Errorf("read %d fails: %s", n, p.Text) })
		if errors.Is(err, fsapi.IO) != (e.left <= 0) {
			t.Errorf("read %d fails: Check returned %v", n, err)
		}
	}
}
