package meta

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// After random moves, each directory has for every earlier moment the path that it had then, or else a directory above that.
func TestPathAt(t *testing.T) {
	f, random := newFixture(t), rand.New(rand.NewPCG(1, 2))
	dirs := []fsapi.Ino{fsapi.RootIno}
	for i := range 6 {
		dirs = append(dirs, f.make(dirs[random.IntN(len(dirs))], fmt.Sprint("d", i), fsapi.TypeDirectory))
	}
	type moment struct {
		at    time.Time
		paths map[fsapi.Ino]string
	}
	var past []moment
	forgotten := 0
	for step := range 150 {
		now := moment{paths: map[fsapi.Ino]string{}}
		f.do(func(tx *Tx) error {
			now.at = tx.Now()
			for _, dir := range dirs[1:] {
				in, err := tx.Inode(dir)
				if err == nil {
					now.paths[dir], err = tx.pathOf(in.Parent, in.Name)
				}
				if err != nil {
					return err
				}
			}
			return nil
		})
		past = append(past, now)
		moved, to := dirs[1+random.IntN(len(dirs)-1)], dirs[random.IntN(len(dirs))]
		f.do(func(tx *Tx) error {
			if below, err := tx.IsAncestor(moved, to); below || err != nil {
				return err
			}
			in, errMoved := tx.Inode(moved)
			from, errFrom := tx.Inode(in.Parent)
			target, errTo := tx.Inode(to)
			return errors.Join(errMoved, errFrom, errTo, tx.Rename(from, in.Name, in, target, fmt.Sprint("step", step), nil, false, UnlinkDelete))
		})
		f.view(func(tx *Tx) error {
			for i, m := range past {
				for dir, want := range m.paths {
					got, err := PathAt(tx, dir, m.at)
					if above, _, cut := strings.Cut(got, "\x00"); cut && i < step-10 && strings.HasPrefix(want, above) {
						forgotten++
					} else if got != want || err != nil {
						t.Fatalf("after step %d, directory %d was at %q (%v) before step %d; want %q", step, dir, got, err, i, want)
					}
				}
			}
			names, err := tx.Xattrs(moved)
			if len(names) > 0 {
				t.Fatalf("a moved directory lists %q", names)
			}
			return err
		})
	}
	if forgotten == 0 {
		t.Error("the record has no bound")
	}
}

func FuzzFormerPaths(f *testing.F) {
	f.Add(encodeFormerPaths([]formerPath{{1, "/a" + forgotten}, {2, "/a/b"}}))
	f.Fuzz(func(t *testing.T, v []byte) {
		list, err := decodeFormerPaths(nil, v)
		if err != nil {
			return
		}
		again, err := decodeFormerPaths(nil, encodeFormerPaths(slices.Clone(list)))
		if err != nil || len(v) <= maxFormerPaths && !slices.Equal(list, again) {
			t.Errorf("%v is read back as %v: %v", list, again, err)
		}
	})
}
