package recovery

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/adopt"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
)

// adoptAll adopts the chunks that files lack from some drives, and returns the damage that was reported.
func (r *storeRig) adoptAll(n *store.Store, from ...drive.Drive) (said []string) {
	r.t.Helper()
	ctx := r.t.Context()
	found, err := adopt.Find(ctx, from)
	r.must(err)
	a := adopt.New(adopt.Options{Meta: n.Meta, Store: n.Blob, Drives: n.Drives.Set, OnDamage: func(err error) { said = append(said, err.Error()) }})
	for id, parts := range found {
		if _, err := n.Meta.Segment(ctx, id); err == nil {
			continue
		}
		c, err := a.Examine(ctx, parts)
		if r.must(err); c.IsNeeded() {
			r.must(a.Adopt(ctx, c, false))
		}
	}
	return said
}

// TestAdoptsWhatReplacesTheDamaged: of a chunk that lies in a recorded segment and in
// one that no record knows the record stays as it is, unless the recorded segment is
// there by its name only.
func TestAdoptsWhatReplacesTheDamaged(t *testing.T) {
	r := newStoreRig(t)
	ctx := t.Context()
	r.open(func(n *store.Store) {
		vol := n.Volumes.All()[0].ID
		p, err := n.Meta.VolumePolicy(ctx, vol)
		r.must(err)
		data := bytes.Repeat([]byte("data"), 10_000) // one chunk
		store := func(add func(*blob.Batch) error) *fsapi.StoredData {
			b := n.Blob.NewBatch(ctx, vol, blob.ClassOf(p))
			r.must(add(b))
			st, err := b.Finish(ctx, blob.Segment)
			r.must(err)
			return st
		}
		st := store(func(b *blob.Batch) error { _, err := b.AddNew(ctx, 0, 0, data, false); return err })
		chunk, was := st.Chunks[0].ID, st.Segments[0].ID
		ext := fsapi.Extent{Len: int64(len(data)), Kind: fsapi.ExtentData, Chunk: chunk, ChunkLen: uint32(len(data)), Loc: st.Chunks[0].Loc}
		_, err = n.Meta.Update(ctx, vol, kv.UpdateOptions{}, func(tx *meta.Tx) error {
			root, err := tx.Inode(fsapi.RootIno)
			if err != nil {
				return err
			}
			in, err := tx.Create(root, "file", meta.NewInode{Type: fsapi.TypeRegular, Mode: 0o600})
			if err != nil {
				return err
			}
			if err := tx.RecordStored(st); err != nil {
				return err
			}
			in.Size = ext.Len
			if err := tx.SetExtents(in, 0, ext.Len, []fsapi.Extent{ext}); err != nil {
				return err
			}
			return tx.SetInode(in)
		})
		r.must(err)
		next := store(func(b *blob.Batch) error { return b.AddChunk(ctx, chunk, 0, 0, data) }).Segments[0].ID

		run := func() (lies fsapi.SegmentID, said []string) {
			t.Helper()
			said = r.adoptAll(n, n.Drives.Set.All()...)
			c, err := n.Meta.Chunk(ctx, vol, chunk)
			r.must(err)
			return c.Loc.Segment, said
		}
		if lies, said := run(); lies != was || len(said) != 0 {
			t.Errorf("the chunk is recorded in segment %v, not %v; %q", lies, was, said)
		}
		path := filepath.Join(r.cfg.Drives[0].Path, blob.SegmentName(was))
		r.must(os.Truncate(path, 100))
		lies, said := run()
		if lies != next {
			t.Errorf("the chunk is recorded in segment %v, which does not open, not in %v", lies, next)
		}
		if len(said) != 1 || !strings.Contains(said[0], was.String()) {
			t.Errorf("of the segment that does not open it is said %q", said)
		}
		got := make([]byte, len(data))
		if err := n.Blob.ReadExtent(ctx, vol, &ext, 0, got); err != nil || !bytes.Equal(got, data) {
			t.Errorf("the file cannot be read: %v", err)
		}
	})
}

// An adopted segment wants what its chunks wanted, however many parts were found. No live file has the chunk, as if only
// a snapshot did, so no recheck corrects that.
func TestAdoptedSegmentInheritsCopies(t *testing.T) {
	one, two := []fsapi.CopySpec{{Tier: "hot", Replicas: 1}}, []fsapi.CopySpec{{Tier: "hot", Replicas: 2}}
	for name, c := range map[string]struct{ wanted, found []fsapi.CopySpec }{"fewer were found": {two, one}, "more were found": {one, two}} {
		t.Run(name, func(t *testing.T) {
			r := newStoreRig(t)
			r.cfg.Drives[1].Tier = "hot"
			ctx := t.Context()
			r.open(func(n *store.Store) {
				vol := n.Volumes.All()[0].ID
				p, err := n.Meta.VolumePolicy(ctx, vol)
				r.must(err)
				data := bytes.Repeat([]byte("data"), 10_000)
				write := func(copies []fsapi.CopySpec, add func(*blob.Batch) error) *fsapi.StoredData {
					p.Copies = copies
					b := n.Blob.NewBatch(ctx, vol, blob.ClassOf(p))
					r.must(add(b))
					st, err := b.Finish(ctx, blob.Segment)
					r.must(err)
					return st
				}
				old := write(c.wanted, func(b *blob.Batch) error { _, err := b.AddNew(ctx, 0, 0, data, false); return err })
				_, err = n.Meta.Update(ctx, vol, kv.UpdateOptions{}, func(tx *meta.Tx) error { return tx.RecordStored(old) })
				r.must(err)
				moved := write(c.found, func(b *blob.Batch) error { return b.AddChunk(ctx, old.Chunks[0].ID, 0, 0, data) })
				for _, d := range r.cfg.Drives {
					r.must(os.RemoveAll(filepath.Join(d.Path, blob.SegmentName(old.Segments[0].ID))))
				}

				r.adoptAll(n, n.Drives.Set.All()...)
				s, err := n.Meta.Segment(ctx, moved.Segments[0].ID)
				if r.must(err); !slices.Equal(s.Want, c.wanted) {
					t.Errorf("the segment wants %v, not %v", s.Want, c.wanted)
				}
			})
		})
	}
}

