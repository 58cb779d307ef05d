package blob_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// other is the store of another machine, which has the keys and reaches the drives, and has no metadata.
func (r *rig) other(t *testing.T) *blob.Store {
	s, err := blob.New(blob.Options{Index: newIndex(), Keys: r.keys, Drives: r.set, ReportToLeader: r.VerifyReportedPart})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close() })
	return s
}

// offload has another machine store data as rig.store does, from pieces of an odd size.
func (r *rig) offload(t *testing.T, c blob.Class, data []byte) (*blob.Offload, *fsapi.StoredData, error) {
	plan, end, err := r.NewOffload(t.Context(), vol, c, int64(len(data)), "")
	if err != nil {
		t.Fatal(err)
	}
	defer end()
	var pieces []blob.Piece
	off := int64(1000)
	for p := range slices.Chunk(data, 700_001) {
		pieces = append(pieces, blob.Piece{Ino: 5, Off: off, Data: p})
		off += int64(len(p))
	}
	st, err := r.other(t).StoreOffload(t.Context(), vol, plan, pieces, func(ctx context.Context, ids []fsapi.ChunkID) ([]fsapi.Chunk, error) {
		return blob.FindDuplicates(ctx, r.x, vol, c.Copies, ids)
	})
	return &plan, st, err
}

// readAt reads a file on another machine, from where the store says that it is.
func (r *rig) readAt(t *testing.T, s *blob.Store, exts []fsapi.FileExtent, want []byte) {
	t.Helper()
	for i := range exts {
		seg, err := r.Locate(t.Context(), vol, &exts[i].Extent)
		if err != nil {
			t.Fatal(err)
		}
		s.CacheLocation(&seg)
	}
	if got, err := (&rig{Store: s}).read(t.Context(), exts, len(want)); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("what was read differs: %v", err)
	}
}

// TestOffload: another machine writes all replicas or shards, and reads them. It cuts the same chunks as the store itself,
// so neither stores again what the other has.
func TestOffload(t *testing.T) {
	for _, spec := range []policy.Copy{{Tier: "hot", Replicas: 3}, {Tier: "hot", K: 2, M: 1}} {
		r := newRig(t, fsapi.CipherAES256GCM, 3, func(o *blob.Options) { o.SegmentBytes = 4 << 20 })
		c := blob.Class{Copies: []policy.Copy{spec}, Compression: "none", Chunking: cdc}
		data := bytesOf(1, 11<<20, "random")
		plan, st, err := r.offload(t, c, data)
		if err == nil {
			err = r.ValidateOffload(plan, st)
		}
		if err != nil {
			t.Fatal(err)
		}
		if len(st.Segments) < 3 || slices.ContainsFunc(st.Segments, func(g fsapi.Segment) bool { return !g.Copies[0].Complete(spec) }) {
			t.Errorf("%v: %+v", spec, st.Segments)
		}
		r.x.Record(vol, st)
		r.readAt(t, r.other(t), st.Extents, data)
		if own := r.store(t, c, blob.Segment, data); len(own.Chunks) > 0 {
			t.Errorf("%v: the store wrote %d chunks again", spec, len(own.Chunks))
		}
		if _, again, err := r.offload(t, c, data); err != nil || len(again.Segments) > 0 || len(again.Extents) != len(st.Extents) {
			t.Errorf("%v: the same once more: %v, %+v", spec, err, again)
		}
	}
}

// TestOffloadRefused: nothing is recorded that is less safe than asked, has an id that was not granted, or comes so late that
// the orphan sweep might take it.
func TestOffloadRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, fsapi.CipherAES256GCM, 3, nil)
		data := bytesOf(1, 1<<20, "random")
		plan, st, err := r.offload(t, class(3, "none", cdc), data)
		if err != nil {
			t.Fatal(err)
		}
		few := fsapi.StoredData{Segments: slices.Clone(st.Segments)}
		few.Segments[0].Copies = []fsapi.Placement{{Tier: "hot", Drives: st.Segments[0].Copies[0].Drives[:1]}}
		if err := r.ValidateOffload(plan, &few); !errors.Is(err, fsapi.NoDevice) {
			t.Errorf("one replica of three: %v", err)
		}
		if err := r.ValidateOffload(&blob.Offload{Copy: plan.Copy, Drives: plan.Drives}, st); !errors.Is(err, fsapi.Invalid) {
			t.Errorf("another id: %v", err)
		}
		time.Sleep(10 * time.Minute)
		if err := r.ValidateOffload(plan, st); !errors.Is(err, fsapi.TimedOut) {
			t.Errorf("late: %v", err)
		}
		r.store(t, class(1, "none", cdc), blob.Segment, data)
		if _, _, err := r.offload(t, class(3, "none", cdc), data); !errors.Is(err, fsapi.NotSupported) {
			t.Errorf("a duplicate with fewer copies: %v", err)
		}
	})
}

// TestRecheck: a replica that another machine finds bad is repaired by the store. One that is whole is not reported.
func TestRecheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, fsapi.CipherAES256GCM, 2, nil)
		data := bytesOf(1, 4<<20, "random")
		st := r.store(t, class(2, "none", cdc), blob.Segment, data)
		name := blob.SegmentName(st.Segments[0].ID)
		r.VerifyReportedPart(blob.PartRef{Segment: st.Segments[0].ID, Drive: 1})
		if synctest.Wait(); len(r.bad) > 0 {
			t.Fatalf("reported: %+v", <-r.bad)
		}
		r.drives[0].Damage(name, func(b []byte) []byte { clear(b[1000 : len(b)-10_000]); return b })
		r.readAt(t, r.other(t), st.Extents, data)
		if synctest.Wait(); !bytes.Equal(r.drives[0].Bytes(name), r.drives[1].Bytes(name)) {
			t.Error("the replica was not repaired")
		}
	})
}

// TestOwnDriveFirst: a node's drive gets what its clients write and answers their reads, until it is much fuller than the others.
func TestOwnDriveFirst(t *testing.T) {
	var drives []*blobtest.Drive
	r := newRig(t, fsapi.CipherNone, 0, func(o *blob.Options) { o.Node = "//a" })
	for i, node := range []string{"a", "b", "c", "d"} {
		drives = append(drives, blobtest.NewDrive(fsapi.DriveID(i+1)).OnNode("//"+node))
		r.set.Add(drives[i])
	}
	for _, d := range drives[1:] {
		d.Fail = func(op, _ string) error {
			if op == "ReadAt" {
				t.Error("another node's drive was read")
			}
			return nil
		}
	}
	for seed := range uint64(20) {
		data := bytesOf(seed, 100<<10, "random")
		if _, err := r.read(t.Context(), r.store(t, class(2, "none", cdc), blob.Segment, data).Extents, len(data)); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(drives[0].Names()); n != 20 {
		t.Errorf("the node's own drive has %d of 20 segments", n)
	}
	drives[0].SetAvail(1 << 20)
	own, set := 0, blob.NewDriveSet(drives[0], drives[1], drives[2], drives[3])
	for range 20 {
		if ds, err := set.Place(t.Context(), blob.PlacementRequest{Tier: "hot", Desired: 1, Min: 1, BytesPerDrive: 1000, PreferNode: "//a"}); err != nil || ds[0].Info().ID == 1 {
			own++
		}
	}
	if own > 10 {
		t.Errorf("a nearly full drive was picked %d times of 20", own)
	}
}
