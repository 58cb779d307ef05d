package meta

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

func (f *fixture) mustRetain(ino fsapi.Ino, r policy.Retained) {
	f.do(func(tx *Tx) error {
		in, err := tx.Inode(ino)
		if err != nil {
			return err
		}
		return tx.SetRetention(in, r, false)
	})
}

// No directory above any name of a retained file moves, also after a restart, until the retention ends.
func TestDirectoriesAboveRetainedFilesStay(t *testing.T) {
	const root = fsapi.RootIno
	f := newFixture(t)
	a, linked := f.make(root, "a", fsapi.TypeDirectory), f.make(root, "linked", fsapi.TypeDirectory)
	b, shelf := f.make(a, "b", fsapi.TypeDirectory), f.make(root, "shelf", fsapi.TypeDirectory)
	f.make(a, "free", fsapi.TypeDirectory)
	file := f.make(b, "f", fsapi.TypeRegular)
	f.link(file, linked, "g")
	renames := func(dir fsapi.Ino, name string, want bool) {
		t.Helper()
		err := f.rename(dir, name, dir, "other")
		if err == nil {
			err = f.rename(dir, "other", dir, name)
		}
		if want && err != nil || !want && !errors.Is(err, fsapi.Immutable) {
			t.Errorf("rename of %s: %v; want it allowed: %v", name, err, want)
		}
	}
	renames(root, "a", true)
	f.mustRetain(file, until(policy.Compliance, startOfTests().Add(time.Hour)))
	for range 2 {
		renames(root, "a", false)
		renames(a, "b", false)
		renames(root, "linked", false)
		renames(a, "free", true)
		renames(root, "shelf", true)
		f.s.retainedDirs.byVolume = nil // as after a restart
	}

	renames(root, "shelf", true)
	f.change(b, func(tx *Tx, in *Inode) error {
		from, errFrom := tx.Inode(a)
		to, errTo := tx.Inode(shelf)
		tx.AllowMovingRetained(true)
		return errors.Join(errFrom, errTo, tx.Rename(from, "b", in, to, "b", nil, false, UnlinkDelete))
	})
	renames(root, "shelf", false)
	renames(root, "a", true)

	f.clock.Advance(2 * time.Hour)
	renames(root, "shelf", true)
	f.allClean()
}

// countingTx counts the keys that scans visit.
type countingTx struct {
	kv.Tx
	keys int
}

func (c *countingTx) PeekScan(from, to []byte, fn func(k, v []byte) (bool, error)) error {
	return c.Tx.PeekScan(from, to, func(k, v []byte) (bool, error) {
		c.keys++
		return fn(k, v)
	})
}

// The check reads neither the whole tree nor the whole list of retained files for each rename.
func TestRenameOfLargeTreeStaysCheap(t *testing.T) {
	f := newFixture(t)
	dirs := map[string]fsapi.Ino{}
	for name, files := range map[string]int{"small": 3, "large": smallTree + 1, "records": 4 * filterStep} {
		dirs[name] = f.make(fsapi.RootIno, name, fsapi.TypeDirectory)
		for i := range files {
			if ino := f.make(dirs[name], fmt.Sprint(i), fsapi.TypeRegular); name == "records" {
				f.mustRetain(ino, policy.Retained{Hold: true})
			}
		}
	}
	check := func(name string) (keys int, err error) {
		err = f.try(func(tx *Tx) error {
			c := &countingTx{Tx: tx.w}
			tx.peeker.w = c
			defer func() { keys, tx.peeker.w = c.keys, c.Tx }()
			return tx.CheckMutableBelow(dirs[name])
		})
		return keys, err
	}
	f.s.retainedDirs.byVolume = nil // as after a restart
	if keys, err := check("small"); err != nil || keys > 2*filterStep {
		t.Errorf("a small directory after a restart: %d keys read, %v", keys, err)
	}
	if _, err := check("large"); err != nil {
		t.Error(err)
	}
	if keys, err := check("large"); err != nil || keys != 0 {
		t.Errorf("a large directory again: %d keys read, %v", keys, err)
	}
	if keys, err := check("records"); !errors.Is(err, fsapi.Immutable) || keys != 1 {
		t.Errorf("the directory of the retained files: %d keys read, %v", keys, err)
	}
}

// A reader that completes the filter just before received files commit does not hide them.
func TestFilterFilledDuringReceive(t *testing.T) {
	a, b, ctx := newFixture(t), newFixture(t), t.Context()
	dir := a.make(fsapi.RootIno, "d", fsapi.TypeDirectory)
	a.mustRetain(a.make(dir, "f", fsapi.TypeRegular), policy.Retained{Hold: true})
	list, _, err := a.s.ReplicationEntries(ctx, a.vol, SnapshotRange{To: a.snapshot("pass")}, nil, 1<<20)
	if err := errors.Join(err, b.s.BeginReceive(ctx, b.vol, 1000)); err != nil {
		t.Fatal(err)
	}
	fill := func(tx *Tx) error { return tx.CheckMutableBelow(fsapi.RootIno) }
	b.do(func(tx *Tx) error { return errors.Join(tx.Receive(list, false), b.s.View(ctx, b.vol, fill)) })
	if err := b.s.EndReceive(ctx, b.vol); err != nil {
		t.Fatal(err)
	}
	if err := b.rename(fsapi.RootIno, "d", fsapi.RootIno, "other"); !errors.Is(err, fsapi.Immutable) {
		t.Errorf("rename of a directory above a retained file: %v", err)
	}
}
