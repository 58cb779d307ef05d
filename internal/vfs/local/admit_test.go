package local_test

import (
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// quotaDir makes a directory with a quota.
func (r *rig) quotaDir(in fsapi.Ino, name string, q local.Quota) fsapi.Ino {
	d, err := r.fs.Mknod(r.ctx, fsapi.Root, in, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
	r.ok(err)
	r.ok(r.fs.SetQuota(r.ctx, fsapi.Root, d.Ino, q))
	return d.Ino
}

func (r *rig) createIn(dir fsapi.Ino, name string, flags vfs.OpenFlags) vfs.File {
	_, f, err := r.fs.Create(r.ctx, fsapi.Root, dir, name, vfs.NewNode{Mode: 0o644}, flags)
	r.ok(err)
	return f
}

// Whatever happens to a file's quota between a write and its write-back, the data is stored.
func TestAcceptedWriteIsStored(t *testing.T) {
	const size = 2 << 20
	small, root := local.Quota{Bytes: size / 2}, fsapi.RootIno
	for name, change := range map[string]func(r *rig, full fsapi.Ino, f vfs.File){
		"move": func(r *rig, full fsapi.Ino, _ vfs.File) {
			r.fails(fsapi.Quota, r.fs.Rename(r.ctx, fsapi.Root, root, "f", full, "f", 0))
		},
		"exchange": func(r *rig, full fsapi.Ino, _ vfs.File) {
			r.ok(r.createIn(full, "g", rw).Close())
			r.fails(fsapi.Quota, r.fs.Rename(r.ctx, fsapi.Root, full, "g", root, "f", vfs.RenameExchange))
		},
		"link and unlink": func(r *rig, full fsapi.Ino, f vfs.File) {
			_, err := r.fs.Link(r.ctx, fsapi.Root, f.Ino(), full, "f")
			r.ok(err)
			r.ok(r.fs.Unlink(r.ctx, fsapi.Root, root, "f"))
			_, err = f.WriteAt(r.ctx, []byte{1}, size)
			r.fails(fsapi.Quota, err)
		},
		"quota set": func(r *rig, _ fsapi.Ino, f vfs.File) {
			r.ok(r.fs.SetQuota(r.ctx, fsapi.Root, root, small))
			_, err := f.WriteAt(r.ctx, []byte{1}, size)
			r.fails(fsapi.Quota, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, rigOptions{options: idle})
			full := r.quotaDir(root, "full", small)
			f := r.create("f")
			defer f.Close()
			r.write(f, noise(1, size), 0)
			change(r, full, f)
			r.ok(r.fs.Syncfs(r.ctx))
			x, err := r.fs.Explain(r.ctx, f.Ino())
			r.ok(err)
			if x.DirtyBytes != 0 || x.Attr.Used != size {
				t.Fatalf("%d bytes are stored and %d dirty, want %d stored", x.Attr.Used, x.DirtyBytes, size)
			}
		})
	}
}

// Write-back checks no quota, so every kind of write must be refused by itself.
func TestEveryWriteMeetsEveryQuota(t *testing.T) {
	const piece = 600_000 // two do not fit
	q := local.Quota{Bytes: 1 << 20}
	for name, first := range map[string]func(r *rig, dir fsapi.Ino) (f vfs.File, next int64){
		"append": func(r *rig, dir fsapi.Ino) (vfs.File, int64) {
			f := r.createIn(dir, "f", rw|vfs.OpenAppend)
			r.write(f, noise(1, piece), 0)
			r.ok(f.Sync(r.ctx, false))
			return f, 0
		},
		"into a hole": func(r *rig, dir fsapi.Ino) (vfs.File, int64) {
			f := r.createIn(dir, "f", rw)
			r.write(f, noise(1, piece), 10<<20)
			r.ok(f.Sync(r.ctx, false))
			return f, 0
		},
		"below a larger quota": func(r *rig, dir fsapi.Ino) (vfs.File, int64) {
			f := r.createIn(r.quotaDir(dir, "inner", local.Quota{Bytes: 1 << 30}), "f", rw)
			r.write(f, noise(1, piece), 0)
			return f, piece
		},
		"below a quota of inodes": func(r *rig, dir fsapi.Ino) (vfs.File, int64) {
			f := r.createIn(r.quotaDir(dir, "inner", local.Quota{Inodes: 10}), "f", rw)
			r.write(f, noise(1, piece), 0)
			return f, piece
		},
		"after a batch": func(r *rig, dir fsapi.Ino) (vfs.File, int64) {
			f := r.createIn(dir, "f", rw)
			r.write(f, []byte{1}, 0)
			_, err := r.fs.Batch(r.ctx, fsapi.Root, []vfs.Op{{Kind: vfs.OpPut, Path: "d/g", Data: noise(1, piece)}})
			r.ok(err)
			return f, 1
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, rigOptions{options: idle})
			f, next := first(r, r.quotaDir(fsapi.RootIno, "d", q))
			defer f.Close()
			_, err := f.WriteAt(r.ctx, noise(2, piece), next)
			r.fails(fsapi.Quota, err)
			r.ok(r.fs.Syncfs(r.ctx))
		})
	}
}
