package local_test

import (
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

const quotaBytes, quotaPiece = 1 << 20, 600_000 // two pieces do not fit

var quotaUser = &fsapi.Cred{Uid: 7, Gid: 8, KernelChecked: true}

// eachQuota runs a test in the directory /d with quotaBytes for it, for quotaUser, and for their group.
func eachQuota(t *testing.T, test func(r *rig, dir fsapi.Ino)) {
	for name, owner := range map[string]*fsapi.Owner{"directory": nil, "user": {ID: 7}, "group": {Group: true, ID: 8}} {
		t.Run(name, func(t *testing.T) {
			r, q := newRig(t, rigOptions{options: idle}), local.Quota{Bytes: quotaBytes}
			if owner != nil {
				r.ok(r.fs.SetOwnerQuota(fsapi.Root, *owner, q))
				r.ok(r.fs.CountUsage(r.ctx))
				q = local.Quota{}
			}
			test(r, r.quotaDir(fsapi.RootIno, "d", q))
			r.ok(r.fs.Syncfs(r.ctx))
			r.check()
		})
	}
}

func (r *rig) createOwned(dir fsapi.Ino, name string) vfs.File {
	_, f, err := r.fs.Create(r.ctx, quotaUser, dir, name, vfs.NewNode{Mode: 0o644}, rw)
	r.ok(err)
	r.Cleanup(func() { f.Close() })
	return f
}

func TestQuotaAdvisesDeletingOnlyIfThatHelps(t *testing.T) {
	eachQuota(t, func(r *rig, dir fsapi.Ino) {
		f := r.createOwned(dir, "f")
		r.write(f, noise(1, quotaPiece), 0)
		for length, want := range map[int64]string{
			quotaPiece:     "holds 585.9 KiB of 1.0 MiB, and 585.9 KiB more do not fit: delete something, or have an administrator raise its quota",
			2 * quotaBytes: "may hold 1.0 MiB in all, so 2.0 MiB do not fit: have an administrator raise its quota",
		} {
			err := f.Allocate(r.ctx, vfs.AllocCheckQuota, quotaBytes, length)
			r.fails(fsapi.Quota, err)
			if !strings.HasSuffix(err.Error(), want) {
				r.Errorf("for %d bytes it says %v", length, err)
			}
		}
	})
}

func TestQuotaRefusesAtOnce(t *testing.T) {
	eachQuota(t, func(r *rig, dir fsapi.Ino) {
		a, b := r.createOwned(dir, "a"), r.createOwned(dir, "b")
		r.write(a, noise(1, quotaPiece), 0)
		_, err := b.WriteAt(r.ctx, noise(2, quotaPiece), 0)
		r.fails(fsapi.Quota, err)
		_, err = a.CopyRange(r.ctx, 0, b, 0, quotaPiece)
		r.fails(fsapi.Quota, err)
		r.fails(fsapi.Quota, b.Allocate(r.ctx, 0, 0, quotaPiece))
		_, err = r.fs.Batch(r.ctx, quotaUser, []vfs.Op{{Kind: vfs.OpPut, Path: "/d/c", Data: noise(3, quotaPiece)}})
		r.fails(fsapi.Quota, err)

		r.write(b, noise(2, quotaBytes-quotaPiece), 0)
		r.ok(b.Sync(r.ctx, false))
		r.write(a, noise(4, quotaPiece), 0) // an overwrite
		r.ok(r.fs.Setxattr(r.ctx, quotaUser, b.Ino(), "user.small", make([]byte, 500), 0))
		r.fails(fsapi.Quota, r.fs.Setxattr(r.ctx, quotaUser, b.Ino(), "user.large", make([]byte, 2000), 0))
		r.ok(r.fs.Unlink(r.ctx, quotaUser, dir, "a"))
		r.write(b, noise(5, quotaPiece), quotaBytes-quotaPiece)
	})
}

func TestUnlinkedFileMeetsQuota(t *testing.T) {
	eachQuota(t, func(r *rig, dir fsapi.Ino) {
		a, b := r.createOwned(dir, "a"), r.createOwned(dir, "b")
		r.ok(r.fs.Unlink(r.ctx, quotaUser, dir, "a"))
		r.write(a, noise(1, quotaPiece), 0)
		_, err := a.WriteAt(r.ctx, noise(2, quotaPiece), quotaPiece)
		r.fails(fsapi.Quota, err)
		_, err = b.WriteAt(r.ctx, noise(2, quotaPiece), 0)
		r.fails(fsapi.Quota, err)
		r.ok(a.Close())
		r.write(b, noise(2, quotaPiece), 0)
	})
}

func TestSupersededFileNeedsNoRoomTwice(t *testing.T) {
	eachQuota(t, func(r *rig, dir fsapi.Ino) {
		part, whole := r.createOwned(dir, "part"), r.createOwned(dir, "whole")
		r.write(part, noise(1, quotaBytes), 0)
		copyAs := func(c *fsapi.Cred, from fsapi.Ino, off int64) error {
			f, err := r.fs.Open(r.ctx, c, from, vfs.OpenRead|vfs.OpenSuperseded)
			r.ok(err)
			defer f.Close()
			_, err = f.CopyRange(r.ctx, 0, whole, off, quotaBytes)
			return err
		}
		r.fails(fsapi.Quota, copyAs(quotaUser, part.Ino(), 0))
		r.fails(fsapi.Quota, copyAs(&fsapi.Cred{Unprivileged: true}, part.Ino(), 0))
		r.ok(copyAs(fsapi.Root, part.Ino(), 0))
		r.put("/uncounted", noise(2, quotaPiece))
		r.fails(fsapi.Quota, copyAs(fsapi.Root, r.path("/uncounted").Ino, quotaBytes))
	})
}

func TestChownSeesUnsavedData(t *testing.T) {
	r := newRig(t, rigOptions{options: idle})
	f := r.create("f")
	defer f.Close()
	r.write(f, noise(1, 2*quotaBytes), 0)
	r.ok(r.fs.SetOwnerQuota(fsapi.Root, fsapi.Owner{ID: 7}, local.Quota{Bytes: quotaBytes}))
	r.ok(r.fs.CountUsage(r.ctx))
	_, err := r.fs.Setattr(r.ctx, fsapi.Root, f.Ino(), vfs.SetAttr{Uid: &quotaUser.Uid})
	r.fails(fsapi.Quota, err)
	r.wants(f, noise(1, 2*quotaBytes))
}

func TestUploadPartIsNotRetained(t *testing.T) {
	r := newRig(t, rigOptions{options: idle})
	r.mkdir("/d")
	r.setxattr("/d", vfs.PolicyXattr, "retention=compliance:1d")
	r.batch(vfs.Op{Kind: vfs.OpMkdir, Path: "/d/" + vfs.UploadsName, Mode: 0o700}, vfs.Op{Kind: vfs.OpMkdir, Path: "/d/" + vfs.UploadsName + "/id"})
	readOnly := uint32(0o400) // retention begins at once
	for dir, retained := range map[string]bool{"/d": true, "/d/" + vfs.UploadsName + "/id": false} {
		r.put(dir+"/1", noise(1, 10))
		_, err := r.fs.Setattr(r.ctx, fsapi.Root, r.path(dir+"/1").Ino, vfs.SetAttr{Mode: &readOnly})
		r.ok(err)
		if err := r.fs.Unlink(r.ctx, fsapi.Root, r.path(dir).Ino, "1"); retained {
			r.fails(fsapi.Immutable, err)
		} else {
			r.ok(err)
		}
	}
}