// A retired drive takes no new parts, but what recovery finds there may be the last copy.
func TestAdoptsFromARetiredDrive(t *testing.T) {
	var unknown, moved fsapi.Segment
	r := newStoreRig(t)
	ctx := t.Context()
	r.open(func(n *store.Store) {
		vol := n.Volumes.All()[0].ID
		p, err := n.Meta.VolumePolicy(ctx, vol)
		r.must(err)
		write := func(text string) fsapi.Segment {
			b := n.Blob.NewBatch(ctx, vol, blob.ClassOf(p))
			_, err := b.AddNew(ctx, 7, 0, bytes.Repeat([]byte(text), 10_000), false)
			r.must(err)
			st, err := b.Finish(ctx, blob.Segment)
			r.must(err)
			return st.Segments[0]
		}
		unknown, moved = write("unknown"), write("moved")
		moved.Copies[0].Drives[0] = n.Drives.ByName("nas") // which does not have it
		_, err = n.Meta.Relocate(ctx, vol, []fsapi.Segment{moved}, nil)
		r.must(err)
	})
	r.open(func(n *store.Store) {
		disk := n.Drives.ByName("disk")
		r.must(n.DriveManager.SetState(ctx, disk, drive.Retired))
		r.must(n.Meta.RecordRewind(ctx, meta.Rewind{}))
		_, err := n.Upkeep.Reconcile(ctx, upkeep.Observer{Problem: func(text string) { t.Error(text) }})
		r.must(err)
		for _, id := range []fsapi.SegmentID{unknown.ID, moved.ID} {
			if s, err := n.Meta.Segment(ctx, id); err != nil || !s.HasPartOn(false, 0, disk) {
				t.Errorf("segment %v is recorded on %+v: %v", id, s.Copies, err)
			}
		}
	})
}

// stalledDrive lists its blobs, but times out on reads.
type stalledDrive struct{ drive.Drive }

func (stalledDrive) ReadAt(context.Context, string, int64, []byte) (int, error) {
	return 0, fsapi.TimedOut
}

// A segment that an outage kept from being adopted is adopted at the next start.
func TestAdoptionResumesAfterOutage(t *testing.T) {
	t.Run("only replica", func(t *testing.T) { testAdoptionResumes(t, false) })
	t.Run("other replica damaged", func(t *testing.T) { testAdoptionResumes(t, true) })
}

func testAdoptionResumes(t *testing.T, damagedReplica bool) {
	r := newStoreRig(t)
	ctx := t.Context()
	var id fsapi.SegmentID
	r.open(func(n *store.Store) {
		vol := n.Volumes.All()[0].ID
		p, err := n.Meta.VolumePolicy(ctx, vol)
		r.must(err)
		b := n.Blob.NewBatch(ctx, vol, blob.ClassOf(p))
		_, err = b.AddNew(ctx, 7, 0, bytes.Repeat([]byte("late"), 10_000), false)
		r.must(err)
		st, err := b.Finish(ctx, blob.Segment)
		r.must(err)
		id = st.Segments[0].ID
	})
	r.open(func(n *store.Store) {
		disk, err := n.Drives.Set.Drive(n.Drives.ByName("disk"))
		r.must(err)
		nas, err := n.Drives.Set.Drive(n.Drives.ByName("nas"))
		r.must(err)
		if damagedReplica {
			r.must(nas.Replace(ctx, blob.SegmentName(id), make([]byte, 1000)))
		}
		_, err = n.Drives.Set.Remove(disk.Info().ID)
		r.must(err)
		r.must(n.Drives.Set.Add(stalledDrive{disk}))
		r.must(n.Meta.RecordRewind(ctx, meta.Rewind{}))
		if report, err := n.Upkeep.Reconcile(ctx, upkeep.Observer{}); err != nil || !report.Unfinished {
			t.Fatalf("Reconcile: got %+v, %v, want it unfinished", report, err)
		}
		if _, err := n.Meta.Segment(ctx, id); !errors.Is(err, fsapi.NotExist) {
			t.Fatalf("record of the unreadable segment: got %v, want NotExist", err)
		}
	})
	r.open(func(n *store.Store) {
		if _, err := n.Meta.Segment(ctx, id); err != nil {
			t.Errorf("the segment was not adopted: %v", err)
		}
	})
}
