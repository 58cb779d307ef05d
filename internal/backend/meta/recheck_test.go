package meta

import (
	"cmp"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// What comes from another site is checked where it may lack copies, and only there.
func TestReceivedContentIsRechecked(t *testing.T) {
	two := policy.Policy{Copies: []fsapi.CopySpec{{Tier: "hot", Replicas: 2}}}
	for _, c := range []struct {
		name string
		at   string // the directory with two copies; "": none
		want bool
	}{{"no policy", "", false}, {"root", "/", true}, {"directory", "dir", true}} {
		t.Run(c.name, func(t *testing.T) {
			a, b := newFixture(t), newFixture(t)
			ctx := t.Context()
			dir := a.make(fsapi.RootIno, "dir", fsapi.TypeDirectory)
			if err := b.s.SkipInodeNumbers(ctx, b.vol, 1000); err != nil {
				t.Fatal(err)
			}
			send := func(moment string, stored *fsapi.StoredData) {
				list, _, err := a.s.ReplicationEntries(ctx, a.vol, SnapshotRange{To: a.snapshot(moment)}, nil, 1<<20)
				if err != nil {
					t.Fatal(err)
				}
				b.do(func(tx *Tx) error { return cmp.Or(tx.RecordStored(stored), tx.Receive(list, false)) })
			}
			send("first", &fsapi.StoredData{})
			if ino, ok := map[string]fsapi.Ino{"/": fsapi.RootIno, "dir": dir}[c.at]; ok {
				b.change(ino, func(tx *Tx, in *Inode) error { return tx.SetPolicy(in, two) })
			}
			file := a.make(dir, "file", fsapi.TypeRegular)
			a.write(file, 0, 4096, 1)
			send("second", &fsapi.StoredData{
				Segments: []fsapi.Segment{testSegment(b.vol, 1)},
				Chunks:   []fsapi.Chunk{{ID: fsapi.ChunkID{1, 1}, Len: 1 << 20, Loc: fsapi.Location{Segment: segID(1), Offset: 64, Length: 1000}}},
			})
			list, err := b.s.Rechecks(ctx, Recheck{}, 10)
			if got := len(list) > 0 && list[0].Ino == file; err != nil || got != c.want {
				t.Errorf("records %+v, %v; want one of the file: %v", list, err, c.want)
			}
		})
	}
}
