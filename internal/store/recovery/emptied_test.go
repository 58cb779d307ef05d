package recovery

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/drives"
)

// The restored metadata is older than a merged upload, and the disk with its sources is missing. Those that the upload has
// emptied are not reported as lost, and go away. One that has live data stays.
func TestSourcesOfAMergedUploadGoAway(t *testing.T) {
	r := newStoreRig(t)
	ctx := t.Context()
	r.open(func(n *store.Store) {
		vol := n.Volumes.All()[0].ID
		p, err := n.Meta.VolumePolicy(ctx, vol)
		r.must(err)
		class := blob.ClassOf(p)
		write := func(name string) (fsapi.Chunk, []byte) {
			data := bytes.Repeat([]byte(name), 5_000) // one chunk
			b := n.Blob.NewBatch(ctx, vol, class)
			_, err := b.AddNew(ctx, 0, 0, data, false)
			r.must(err)
			st, err := b.Finish(ctx, blob.Segment)
			r.must(err)
			_, err = n.Meta.Relocate(ctx, vol, st.Segments, nil)
			r.must(err)
			c := st.Chunks[0]
			whole := fsapi.Extent{Len: int64(c.Len), Kind: fsapi.ExtentData, Chunk: c.ID, ChunkLen: c.Len, Loc: c.Loc}
			r.must(n.Meta.AddLostFile(ctx, vol, meta.LostFile{Name: name, Extents: []fsapi.Extent{whole}}))
			return c, data
		}
		merged, data := write("merged")
		live, _ := write("only here")
		class.Copies = []fsapi.CopySpec{{Tier: "cold", Replicas: 1}}
		b := n.Blob.NewRepack(ctx, vol, class)
		r.must(b.AddChunk(ctx, merged.ID, 0, 0, data))
		_, err = b.Finish(ctx, blob.Segment)
		r.must(err)

		disk := n.Drives.ByName("disk")
		var said []string
		k := &kitRebuild{KitRecovery: &KitRecovery{}, missing: []meta.DriveRecord{{ID: disk}}}
		k.req.Notify = func(text string) { said = append(said, text) }
		k.lost, err = drives.UnreadableWithout(ctx, n.Meta, func(id fsapi.DriveID) bool { return id == disk })
		r.must(err)
		nas, err := n.Drives.Set.Drive(n.Drives.ByName("nas"))
		r.must(err)
		missing, err := n.Drives.Set.Remove(disk)
		r.must(err)
		defer missing.Close()
		r.adoptAll(n, nas)
		if s, err := n.Meta.Segment(ctx, merged.Loc.Segment); err != nil || s.Condemned.IsZero() {
			t.Errorf("the emptied segment is still in use: %+v, %v", s, err)
		}

		r.must(k.reviewMissing(ctx, n.Meta))
		if _, err := n.Meta.Segment(ctx, merged.Loc.Segment); !errors.Is(err, fsapi.NotExist) {
			t.Errorf("the emptied segment is still on record: %v", err)
		}
		if _, err := os.Stat(filepath.Join(r.cfg.Drives[0].Path, blob.SegmentName(merged.Loc.Segment))); err != nil {
			t.Errorf("its blob was deleted without the proof of its directory: %v", err)
		}
		if s, err := n.Meta.Segment(ctx, live.Loc.Segment); err != nil || !s.Condemned.IsZero() {
			t.Errorf("the live segment: %+v, %v", s, err)
		}
		if len(said) != 1 || !strings.Contains(said[0], "were found in the newer data of the other drives") {
			t.Errorf("the user is told %q", said)
		}
	})
}
