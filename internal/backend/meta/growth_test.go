package meta

import (
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/kvtest"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// newCounted is a fixture whose reads are counted.
func newCounted(t *testing.T) (*fixture, *kvtest.Counted) {
	e, err := mem.Open(mem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { e.Close() })
	c := &kvtest.Counted{Engine: e}
	return newFixtureOn(t, c), c
}

// TestNameAtDoesNotSearch: a listing is read on from anywhere in a directory without
// reading what comes before.
func TestNameAtDoesNotSearch(t *testing.T) {
	f, c := newCounted(t)
	d := f.make(fsapi.RootIno, "d", fsapi.TypeDirectory)
	f.do(func(tx *Tx) error {
		dir, err := tx.Inode(d)
		for i := 0; i < 500 && err == nil; i++ {
			_, err = tx.Create(dir, fmt.Sprintf("new%03d", i), NewInode{Type: fsapi.TypeRegular})
		}
		for i := 0; i < 500 && err == nil; i++ { // as earlier versions made them
			var in *Inode
			if in, err = tx.Create(dir, fmt.Sprintf("old%03d", i), NewInode{Type: fsapi.TypeRegular}); err == nil {
				var cookie uint64
				cookie, err = tx.allocNumber()
				tx.embedInode(in, d, in.Name, cookie)
			}
		}
		return err
	})
	f.view(func(tx *Tx) error {
		list, err := tx.ReadDir(d, "", 1000)
		if err != nil || len(list) != 1000 {
			t.Fatalf("%d names, %v", len(list), err)
		}
		for i := 0; i < len(list); i += 99 {
			if n := c.Reads(func() {
				if name, err := tx.NameAtCookie(d, list[i].Cookie); err != nil || name != list[i].Name {
					t.Errorf("name at the cookie of %q: %q, %v", list[i].Name, name, err)
				}
			}); n > 2*(maxCookieLead+1) {
				t.Errorf("to find %q, %d keys were read", list[i].Name, n)
			}
		}
		return nil
	})
}

// TestCheckReadsOnce: where there are too many chunks to count the references of each, the
// extents are read as often as with few, and what is wrong is found all the same.
func TestCheckReadsOnce(t *testing.T) {
	f, c := newCounted(t)
	ino := f.make(fsapi.RootIno, "f", fsapi.TypeRegular)
	const chunks = 250
	for i := range chunks {
		f.write(ino, int64(i)*100, 100, byte(i))
		f.write(ino, int64(chunks+i)*100, 100, byte(i))
	}
	check := func(most int) (found []string, reads int64) {
		k := f.s.Checker()
		k.maxChunks = most
		reads = c.Reads(func() {
			if err := k.Check(t.Context(), f.vol, nil, func(p Problem) { found = append(found, p.Kind) }); err != nil {
				t.Fatal(err)
			}
		})
		slices.Sort(found)
		return found, reads
	}
	few, once := check(chunks)
	many, sliced := check(chunks / 50)
	if len(few)+len(many) > 0 {
		t.Fatalf("a sound volume has problems: %q, %q", few, many)
	}
	if sliced > once*3/2 {
		t.Errorf("%d keys are read where the chunks fit into memory, and %d where they do not", once, sliced)
	}
	f.raw(func(w kv.Tx) {
		for _, i := range []byte{0, 1, 100, 249} {
			w.Add(chunkKey(nil, tabRefs, f.vol, &fsapi.ChunkID{i, 1}), int64(i)-2) // also to 0 references
		}
		w.Delete(chunkKey(nil, tabChunk, f.vol, &fsapi.ChunkID{7, 1}))
	})
	few, _ = check(chunks)
	many, _ = check(chunks / 50)
	if diff := cmp.Diff(few, many); diff != "" || !slices.Contains(few, ProblemRefs) {
		t.Errorf("other problems are found where the chunks do not fit into memory (-fit +do not):\n%s", diff)
	}
}

// TestCheckOfManyVolumes: to check a volume costs what it has, not what others have.
func TestCheckOfManyVolumes(t *testing.T) {
	f, c := newCounted(t)
	ino := f.make(fsapi.RootIno, "f", fsapi.TypeRegular)
	for i := range 200 {
		f.write(ino, int64(i)*100, 100, byte(i)) // with a segment each
	}
	other, err := f.s.CreateVolume(t.Context(), Volume{Name: "other"})
	if err != nil {
		t.Fatal(err)
	}
	k := f.s.Checker()
	report := func(p Problem) { t.Errorf("%s: %s", p.Kind, p.Text) }
	if err := k.Check(t.Context(), f.vol, nil, report); err != nil {
		t.Fatal(err)
	}
	if n := c.Reads(func() {
		if err := k.Check(t.Context(), other.ID, nil, report); err != nil {
			t.Fatal(err)
		}
	}); n > 50 {
		t.Errorf("the check of an empty volume reads %d keys", n)
	}
}
