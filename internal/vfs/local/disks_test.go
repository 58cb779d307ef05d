package local_test

import (
	"errors"
	"fmt"
	"slices"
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

// The record of a disk is bounded, but forgets no loss.
func TestManyLossesOfADisk(t *testing.T) {
	t.Parallel()
	now := clocktest.NewManual(time.Now())
	r := newRig(t, rigOptions{clock: now})
	file := r.create("vm")
	r.ok(file.Close())
	guest := func(id disk.ID) disk.Client {
		return disk.Client{Host: fmt.Sprint("host ", id), PID: int(id), Direct: true}
	}
	for id := disk.ID(1); id <= 100; id++ {
		f, err := r.fs.Open(r.ctx, disk.Cred, file.Ino(), rw)
		r.ok(err)
		r.ok(f.SetLock(r.ctx, vfs.Lock{Owner: vfs.LockOwner{Door: disk.Door, Owner: uint64(id)}, Flock: true, Type: vfs.LockRead}, false))
		r.ok(disk.Apply(r.ctx, r.fs, f.Ino(), disk.Update{Op: disk.OpSet, Attachment: disk.Attachment{ID: id, Client: guest(id), Unflushed: true}}))
		r.ok(f.Close())
		now.Advance(disk.Grace)
	}
	list, err := disk.States(r.ctx, r.fs, file.Ino())
	r.ok(err)
	if len(list) > 70 || !slices.ContainsFunc(list, func(s disk.State) bool { return s.HasUnflushedWritesOf(guest(1)) }) {
		t.Errorf("the attachments are %+v", list)
	}
}

// However a file takes the name of an exclusive disk, it becomes exclusive, unless the NBD commands took part.
func TestExclusiveMarkStaysWithTheName(t *testing.T) {
	t.Parallel()
	const vm = "/.nbd/vm"
	put, remove := vfs.Op{Kind: vfs.OpPut, Path: vm}, vfs.Op{Kind: vfs.OpRemove, Path: vm}
	rename := vfs.Op{Kind: vfs.OpRename, Path: "/image", To: vm}
	type step struct {
		by *fsapi.Cred
		op vfs.Op
	}
	for name, c := range map[string]struct {
		steps []step
		want  bool
	}{
		"rename":          {[]step{{fsapi.Root, rename}}, true},
		"put":             {[]step{{fsapi.Root, put}}, true},
		"remove and put":  {[]step{{fsapi.Root, remove}, {fsapi.Root, put}}, true},
		"remove and link": {[]step{{fsapi.Root, remove}, {fsapi.Root, vfs.Op{Kind: vfs.OpLink, Path: "/image", To: vm}}}, true},
		"keep a backup":   {[]step{{fsapi.Root, vfs.Op{Kind: vfs.OpRename, Path: vm, To: vm + "~"}}, {fsapi.Root, rename}}, true},
		"nbd remove":      {[]step{{disk.Cred, remove}, {fsapi.Root, rename}}, false},
		"nbd create":      {[]step{{fsapi.Root, remove}, {disk.Cred, put}, {fsapi.Root, rename}}, false},
	} {
		r := newRig(t, rigOptions{})
		_, err := r.fs.Batch(r.ctx, disk.Cred, []vfs.Op{
			{Kind: vfs.OpPut, Path: "/image"}, {Kind: vfs.OpMkdir, Path: "/.nbd"}, put, {Kind: vfs.OpXattr, Path: vm, To: disk.ExclusiveXattr},
		})
		r.ok(err)
		for _, s := range c.steps {
			_, err := r.fs.Batch(r.ctx, s.by, []vfs.Op{s.op})
			r.ok(err)
			r.ok(r.fs.Close(r.ctx))
			r.open(nil)
		}
		a, err := vfs.Walk(r.ctx, r.fs, fsapi.Root, vm, false)
		r.ok(err)
		if _, err := r.fs.Getxattr(r.ctx, disk.Cred, a.Ino, disk.ExclusiveXattr); (err == nil) != c.want {
			t.Errorf("%s: reading the mark returns %v", name, err)
		}
	}
}
