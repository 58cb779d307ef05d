package local_test

import (
	"crypto/rand"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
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

// A retained file could neither get its name nor be discarded.
func TestReadOnlyCopyIsRetainedOnlyUnderItsName(t *testing.T) {
	id := rand.Text()
	for name, tc := range map[string]struct{ temp, below string }{
		"folder":    {fsapi.TempPrefix + "copy-" + id, "/f"},
		"copy":      {temp: fsapi.TempPrefix + "copy-" + id},
		"upload":    {temp: fsapi.TempPrefix + "put-" + id},
		"S3 upload": {temp: vfs.S3TempPrefix + id},
		"restore":   {temp: fsapi.TempPrefix + "restore-" + id},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newManualClock()
				r := newRig(t, rigOptions{clock: c})
				file, readOnly := "/"+tc.temp+tc.below, vfs.SetAttr{Mode: new(uint32(0o444))}
				r.batch(vfs.Op{Kind: vfs.OpPut, Path: file, Parents: true}) // before the policy, so only chmod queues it
				r.retainBelow("/")
				_, err := r.fs.Setattr(r.ctx, byRequest, r.path(file).Ino, readOnly)
				r.ok(err)
				r.batch(vfs.Op{Kind: vfs.OpSetattr, Path: file, Set: readOnly})
				const ordinary = "/" + fsapi.TempPrefix + "notes"
				r.put(ordinary, nil)
				advanceUntil(t, c, "retention", func() bool { return r.isRetained(ordinary) })

				r.mv("/"+tc.temp, "/final")
				advanceUntil(t, c, "retention of the copy", func() bool { return r.isRetained("/final" + tc.below) })
				r.check()
			})
		})
	}
}

func (r *rig) retainBelow(path string) {
	retention := policy.Retention{Mode: policy.Compliance, Period: 24 * time.Hour, Grace: 10 * time.Minute}
	r.ok(r.fs.SetPolicy(r.ctx, fsapi.Root, r.path(path).Ino, policy.Policy{Retention: retention}))
}

func (r *rig) lockBucket(path string) {
	r.setxattr(path, vfs.BucketXattr, `{"versioning":"Enabled","lock":{"mode":"COMPLIANCE","days":1}}`)
}

func TestFileFromTheTrashIsRetained(t *testing.T) {
	for rule, protect := range map[string]func(*rig, string){"policy": (*rig).retainBelow, "object lock": (*rig).lockBucket} {
		for name, restore := range map[string]func(*rig){
			"file":      func(r *rig) { r.undelete(local.Undelete{Path: "/b/d/f"}) },
			"directory": func(r *rig) { r.undelete(local.Undelete{Path: "/b/d"}) },
			"snapshot":  func(r *rig) { r.restore(local.RestoreRequest{Snapshot: "s", Path: "/b/d"}) },
		} {
			t.Run(rule+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c := newManualClock()
					r := newRig(t, rigOptions{clock: c, policy: withTrash})
					r.mkdir("/b")
					r.mkdir("/b/d")
					protect(r, "/b")
					b, d := r.path("/b").Ino, r.path("/b/d").Ino
					for _, dir := range []fsapi.Ino{d, b} {
						_, err := r.fs.Mknod(r.ctx, byMount, dir, "f", vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o644})
						r.ok(err)
					}
					r.snapshot("s")
					r.ok(r.fs.Unlink(r.ctx, byMount, d, "f"))
					r.ok(r.fs.Rmdir(r.ctx, byMount, b, "d"))
					advanceUntil(t, c, "retention", func() bool { return r.isRetained("/b/f") })

					restore(r)
					advanceUntil(t, c, "retention of the restored file", func() bool { return r.isRetained("/b/d/f") })
					r.check()
				})
			})
		}
	}
}

// strake cp replaces a file by a clone with a temporary name.
func TestTemporaryCloneIsNoVersion(t *testing.T) {
	for _, locked := range []bool{false, true} {
		r := newRig(t, rigOptions{})
		dir := r.bucket("Enabled", local.Quota{})
		r.upload("/source", "copied")
		source := r.path("/source")
		record, err := (&objectmeta.Record{Stamp: source.ContentStamp(), ETag: "abcd"}).Encode()
		r.ok(err)
		r.setxattr("/source", vfs.ObjectXattr, string(record))
		if locked {
			r.lockBucket("/b")
		}
		r.upload("/b/f", "first")
		renamed, discarded := fsapi.TempPrefix+"copy-"+rand.Text(), fsapi.TempPrefix+"copy-"+rand.Text()
		for _, temp := range []string{renamed, discarded} {
			_, err = r.fs.Clone(r.ctx, fsapi.Root, "/source", "/b/"+temp, nil)
			r.ok(err)
		}
		r.ok(r.fs.Rename(r.ctx, byRequest, dir, renamed, dir, "f", 0))
		r.ok(r.fs.Unlink(r.ctx, byRequest, dir, discarded))

		r.keepsVersions("first", "copied")
		if keys := r.names(r.path("/b/"+vfs.VersionsName).Ino, fsapi.Root); len(keys) != 1 {
			t.Errorf("keys with history: %q, want only f", keys)
		}
		copied := r.path("/b/f")
		record, err = r.fs.Getxattr(r.ctx, fsapi.Root, copied.Ino, vfs.ObjectXattr)
		r.ok(err)
		if rec := objectmeta.Parse(record); rec.ETagOf(&copied) != "abcd" {
			t.Errorf("the copy has lost its ETag: %s", record)
		}
		if got := r.isRetained("/b/f"); got != locked {
			t.Errorf("the copy is retained: %v, want %v", got, locked)
		}
		r.check()
	}
}
