package meta

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

const listedXattr = "user.m"

// compareListDir fails where the cache shows anything but what the same view has stored.
func compareListDir(tx *Tx, after string, limit int) error {
	got, values, err := tx.ListDir(fsapi.RootIno, after, limit, listedXattr)
	if err != nil {
		return err
	}
	if want, err := tx.ReadDir(fsapi.RootIno, after, limit); err != nil || !slices.Equal(got, want) {
		return fmt.Errorf("%d after %q: %v, stored %v: %w", limit, after, got, want, err)
	}
	for i, e := range got {
		want, _ := tx.Xattr(e.Ino, listedXattr)
		one, _ := tx.CachedXattr(e.Ino, listedXattr)
		if !reflect.DeepEqual(values[i], want) || !reflect.DeepEqual(one, want) {
			return fmt.Errorf("%s: listed with %q, alone %q, stored %q", e.Name, values[i], one, want)
		}
		clear(values[i]) // they are the caller's
		clear(one)
	}
	return nil
}

// TestListDirIsNeverStale changes a directory in all ways, and compares after each change and beside them.
func TestListDirIsNeverStale(t *testing.T) {
	for _, bytes := range []int{DefaultReadCacheBytes, 64 << 10} {
		f, r := newFixture(t), rand.New(rand.NewPCG(1, uint64(bytes)))
		f.s.reads = newReadCache(bytes)
		other := f.make(fsapi.RootIno, "other", fsapi.TypeDirectory)
		compare := func(id fsapi.SnapshotID, r *rand.Rand) {
			err := f.s.ViewAt(t.Context(), f.vol, id, func(tx *Tx) error {
				return compareListDir(tx, []string{"", "f1", "f3"}[r.IntN(3)], []int{1, 5, 100}[r.IntN(3)])
			})
			if err != nil {
				t.Error(err)
			}
		}
		var past fsapi.SnapshotID
		var readers sync.WaitGroup
		for step := 0; step < 400 && !t.Failed(); step++ {
			if step == 200 {
				past = f.snapshot("half")
			}
			readers.Go(func() { compare(0, rand.New(rand.NewPCG(2, uint64(step)))) })
			f.changeListed(r, other, step)
			compare(0, r)
			compare(past, r)
		}
		readers.Wait()
		if c := f.s.reads; c.freeBytes < 0 || len(c.pages) == 0 {
			t.Errorf("%d pages, and room for %d bytes", len(c.pages), c.freeBytes)
		}
	}
}

func (f *fixture) changeListed(r *rand.Rand, other fsapi.Ino, step int) {
	name := fmt.Sprint("f", r.IntN(30))
	var ino fsapi.Ino
	f.view(func(tx *Tx) error {
		if in, err := tx.Lookup(fsapi.RootIno, name); err == nil {
			ino = in.Ino
		}
		return nil
	})
	var err error
	switch op := r.IntN(16); {
	case ino == 0:
		f.make(fsapi.RootIno, name, fsapi.TypeRegular)
	case op == 0 && step > 300: // a change of such a file leaves the directory as it is
		f.link(ino, other, fmt.Sprint(step))
	case op == 1:
		err = f.rename(fsapi.RootIno, name, other, fmt.Sprint(step))
	case op == 2:
		_ = f.tryOn(ino, func(tx *Tx, in *Inode) error { return tx.RemoveXattr(in, listedXattr) }) // it may have none
	case op == 3: // more than a scan passes
		for i := 0; i < 3*nearInodes && err == nil; i++ {
			err = f.setAttr(ino, fmt.Sprint("user.", []string{"a", "z"}[step%2], i), 1)
		}
	case op < 7:
		err = f.chown(ino, uint32(step), 0)
	default:
		value := []string{"", fmt.Sprint(step), fmt.Sprintf("%*d", 2*cachedXattrMax, step)}[r.IntN(3)]
		err = f.tryOn(ino, func(tx *Tx, in *Inode) error { return tx.SetXattr(in, listedXattr, []byte(value)) })
	}
	if err != nil {
		f.t.Fatal(err)
	}
}
