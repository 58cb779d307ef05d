package nbd

import (
	"context"
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// failingDirSync is a volume whose directories cannot be synced.
type failingDirSync struct{ vfs.FS }

type unsyncableDir struct{ vfs.Dir }

func (unsyncableDir) Sync(context.Context) error { return fsapi.IO }

func (fs failingDirSync) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	d, err := fs.FS.OpenDir(ctx, c, ino)
	return unsyncableDir{d}, err
}

func TestRemoveSyncs(t *testing.T) {
	fs := model.New(model.Options{})
	if err := Create(t.Context(), fs, "disk", 1, false); err != nil {
		t.Fatal(err)
	}
	if err := Remove(t.Context(), failingDirSync{fs}, "disk", false); !errors.Is(err, fsapi.IO) {
		t.Errorf("got %v, want the error of the sync", err)
	}
}

func TestLockForRestore(t *testing.T) {
	r := newRig(t, nil)
	for target, want := range map[string]vfs.LockType{
		"": vfs.LockWrite, "/": vfs.LockWrite, ".nbd/": vfs.LockWrite, "/a/../.nbd/disk": vfs.LockWrite,
		"/disk": vfs.LockNone, "/.nbd/other": vfs.LockNone,
	} {
		unlock, err := LockForRestore(t.Context(), r.main, target)
		r.ok(err)
		if d, err := Describe(t.Context(), r.main, "disk"); err != nil || d.Use != want {
			t.Errorf("during a restore of %q the disk has lock %v, want %v: %v", target, d.Use, want, err)
		}
		unlock()
	}
	r.attach("disk", true)
	if _, err := LockForRestore(t.Context(), r.main, "/"); !errors.Is(err, fsapi.Busy) {
		t.Errorf("with the disk attached: %v", err)
	}
}

// A disk that cannot be marked exclusive is not created. The model is such a volume.
func TestCreateIsAtomic(t *testing.T) {
	fs := model.New(model.Options{})
	if err := Create(t.Context(), fs, "disk", diskSize, true); err == nil {
		t.Fatal("the model has taken the mark")
	}
	if list, err := List(t.Context(), fs); len(list) > 0 || err != nil {
		t.Errorf("the disks are %v, %v", list, err)
	}
}
