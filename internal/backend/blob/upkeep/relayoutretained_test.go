package upkeep_test

import (
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A new policy reaches the data that no name leads to, and only that from below its directory.
func TestRelayoutOfTrashAndSnapshots(t *testing.T) {
	r := treeRig(t)
	r.mkdir("inbox/sub")
	chunks := map[string][]fsapi.Chunk{}
	for i, name := range []string{"trashed", "small", "snapped", "open", "elsewhere"} {
		mode := blob.Segment
		if name == "small" {
			mode = blob.Auto
		}
		chunks[name] = r.write(name, mode, random(uint64(i), 20_000)).Chunks
		delete(r.files, name)
		if name != "elsewhere" {
			r.rename(name, "inbox/sub/"+name)
		}
	}
	r.unlink("inbox/sub/trashed", meta.UnlinkToTrash)
	r.unlink("inbox/sub/small", meta.UnlinkToTrash)
	r.unlink("inbox/sub/open", meta.UnlinkToOrphan)
	r.unlink("elsewhere", meta.UnlinkToTrash)
	if _, err := r.meta.CreateSnapshot(t.Context(), r.vol.ID, meta.Snapshot{Name: "s"}); err != nil {
		t.Fatal(err)
	}
	r.rename("inbox/sub/snapped", "snapped")
	r.remove("snapped")
	expect := func(replicas int, names ...string) {
		t.Helper()
		for _, name := range names {
			for _, c := range chunks[name] {
				c, err := r.meta.Chunk(t.Context(), r.vol.ID, c.ID)
				if err != nil {
					t.Fatal(err)
				}
				if s, err := r.meta.Segment(t.Context(), c.Loc.Segment); err != nil || s.Copies[0].Count() != replicas {
					t.Fatalf("%s has the copies %+v, want %d replicas: %v", name, s.Copies, replicas, err)
				}
			}
		}
	}
	r.relayout(r.setPolicy("inbox", "hot:2"))
	if _, err := r.up.Pack(t.Context()); err != nil {
		t.Fatal(err)
	}
	expect(2, "trashed", "small", "snapped")
	expect(1, "elsewhere")
	r.relayout(r.setPolicy("", "hot:2"))
	expect(2, "elsewhere", "open")
	if s, err := r.meta.Segment(t.Context(), chunks["open"][0].Loc.Segment); err != nil || s.Condemned.IsZero() {
		t.Errorf("the emptied segment, with its one copy, still counts: %+v, %v", s, err)
	}
}

// Evicted data of a snapshot returns to the disk when its policy no longer allows eviction.
func TestRelayoutPinsEvictedSnapshotData(t *testing.T) {
	r := treeRig(t)
	chunk := r.write("old", blob.Segment, random(1, 20_000)).Chunks[0].ID
	delete(r.files, "old")
	r.rename("old", "archive/old")
	r.relayout(fsapi.RootIno)
	if _, err := r.meta.CreateSnapshot(t.Context(), r.vol.ID, meta.Snapshot{Name: "s"}); err != nil {
		t.Fatal(err)
	}
	r.rename("archive/old", "old")
	r.remove("old")
	segment := func() fsapi.Segment {
		c, err := r.meta.Chunk(t.Context(), r.vol.ID, chunk)
		r.must(err)
		s, err := r.meta.Segment(t.Context(), c.Loc.Segment)
		r.must(err)
		return s
	}
	r.must(r.up.Evict(t.Context(), segment().ID, "hot"))
	r.relayout(r.setPolicy("archive", "hot:1,cold:1"))
	if s := segment(); len(s.Copies) != 2 {
		t.Errorf("the snapshot's data wants %+v, and has %+v", s.Want, s.Copies)
	}
}
