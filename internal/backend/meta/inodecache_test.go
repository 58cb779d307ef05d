package meta

import (
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestLeftIsWhatIsStored: what one transaction made, changed and removed again is not
// there for the next, and what took its name is.
func TestLeftIsWhatIsStored(t *testing.T) {
	f := newFixture(t)
	var gone, there, changed fsapi.Ino
	f.do(func(tx *Tx) error {
		root, err := tx.Inode(fsapi.RootIno)
		if err != nil {
			return err
		}
		file := NewInode{Type: fsapi.TypeRegular, Mode: 0o644}
		first, err := tx.Create(root, "name", file)
		if err != nil {
			return err
		}
		gone = first.Ino
		if err := tx.Unlink(root, "name", first, UnlinkDelete); err != nil {
			return err
		}
		second, err := tx.Create(root, "name", file)
		if err != nil {
			return err
		}
		there = second.Ino
		other, err := tx.Create(root, "other", file)
		if err != nil {
			return err
		}
		changed = other.Ino
		for range 2 * fewInodes { // so that it is not among the last ones
			if _, err := tx.Create(root, utoa(root.Change), file); err != nil {
				return err
			}
		}
		other.Mode = 0o600
		return tx.SetInode(other)
	})
	f.do(func(tx *Tx) error {
		if in, err := tx.Inode(gone); !errors.Is(err, fsapi.Stale) {
			t.Errorf("what was removed is %+v, %v", in, err)
		}
		if _, err := tx.Inode(there); err != nil {
			t.Errorf("what took its name: %v", err)
		}
		in, err := tx.Inode(changed)
		if err == nil && in.Mode != 0o600 {
			t.Errorf("mode %o is not what was stored last", in.Mode)
		}
		return err
	})
}

// TestHomesHoldNoTargets: what symlinks point to would make the cache large.
func TestHomesHoldNoTargets(t *testing.T) {
	f := newFixture(t)
	var ino fsapi.Ino
	f.do(func(tx *Tx) error {
		root, err := tx.Inode(fsapi.RootIno)
		if err != nil {
			return err
		}
		in, err := tx.Create(root, "link", NewInode{Type: fsapi.TypeSymlink, Target: "there"})
		if err == nil {
			ino = in.Ino
		}
		return err
	})
	for range 2 {
		f.do(func(tx *Tx) error {
			in, err := tx.Inode(ino)
			if err == nil && in.Target != "there" {
				t.Errorf("the symlink points to %q", in.Target)
			}
			return err
		})
	}
	if h := f.s.inodes.get(f.vol, ino); h == nil || h.in.Target != "" {
		t.Errorf("%+v is remembered", h)
	}
}
