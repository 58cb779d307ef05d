package access_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/stack"
)

// beforeCreate calls hook before each Create.
type beforeCreate struct {
	vfs.FS
	hook func()
}

func (b beforeCreate) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	b.hook()
	return b.FS.Create(ctx, c, dir, name, n, flags)
}

// beforeReplace calls hook before each call that could replace a file.
type beforeReplace struct {
	vfs.FS
	hook func()
}

func (b beforeReplace) Rename(ctx context.Context, c *fsapi.Cred, from fsapi.Ino, name string, to fsapi.Ino, newName string, flags vfs.RenameFlags) error {
	b.hook()
	return b.FS.Rename(ctx, c, from, name, to, newName, flags)
}

func (b beforeReplace) Batch(ctx context.Context, c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	b.hook()
	return b.FS.Batch(ctx, c, ops)
}

// The undo snapshot lacks a write that arrives during the restore, so the file must stay.
func TestFolderRestoreKeepsConcurrentWrite(t *testing.T) {
	t.Run("during the copy", func(t *testing.T) {
		testRestoreWithWrite(t, func(fs vfs.FS, hook func()) vfs.FS { return beforeCreate{fs, hook} })
	})
	t.Run("at the last moment", func(t *testing.T) {
		testRestoreWithWrite(t, func(fs vfs.FS, hook func()) vfs.FS { return beforeReplace{fs, hook} })
	})
}

func testRestoreWithWrite(t *testing.T, withHook func(vfs.FS, func()) vfs.FS) {
	r, ctx := newRig(t), t.Context()
	fs := stack.Start(t, stack.Options{Engine: stack.Mem}).Local
	stat := func(path string) fsapi.Attr {
		a, err := vfs.Walk(ctx, fs, fsapi.Root, path, false)
		r.ok(err)
		return a
	}
	write := func(path, text string) {
		f, err := fs.Open(ctx, fsapi.Root, stat(path).Ino, vfs.OpenWrite)
		r.ok(err)
		_, err = f.WriteAt(ctx, []byte(text), 0)
		r.ok(err)
		r.ok(f.Close())
	}
	_, err := fs.Batch(ctx, fsapi.Root, []vfs.Op{
		{Kind: vfs.OpMkdir, Path: "/b"}, {Kind: vfs.OpPut, Path: "/b/busy"}, {Kind: vfs.OpPut, Path: "/b/idle"},
	})
	r.ok(err)
	old, err := fs.CreateSnapshot(ctx, fsapi.Root, vfs.Snapshot{Name: "old"})
	r.ok(err)
	write("/b/busy", "new")
	write("/b/idle", "new")

	const newest = "the only copy"
	writer := &access.Principal{Credential: access.Fixed(access.Grant{Role: access.RoleWrite})}
	view := access.StandaloneView(writer, withHook(fs, sync.OnceFunc(func() { write("/b/busy", newest) })), "main")
	done, err := access.FoldersOf(view).Restore(ctx, fsapi.Root, access.FolderRestore{
		Path: "/b", ID: "snapshot/old", Snapshots: []vfs.Snapshot{old}, Progress: func(*access.FolderRestored) {},
		TakeUndo: func(ctx context.Context, _ *vfs.Snapshot) (vfs.Snapshot, error) {
			return fs.CreateSnapshot(ctx, fsapi.Root, vfs.Snapshot{Name: "undo"})
		},
	})
	r.ok(err)
	if done.Changed != 1 || !slices.Equal(done.Denied, []string{"/b/busy"}) || !slices.Equal(done.Written, done.Denied) {
		t.Errorf("got %+v, want idle restored and busy skipped", done)
	}
	if busy, idle := stat("/b/busy").Size, stat("/b/idle").Size; busy != int64(len(newest)) || idle != 0 {
		t.Errorf("busy has %d bytes and idle %d, want %d and 0", busy, idle, len(newest))
	}
}

func TestFolderRestoreNamesAllSkippedFiles(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	fs := stack.Start(t, stack.Options{Engine: stack.Mem}).Local
	_, err := fs.Batch(ctx, fsapi.Root, []vfs.Op{{Kind: vfs.OpMkdir, Path: "/b"}})
	r.ok(err)
	old, err := fs.CreateSnapshot(ctx, fsapi.Root, vfs.Snapshot{Name: "old"})
	r.ok(err)
	var fifos []vfs.Op // only an administrator restores or removes them
	for i := range 150 {
		fifos = append(fifos, vfs.Op{Kind: vfs.OpMknod, Path: fmt.Sprint("/b/", i), Type: fsapi.TypeFIFO})
	}
	_, err = fs.Batch(ctx, fsapi.Root, fifos)
	r.ok(err)
	view := access.StandaloneView(&access.Principal{Credential: access.Fixed(access.Grant{Role: access.RoleWrite})}, fs, "main")
	done, err := access.FoldersOf(view).Restore(ctx, fsapi.Root, access.FolderRestore{
		Path: "/b", ID: "snapshot/old", Snapshots: []vfs.Snapshot{old}, Progress: func(*access.FolderRestored) {},
	})
	if r.ok(err); len(done.Denied) != len(fifos) {
		t.Errorf("%d of %d skipped files are named", len(done.Denied), len(fifos))
	}
}

// Tag editors and encrypted containers change a file's content, and keep its size and mtime.
func TestVersionsWithEqualSizeAndMtime(t *testing.T) {
	r, ctx := newRig(t), t.Context()
	fs := stack.Start(t, stack.Options{Engine: stack.Mem}).Local
	a, f, err := fs.Create(ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644}, vfs.OpenWrite)
	r.ok(err)
	var snapshots []vfs.Snapshot
	for _, text := range []string{"one", "two", "now"} {
		_, err = f.WriteAt(ctx, []byte(text), 0)
		r.ok(err)
		_, err = fs.Setattr(ctx, fsapi.Root, a.Ino, vfs.SetAttr{Mtime: new(time.Unix(1e9, 0))})
		r.ok(err)
		for _, name := range []string{text + "-duplicate", text} {
			s, err := fs.CreateSnapshot(ctx, fsapi.Root, vfs.Snapshot{Name: name})
			r.ok(err)
			snapshots = append(snapshots, s)
		}
	}
	r.ok(f.Close())
	reader := &access.Principal{Credential: access.Fixed(access.Grant{Role: access.RoleRead})}
	list, err := access.StandaloneView(reader, fs, "main").Versions(ctx, fsapi.Root, "/f", snapshots)
	r.ok(err)
	if len(list) != 2 || list[0].Snapshot != "two" || list[1].Snapshot != "one" {
		t.Errorf("got %+v, want the versions two and one", list)
	}
}
