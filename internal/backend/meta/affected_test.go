package meta

import (
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A file depends on the segment where its chunks are now, under each of its names, and in the
// snapshots that have its old content.
func TestFilesIn(t *testing.T) {
	f := newFixture(t)
	want := func(when string, segment fsapi.SegmentID, paths ...string) {
		t.Helper()
		var got []string
		err := f.s.FilesInSegments(t.Context(), map[fsapi.SegmentID]bool{segment: true}, func(a AffectedFile) bool {
			if a.Bytes != 4096 || !slices.Equal(a.Segments, []fsapi.SegmentID{segment}) {
				t.Errorf("%s: %#v", when, a)
			}
			got = append(got, a.Path)
			return true
		})
		if err != nil || !slices.Equal(got, paths) {
			t.Errorf("%s: %q, %v; want %q", when, got, err, paths)
		}
	}
	a := f.make(fsapi.RootIno, "a", fsapi.TypeRegular)
	f.write(a, 0, 4096, 1)
	_, err := f.s.Update(t.Context(), f.vol, kv.UpdateOptions{}, func(tx *Tx) error {
		root, err := tx.Inode(fsapi.RootIno)
		if err != nil {
			return err
		}
		in, err := tx.Inode(a)
		if err != nil {
			return err
		}
		return tx.Link(root, "link", in)
	})
	if err != nil {
		t.Fatal(err)
	}
	want("written", segID(1), "/a", "/link")

	moves := []fsapi.ChunkMove{{Chunk: fsapi.ChunkID{1, 1}, From: fsapi.Location{Segment: segID(1), Offset: 64, Length: 1000}, To: fsapi.Location{Segment: segID(2), Offset: 64, Length: 1000}}}
	if n, err := f.s.Relocate(t.Context(), f.vol, []fsapi.Segment{testSegment(f.vol, 2)}, moves); n != 1 || err != nil {
		t.Fatal(n, err)
	}
	want("the old segment after compaction", segID(1))
	want("the new segment after compaction", segID(2), "/a", "/link")

	f.snapshot("before")
	f.write(a, 0, 4096, 3)
	f.snapshot("after")
	want("overwritten", segID(2), "/.strake/snapshots/before/a", "/.strake/snapshots/before/link")
}
