package remote_test

import (
	"errors"
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/vfs"
)

// TestRequestAtAnotherNodeAndLeader repeats requests at an exported directory, after all that they named has gone.
func TestRequestAtAnotherNodeAndLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, root, dir := newRig(t), fsapi.Root, vfs.NewNode{Type: fsapi.TypeDirectory}
		top, err := r.local.Mknod(t.Context(), root, fsapi.RootIno, "top", dir)
		r.ok(err)
		node := func() vfs.FS {
			rules, err := export.Check([]export.Export{{Path: "/top"}})
			r.ok(err)
			fs, err := rules[0].Open(t.Context(), &doorNode{fs: r.client(nil)}, 1, top.Ino)
			r.ok(err)
			return fs
		}
		ctx := t.Context()
		var d, f fsapi.Attr
		changes := []func(root *fsapi.Cred, fs vfs.FS) error{
			func(root *fsapi.Cred, fs vfs.FS) (err error) {
				d, err = fs.Mknod(ctx, root, top.Ino, "d", dir)
				return err
			},
			func(root *fsapi.Cred, fs vfs.FS) (err error) {
				f, err = fs.Mknod(ctx, root, d.Ino, "f", vfs.NewNode{Type: fsapi.TypeRegular})
				return err
			},
			func(root *fsapi.Cred, fs vfs.FS) error {
				_, err := fs.Link(ctx, root, f.Ino, d.Ino, "l")
				return err
			},
			func(root *fsapi.Cred, fs vfs.FS) error {
				_, err := fs.Setattr(ctx, root, f.Ino, vfs.SetAttr{Mode: new(uint32(0o600))})
				return err
			},
			func(root *fsapi.Cred, fs vfs.FS) error {
				_, err := fs.Setattr(ctx, root, f.Ino, vfs.SetAttr{Size: new(int64(5))})
				return err
			},
			func(root *fsapi.Cred, fs vfs.FS) error {
				return fs.Setxattr(ctx, root, f.Ino, "user.a", nil, vfs.XattrCreate)
			},
			func(root *fsapi.Cred, fs vfs.FS) error { return fs.Removexattr(ctx, root, f.Ino, "user.a") },
			func(root *fsapi.Cred, fs vfs.FS) error { return fs.Rename(ctx, root, d.Ino, "f", d.Ino, "g", 0) },
			func(root *fsapi.Cred, fs vfs.FS) error { return fs.Unlink(ctx, root, d.Ino, "g") },
			func(root *fsapi.Cred, fs vfs.FS) error { return fs.Unlink(ctx, root, d.Ino, "l") },
			func(root *fsapi.Cred, fs vfs.FS) error { return fs.Rmdir(ctx, root, top.Ino, "d") },
		}
		as := func(i int, id string) *fsapi.Cred {
			return &fsapi.Cred{Call: fsapi.Call{Request: fsapi.RequestID{Slot: strconv.Itoa(i), ID: id}}}
		}
		first := node()
		for i, change := range changes {
			r.ok(change(as(i, "1"), first))
		}
		made := [2]fsapi.Ino{d.Ino, f.Ino}
		r.crash()
		r.start()
		second := node()
		for i, change := range changes {
			if _, err := second.CachedResult(ctx, as(i, "2").Call.Request); !errors.Is(err, vfs.ErrNotExecuted) {
				t.Errorf("change %d, the replay of another request: %v", i, err)
			}
			if a, err := second.CachedResult(ctx, as(i, "1").Call.Request); err != nil || i < len(made) && a.Ino != made[i] {
				t.Errorf("change %d, its replay: inode %d, %v", i, a.Ino, err)
			}
			if err := change(as(i, "1"), second); err != nil {
				t.Errorf("change %d, sent again: %v", i, err)
			}
		}
		if _, err := second.Lookup(t.Context(), root, top.Ino, "d"); !errors.Is(err, fsapi.NotExist) || made != [2]fsapi.Ino{d.Ino, f.Ino} {
			t.Errorf("after the repeats: %v, inodes %d and %d for %d", err, d.Ino, f.Ino, made)
		}
	})
}
