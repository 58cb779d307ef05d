package meta

import (
	"bytes"
	"errors"
	"fmt"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// walkFiles lists the files below a directory, stopping after each `step` files
// to go on from where it was.
func (f *fixture) walkFiles(top fsapi.Ino, step int) (list []WalkedFile) {
	f.t.Helper()
	stop := errors.New("stop")
	var after []byte
	for {
		n := 0
		err := f.s.FilesBelow(f.t.Context(), f.vol, top, after, func(w WalkedFile) error {
			list, after = append(list, w), w.Cursor
			if n++; n == step {
				return stop
			}
			return nil
		})
		if err == nil {
			return list
		}
		if !errors.Is(err, stop) {
			f.t.Fatal(err)
		}
	}
}

// Every file below a directory is met once, wherever the walk is interrupted, with
// what its policy asks for.
func TestFilesBelow(t *testing.T) {
	f := newFixture(t)
	a := f.make(fsapi.RootIno, "a", fsapi.TypeDirectory)
	b := f.make(a, "b", fsapi.TypeDirectory)
	c := f.make(b, "c", fsapi.TypeDirectory)
	f.make(fsapi.RootIno, "empty", fsapi.TypeDirectory)
	want := map[fsapi.Ino]int{}
	for i, dir := range []fsapi.Ino{fsapi.RootIno, a, b, c, fsapi.RootIno, b} {
		for k := range 3 {
			ino := f.make(dir, fmt.Sprint("f", i, k), fsapi.TypeRegular)
			f.write(ino, 0, 4096, byte(10*i+k))
			want[ino] = 1
			if dir == b || dir == c {
				want[ino] = 3
			}
		}
		f.make(dir, fmt.Sprint("none", i), fsapi.TypeRegular)
	}
	if _, uniform, err := f.s.UniformCopies(t.Context(), f.vol); err != nil || !uniform {
		t.Errorf("uniform: %v, %v", uniform, err)
	}
	f.do(func(tx *Tx) error {
		in, err := tx.Inode(b)
		if err != nil {
			return err
		}
		return tx.SetPolicy(in, policy.Policy{Copies: []fsapi.CopySpec{{Tier: "hot", Replicas: 3}}})
	})
	if _, uniform, err := f.s.UniformCopies(t.Context(), f.vol); err != nil || uniform {
		t.Errorf("uniform: %v, %v", uniform, err)
	}
	for _, step := range []int{1, 2, 7, 100} {
		got := map[fsapi.Ino]int{}
		for _, w := range f.walkFiles(fsapi.RootIno, step) {
			if _, twice := got[w.Ino]; twice {
				t.Errorf("step %d: inode %d twice", step, w.Ino)
			}
			f.view(func(tx *Tx) error {
				in, err := tx.Inode(w.Ino)
				if err != nil {
					return err
				}
				want, err := tx.WantedCopies(in)
				got[w.Ino] = want[0].Replicas
				return err
			})
		}
		if len(got) != len(want) {
			t.Errorf("step %d: %d files of %d", step, len(got), len(want))
		}
		for ino, n := range want {
			if got[ino] != n {
				t.Errorf("step %d: inode %d wants %d replicas, not %d", step, ino, got[ino], n)
			}
		}
	}
	if n := len(f.walkFiles(b, 2)); n != 9 {
		t.Errorf("%d files below b", n)
	}
	var one fsapi.Ino
	for ino := range want {
		one = max(one, ino)
	}
	if l := f.walkFiles(one, 5); len(l) != 1 || l[0].Ino != one {
		t.Errorf("a file itself: %+v", l)
	}
	if err := f.s.FilesBelow(t.Context(), f.vol, 999_999, nil, nil); !errors.Is(err, fsapi.Stale) {
		t.Errorf("below nothing: %v", err)
	}
}

// ChunkRefs gives the place and the references of a chunk, and neither of one that is not recorded.
func TestChunkRefs(t *testing.T) {
	f := newFixture(t)
	ino := f.make(fsapi.RootIno, "f", fsapi.TypeRegular)
	for i := range 5 {
		f.write(ino, int64(i)*4096, 4096, byte(i))
	}
	var first fsapi.ChunkID
	if err := f.s.View(t.Context(), f.vol, func(tx *Tx) error {
		list, err := tx.Extents(ino, 0, 4096, 1)
		if err == nil {
			first = list[0].Chunk
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
	refs, err := f.s.ChunkRefs(t.Context(), f.vol, []fsapi.ChunkID{first, {1}})
	if err != nil || refs[0].Refs != 1 || refs[0].Loc.Segment.IsZero() || !refs[1].Loc.Segment.IsZero() {
		t.Errorf("%+v, %v", refs, err)
	}
}

func FuzzWalkPlace(f *testing.F) {
	f.Add((&fileWalk{stack: []walkLevel{{1, 2}, {3, 0}}, name: "x"}).encodeCursor())
	f.Add([]byte{1})
	f.Fuzz(func(t *testing.T, b []byte) {
		var w fileWalk
		if w.decodeCursor(b) != nil {
			return
		}
		var again fileWalk
		if err := again.decodeCursor(w.encodeCursor()); err != nil || !bytes.Equal(again.encodeCursor(), w.encodeCursor()) {
			t.Fatalf("%x: %v", b, err)
		}
	})
}
