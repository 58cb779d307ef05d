package local_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// Where versioning meets open files, quotas and retention. Package door/s3 tests what clients see of it.

var (
	byRequest = &fsapi.Cred{Uid: 7, Gid: 8, KernelChecked: true, Door: fsapi.ParseDoor("rest")}
	byMount   = &fsapi.Cred{Door: fsapi.ParseDoor("fuse")}
)

// bucket makes /b a bucket whose versioning is Enabled or Suspended.
func (r *rig) bucket(versioning string, q local.Quota) fsapi.Ino {
	dir := r.quotaDir(fsapi.RootIno, "b", q)
	r.setxattr("/b", vfs.BucketXattr, `{"versioning":"`+versioning+`"}`)
	return dir
}

func (r *rig) upload(path, text string) {
	r.Helper()
	_, err := r.fs.Batch(r.ctx, byRequest, []vfs.Op{{Kind: vfs.OpPut, Path: path, Data: []byte(text)}})
	r.ok(err)
}

func (r *rig) holdsText(path, want string) {
	r.Helper()
	f, err := r.fs.Open(r.ctx, fsapi.Root, r.path(path).Ino, vfs.OpenRead)
	r.ok(err)
	defer f.Close()
	r.wants(f, []byte(want))
}

func TestEarlierWriterCannotChangeAnUpload(t *testing.T) {
	r := newRig(t, rigOptions{})
	r.bucket("Enabled", local.Quota{})
	r.upload("/b/f", "first")
	patch, err := r.fs.Open(r.ctx, byRequest, r.path("/b/f").Ino, vfs.OpenWrite)
	r.ok(err)
	r.write(patch, []byte("F"), 0)
	r.upload("/b/f", "second")
	r.write(patch, []byte("IRST"), 1)
	r.ok(patch.Close())

	r.holdsText("/b/f", "second")
	const history = "/b/" + vfs.VersionsName + "/f"
	var kept []string
	d, err := r.fs.OpenDir(r.ctx, fsapi.Root, r.path(history).Ino)
	r.ok(err)
	defer d.Close()
	r.ok(d.ReadNames(r.ctx, "", "", func(e fsapi.Dirent, _ []byte) bool { kept = append(kept, e.Name); return true }))
	if len(kept) != 2 {
		t.Fatalf("old versions: %q, want two", kept)
	}
	r.holdsText(history+"/"+kept[0], "First")
	r.holdsText(history+"/"+kept[1], "first")
	r.check()
}

func TestDeleteInBucketAtFullQuota(t *testing.T) {
	t.Run("inodes of a suspended bucket", func(t *testing.T) {
		r := newRig(t, rigOptions{})
		dir := r.bucket("Suspended", local.Quota{Inodes: 1})
		r.upload("/b/f", "null")
		r.ok(r.fs.Unlink(r.ctx, byRequest, dir, "f"))
		r.upload("/b/g", "there is room again")
		r.check()
	})
	t.Run("inodes of the user", func(t *testing.T) {
		r := newRig(t, rigOptions{})
		dir := r.bucket("Enabled", local.Quota{})
		r.ok(r.fs.SetOwnerQuota(fsapi.Root, fsapi.Owner{ID: byRequest.Uid}, local.Quota{Inodes: 1}))
		r.ok(r.fs.CountUsage(r.ctx))
		r.upload("/b/f", "version")
		r.ok(r.fs.Unlink(r.ctx, byRequest, dir, "f"))
		r.check()
	})
	t.Run("bytes, with the file open", func(t *testing.T) {
		r := newRig(t, rigOptions{})
		dir := r.bucket("Enabled", local.Quota{Bytes: quotaBytes})
		r.upload("/b/f", string(noise(1, quotaPiece)))
		f, err := r.fs.Open(r.ctx, byMount, r.path("/b/f").Ino, rw)
		r.ok(err)
		defer f.Close()
		r.ok(r.fs.Unlink(r.ctx, byMount, dir, "f"))
		r.check()
	})
}

// The settings of the root would take the place of those of the buckets in it.
func TestMountCannotMakeTheRootABucket(t *testing.T) {
	r := newRig(t, rigOptions{})
	r.bucket("Enabled", local.Quota{})
	for _, c := range []*fsapi.Cred{byMount, {Door: fsapi.ParseDoor("rest"), Unprivileged: true}} {
		r.fails(fsapi.NotPermitted, r.fs.Setxattr(r.ctx, c, fsapi.RootIno, vfs.BucketXattr, []byte(`{"versioning":"Suspended"}`), 0))
		r.ok(r.fs.Setxattr(r.ctx, c, fsapi.RootIno, vfs.BucketXattr, []byte(`{"sse":"AES256"}`), 0)) // as rsync -X copies it
	}
}

func retainingRig(t *testing.T) (*rig, *clocktest.Manual) {
	c := newManualClock()
	return newRig(t, rigOptions{clock: c, policy: func(p *policy.Policy) {
		p.Retention = policy.Retention{Mode: policy.Compliance, Period: 1000 * time.Hour, Grace: 10 * time.Minute}
	}}), c
}

func (r *rig) isRetained(path string) bool {
	held, err := r.fs.Retention(r.ctx, r.path(path).Ino)
	r.ok(err)
	return held != policy.Retained{}
}

// A copy that takes longer than the grace period, or was interrupted, has retained files before it has its name.
func TestSlowRestoreGetsItsName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := retainingRig(t)
		r.mkdir("/d")
		r.put("/d/f", []byte("data"))
		r.snapshot("s")
		r.restore(local.RestoreRequest{Snapshot: "s", Path: "/d", To: "/copy"})
		r.mv("/copy", "/.copy.part")
		advanceUntil(t, c, "retention", func() bool { return r.isRetained("/.copy.part/f") })

		r.restore(local.RestoreRequest{Snapshot: "s", Path: "/d", To: "/copy"})
		r.holdsText("/copy/f", "data")
		r.fails(fsapi.Immutable, r.fs.Rename(r.ctx, fsapi.Root, fsapi.RootIno, "copy", fsapi.RootIno, "other", 0))
		r.check()
	})
}

func TestRetentionWaitsForATemporaryDirectory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, c := retainingRig(t)
		const temp = fsapi.TempPrefix + "copy"
		r.mkdir("/" + temp)
		r.mkdir("/" + temp + "/d")
		r.put("/"+temp+"/d/f", []byte("data"))
		r.put("/later", []byte("data"))
		r.ok(r.fs.Syncfs(r.ctx))
		advanceUntil(t, c, "retention", func() bool { return r.isRetained("/later") })

		r.ok(r.fs.Rename(r.ctx, byRequest, fsapi.RootIno, temp, fsapi.RootIno, "copy", 0))
		advanceUntil(t, c, "retention of the copy", func() bool { return r.isRetained("/copy/d/f") })
	})
}
