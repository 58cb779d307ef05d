package local_test

import (
	"errors"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
	"github.com/strakefs/strake/internal/vfs/local"
)

// A disk is kept for its client across a restart, under each of its names, until the grace period ends. Its lost writes
// are remembered for longer, and not by a clone.
func TestDiskIsKeptForItsClient(t *testing.T) {
	t.Parallel()
	now := clocktest.NewManual(time.Now())
	r := newRig(t, rigOptions{clock: now})
	batch := func(op vfs.Op) error {
		_, err := r.fs.Batch(r.ctx, fsapi.Root, []vfs.Op{op})
		return err
	}
	r.ok(batch(vfs.Op{Kind: vfs.OpPut, Path: "/image", Data: []byte("blocks")}))
	r.ok(batch(vfs.Op{Kind: vfs.OpMkdir, Path: "/.nbd"}))
	r.ok(batch(vfs.Op{Kind: vfs.OpLink, Path: "/image", To: "/.nbd/vm"}))
	_, err := r.fs.CreateSnapshot(r.ctx, fsapi.Root, vfs.Snapshot{Name: "old"})
	r.ok(err)
	a, err := vfs.Walk(r.ctx, r.fs, fsapi.Root, "/image", false)
	r.ok(err)
	f, err := r.fs.Open(r.ctx, disk.Cred, a.Ino, rw)
	r.ok(err)
	r.ok(f.SetLock(r.ctx, vfs.Lock{Owner: vfs.LockOwner{Door: disk.Door, Owner: 7}, Flock: true, Type: vfs.LockRead}, false))
	own := disk.Attachment{ID: 7, Client: disk.Client{Address: "192.0.2.1"}, Unflushed: true}
	r.ok(disk.Apply(r.ctx, r.fs, a.Ino, disk.Update{Op: disk.OpSet, Attachment: own}))
	r.ok(r.fs.Setxattr(r.ctx, disk.Cred, a.Ino, disk.ExclusiveXattr, []byte("1"), 0))
	r.ok(f.Close())
	r.ok(r.fs.Close(r.ctx))
	r.open(nil)

	restore := func() error {
		_, err := r.fs.RestoreSnapshot(r.ctx, fsapi.Root, local.RestoreRequest{Snapshot: "old", Path: "/image"}, nil)
		return err
	}
	for what, err := range map[string]error{
		"rename":   batch(vfs.Op{Kind: vfs.OpRename, Path: "/.nbd/vm", To: "/elsewhere"}),
		"remove":   batch(vfs.Op{Kind: vfs.OpRemove, Path: "/.nbd/vm"}),
		"truncate": batch(vfs.Op{Kind: vfs.OpSetattr, Path: "/image", Set: vfs.SetAttr{Size: new(int64(1))}}),
		"restore":  restore(),
	} {
		if !errors.Is(err, fsapi.NotPermitted) {
			t.Errorf("%s: got %v, want a refusal", what, err)
		}
	}
	own.Unflushed = false
	if err := disk.Apply(r.ctx, r.fs, a.Ino, disk.Update{Op: disk.OpSet, Attachment: own}); !errors.Is(err, fsapi.Lost) {
		t.Errorf("a connection without its lock clears its mark: %v", err)
	}

	now.Advance(disk.Grace)
	r.ok(restore())
	_, err = r.fs.Clone(r.ctx, fsapi.Root, "/image", "/.nbd/clone", nil)
	r.ok(err)
	for path, want := range map[string]bool{"/.nbd/vm": true, "/.nbd/clone": false} {
		a, err := vfs.Walk(r.ctx, r.fs, fsapi.Root, path, false)
		r.ok(err)
		_, err = r.fs.Getxattr(r.ctx, disk.Cred, a.Ino, disk.ExclusiveXattr)
		r.ok(err)
		list, err := disk.States(r.ctx, r.fs, a.Ino)
		r.ok(err)
		if lost := len(list) == 1 && list[0].HasUnflushedWritesOf(own.Client); lost != want {
			t.Errorf("%s has the attachments %+v", path, list)
		}
	}
}
