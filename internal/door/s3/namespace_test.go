package s3

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/harness"
)

// These tests write to a real volume as other doors do, and look at the result through S3.

// volumeRig is a rig over a local.FS, whose bucket has versioning.
type volumeRig struct {
	*rig
	local      *local.FS
	engine     kv.Engine
	meta       *meta.Store
	volume     fsapi.VolumeID
	web, mount otherDoor
}

// otherDoor uses the volume with the credentials of a door. Paths are from the bucket.
type otherDoor struct {
	t  *testing.T
	fs *local.FS
	c  *fsapi.Cred
}

func newVolumeRig(t *testing.T) *volumeRig {
	t.Helper()
	r := newUnversionedRig(t)
	r.versioning(types.BucketVersioningStatusEnabled)
	return r
}

func newUnversionedRig(t *testing.T) *volumeRig {
	t.Helper()
	engine, err := mem.Open(mem.Options{})
	must(t, err)
	r := &volumeRig{rig: newRig(t), engine: engine}
	r.meta, err = meta.Open(t.Context(), engine, meta.Options{})
	must(t, err)
	store, err := blob.New(blob.Options{Index: r.meta, Keys: blobtest.Keys{Cipher: fsapi.CipherAES256GCM}, Drives: blob.NewDriveSet(blobtest.NewDrive(1))})
	must(t, err)
	p := policy.Default()
	p.Trash = time.Hour
	vol, err := r.meta.CreateVolume(t.Context(), meta.Volume{Name: "main", Encrypted: true, Policy: p})
	must(t, err)
	r.local, err = local.New(local.Options{Meta: r.meta, Blob: local.AdaptBlobStore(store), Volume: vol.ID})
	must(t, err)
	t.Cleanup(func() {
		ctx := context.Background()
		must(t, r.local.Close(ctx))
		must(t, r.meta.Check(ctx, vol.ID, func(string, int64) {}, func(p meta.Problem) { t.Errorf("the metadata has a problem: %v", p) }))
		must(t, store.Close())
		must(t, engine.Close())
	})
	r.fs.FS, r.volume = r.local, vol.ID
	r.web, r.mount = otherDoor{t, r.local, &fsapi.Cred{Door: fsapi.ParseDoor("webdav"), Unprivileged: true}}, otherDoor{t, r.local, &fsapi.Cred{Door: fsapi.ParseDoor("fuse:/mnt")}}
	_, err = r.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: box()})
	must(t, err)
	return r
}

// has wants the versions of a key, newest first; "-" is a delete marker.
func (r *volumeRig) has(key, want string) {
	r.t.Helper()
	var got []string
	for _, v := range r.history(key) {
		if v.ETag == "" {
			v.Body = "-"
		}
		got = append(got, v.Body)
	}
	if text := strings.Join(got, " "); text != want {
		r.t.Fatalf("%s has the versions %q, want %q", key, text, want)
	}
}

func inBox(name string) string { return path.Join("/box", name) }

func fails(t *testing.T, want fsapi.Kind, err error) {
	t.Helper()
	if err == nil || fsapi.KindOf(err) != want {
		t.Fatalf("got %v, want %q", err, want)
	}
}

func (d otherDoor) stat(name string) (fsapi.Attr, error) {
	return vfs.Walk(d.t.Context(), d.fs, d.c, inBox(name), false)
}

func (d otherDoor) ino(name string) fsapi.Ino {
	d.t.Helper()
	a, err := d.stat(name)
	must(d.t, err)
	return a.Ino
}

func (d otherDoor) at(name string) (fsapi.Ino, string) {
	d.t.Helper()
	return d.ino(name + "/.."), path.Base(inBox(name))
}

func (d otherDoor) batch(ops ...vfs.Op) error {
	_, err := d.fs.Batch(d.t.Context(), d.c, ops)
	return err
}

func (d otherDoor) put(name, body string) error {
	return d.batch(vfs.Op{Kind: vfs.OpPut, Path: inBox(name), Data: []byte(body), Parents: true})
}

// write writes through a handle, a byte at a time.
func (d otherDoor) write(name, body string, flags vfs.OpenFlags) error {
	dir, last := d.at(name)
	_, f, err := d.fs.Create(d.t.Context(), d.c, dir, last, vfs.NewNode{Mode: 0o644}, vfs.OpenWrite|flags)
	if err != nil {
		return err
	}
	defer f.Close()
	for i := 0; i < len(body) && err == nil; i++ {
		_, err = f.WriteAt(d.t.Context(), []byte{body[i]}, int64(i))
	}
	return err
}

func (d otherDoor) rename(from, to string) error {
	a, name := d.at(from)
	b, toName := d.at(to)
	return d.fs.Rename(d.t.Context(), d.c, a, name, b, toName, 0)
}

func (d otherDoor) mkdir(name string) error {
	dir, last := d.at(name)
	_, err := d.fs.Mknod(d.t.Context(), d.c, dir, last, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
	return err
}

func (d otherDoor) list(name string) (names []string) {
	d.t.Helper()
	h, err := d.fs.OpenDir(d.t.Context(), d.c, d.ino(name))
	must(d.t, err)
	defer h.Close()
	must(d.t, h.Read(d.t.Context(), 2, false, func(e fsapi.Dirent) bool { names = append(names, e.Name); return true }))
	return names
}

// remove is rm -r.
func (d otherDoor) remove(name string) error {
	a, err := d.stat(name)
	if err != nil {
		return err
	}
	dir, last := d.at(name)
	if a.Type != fsapi.TypeDirectory {
		return d.fs.Unlink(d.t.Context(), d.c, dir, last)
	}
	for _, below := range d.list(name) {
		if err := d.remove(name + "/" + below); err != nil {
			return err
		}
	}
	return d.fs.Rmdir(d.t.Context(), d.c, dir, last)
}

func TestRequestsMakeVersions(t *testing.T) {
	r := newVolumeRig(t)
	const temp = fsapi.TempPrefix + "put-1"
	r.put("k", "s3")
	must(t, r.web.put("k", "small"))
	must(t, r.web.write(temp, "unfinished", 0))
	must(t, r.web.remove(temp))
	must(t, r.web.write(temp, "large", 0))
	must(t, r.web.rename(temp, "k"))
	must(t, r.web.write("k", "LA", 0))
	r.has("k", "LArge large small s3")
	r.has(temp, "")
	must(t, r.web.rename("k", "moved"))
	must(t, r.web.batch(vfs.Op{Kind: vfs.OpRemove, Path: "/box/moved"}))
	r.has("k", "- LArge large small s3")
	r.has("moved", "- LArge")

	r.versioning(types.BucketVersioningStatusSuspended)
	must(t, r.web.put("moved", "one"))
	must(t, r.web.put("moved", "two"))
	r.has("moved", "two - LArge")
	must(t, r.web.remove("moved"))
	r.has("moved", "- - LArge")
	must(t, r.web.put("moved", "three"))
	r.has("moved", "three - LArge")
}

func TestMountsKeepVersions(t *testing.T) {
	r := newVolumeRig(t)
	for _, key := range []string{"edited", "removed", "replaced", "linked"} {
		r.put(key, "s3")
	}
	must(t, r.mount.write("edited", "one", vfs.OpenTrunc))
	must(t, r.mount.write("edited", "two", vfs.OpenTrunc))
	r.has("edited", "two one s3")
	must(t, r.mount.remove("removed"))
	r.has("removed", "- s3")
	for _, body := range []string{"one", "two"} {
		must(t, r.mount.write("swap", body, 0))
		must(t, r.mount.rename("swap", "replaced"))
	}
	r.has("replaced", "two one s3")
	r.has("swap", "")

	_, err := r.local.Link(t.Context(), r.mount.c, r.mount.ino("linked"), fsapi.RootIno, "outside")
	must(t, err)
	must(t, r.web.write("../outside", "web", 0))
	must(t, r.mount.write("../outside", "mnt", 0))
	r.put("linked", "new")
	must(t, r.mount.write("../outside", "xxx", 0))
	r.has("linked", "new mnt web s3")

	must(t, r.web.put("web", "web"))
	must(t, r.local.Removexattr(t.Context(), r.mount.c, r.mount.ino("web"), vfs.ObjectXattr))
	must(t, r.mount.remove("web"))
	r.has("web", "- web web") // the upload, and the same content without its record
}

func TestHistoryIsReadOnly(t *testing.T) {
	r := newVolumeRig(t)
	r.put("d/k", "one")
	r.put("d/k", "two")
	ctx, shelf := t.Context(), "d/"+vfs.VersionsName+"/k"
	for _, d := range []otherDoor{r.web, r.mount} {
		old := shelf + "/" + d.list(shelf)[0]
		_, link := r.local.Link(ctx, d.c, d.ino(old), fsapi.RootIno, "link")
		_, chmod := r.local.Setattr(ctx, d.c, d.ino(old), vfs.SetAttr{Mode: new(uint32(0))})
		_, truncate := r.local.Setattr(ctx, d.c, d.ino(old), vfs.SetAttr{Size: new(int64(0))})
		_, open := r.local.Open(ctx, d.c, d.ino(old), vfs.OpenWrite)
		for i, err := range []error{
			link, chmod, truncate, open, d.put(old, "x"), d.put(shelf+"/new", "x"), d.write(old, "x", 0), d.remove(old), d.remove("d/" + vfs.VersionsName),
			d.rename(old, "out"), d.rename("d/k", old), d.rename("d/"+vfs.VersionsName, "out"), d.mkdir(vfs.VersionsName),
			d.batch(vfs.Op{Kind: vfs.OpRemove, Path: inBox(old)}), d.batch(vfs.Op{Kind: vfs.OpLink, Path: inBox(old), To: "/link"}),
			r.local.Setxattr(ctx, d.c, d.ino(old), vfs.ObjectXattr, []byte(`1 {"deleted":true}`), 0),
			r.local.Removexattr(ctx, d.c, d.ino(""), vfs.BucketXattr), d.batch(vfs.Op{Kind: vfs.OpXattr, Path: "/box", To: vfs.BucketXattr}),
			r.local.Rename(ctx, d.c, fsapi.RootIno, "box", fsapi.RootIno, ".box", 0),
		} {
			if err == nil || fsapi.KindOf(err) != fsapi.NotPermitted {
				t.Errorf("%s, change %d: %v", d.c.Door.Name, i, err)
			}
		}
	}
	r.has("d/k", "two one")
	fails(t, fsapi.NotEmpty, r.mount.remove(""))
	r.has("d/k", "- two one")

	admin := otherDoor{t, r.local, &fsapi.Cred{Door: fsapi.ParseDoor("rest")}}
	must(t, r.local.Removexattr(ctx, admin.c, admin.ino(""), vfs.BucketXattr))
	must(t, admin.remove(""))
}

func TestFoldersLeaveTheirHistory(t *testing.T) {
	for _, name := range []string{"web", "mount"} {
		t.Run(name, func(t *testing.T) {
			r := newVolumeRig(t)
			d := map[string]otherDoor{"web": r.web, "mount": r.mount}[name]
			r.put("d/e/k", "one")
			r.put("d/e/k", "two")
			removed := d.ino("d")
			must(t, d.remove("d"))
			r.has("d/e/k", "- two one")
			_, err := d.stat("d")
			if fails(t, fsapi.NotExist, err); len(d.list("")) > 0 {
				t.Fatalf("the bucket lists %q", d.list(""))
			}
			fails(t, fsapi.IsDir, d.write("d", "file", 0))
			if must(t, d.mkdir("d")); len(d.list("d")) > 0 || d.ino("d") == removed {
				t.Fatalf("the new directory lists %q, or is the old one", d.list("d"))
			}
			must(t, d.remove("d"))
			r.put("d/e/k", "three")
			if got := d.list("d/e"); !slices.Equal(got, []string{"k"}) {
				t.Fatalf("after a PUT the folder lists %q", got)
			}

			must(t, d.rename("d", "../outside"))
			must(t, d.write("../outside/e/k", "four", vfs.OpenTrunc))
			r.has("d/e/k", "- three - two one")
			must(t, d.rename("../outside", "d"))
			r.has("d/e/k", "four - three - two one")
		})
	}
}

func TestUsersShareAHistory(t *testing.T) {
	r := newVolumeRig(t)
	r.put("d/k", "one")
	r.put("d/k", "two")
	other := otherDoor{t, r.local, &fsapi.Cred{Uid: 7, Gid: 7, Door: fsapi.ParseDoor(doorName)}}
	marker := "d/" + vfs.VersionsName + "/k/0"
	fails(t, fsapi.Access, other.put(marker, ""))
	must(t, r.mount.batch(vfs.Op{Kind: vfs.OpSetattr, Path: "/box/d", Set: vfs.SetAttr{Mode: new(uint32(0o777))}}))
	must(t, other.put(marker, ""))
}

// WebDAV replaces a folder by putting it aside under a temporary name.
func TestReplacedFolder(t *testing.T) {
	r := newVolumeRig(t)
	const copied, aside = fsapi.TempPrefix + "copy", fsapi.TempPrefix + "replaced"
	r.put("d/k", "old")
	r.put("d/gone", "old")
	must(t, r.web.put(copied+"/k", "new"))
	must(t, r.web.batch(vfs.Op{Kind: vfs.OpRename, Path: "/box/d", To: inBox(aside)}, vfs.Op{Kind: vfs.OpRename, Path: inBox(copied), To: "/box/d"}))
	must(t, r.web.remove(aside))
	r.has("d/k", "new - old")
	r.has("d/gone", "- old")
	r.has(fsapi.TempPrefix, "")
}

func TestDefaultRetentionThroughOtherDoors(t *testing.T) {
	r := newVolumeRig(t)
	_, err := r.PutObjectLockConfiguration(t.Context(), &s3.PutObjectLockConfigurationInput{Bucket: box(), ObjectLockConfiguration: &types.ObjectLockConfiguration{
		ObjectLockEnabled: types.ObjectLockEnabledEnabled,
		Rule:              &types.ObjectLockRule{DefaultRetention: &types.DefaultRetention{Mode: types.ObjectLockRetentionModeCompliance, Days: aws.Int32(1)}},
	}})
	must(t, err)
	must(t, r.web.batch(vfs.Op{Kind: vfs.OpPut, Path: "/box/d/k", Data: []byte("one"), Parents: true}, vfs.Op{Kind: vfs.OpSetattr, Path: "/box/d/k", Set: vfs.SetAttr{Mtime: new(time.Unix(1e9, 0))}}))
	must(t, r.web.put("d/k", "two"))
	must(t, r.web.write(fsapi.TempPrefix+"put", "three", 0))
	must(t, r.web.rename(fsapi.TempPrefix+"put", "d/k"))
	fails(t, fsapi.Immutable, r.mount.remove("d/k"))
	fails(t, fsapi.Immutable, r.web.rename("d/k", "elsewhere"))
	must(t, r.web.remove("d"))
	r.has("d/k", "- three two one")
	for _, v := range r.history("d/k")[1:] {
		_, err := r.DeleteObject(t.Context(), &s3.DeleteObjectInput{Bucket: box(), Key: aws.String("d/k"), VersionId: &v.ID})
		refused(t, err, "AccessDenied")
	}

	must(t, r.mount.write("saved", "one", 0))
	var pending []meta.AutoCommit
	must(t, r.meta.View(t.Context(), r.volume, func(tx *meta.Tx) (err error) {
		pending, err = tx.DueAutoCommits(time.Time{}, time.Now().Add(time.Hour), 10)
		return err
	}))
	if len(pending) != 1 || pending[0].Ino != r.mount.ino("saved") {
		t.Fatalf("waiting for retention: %v", pending)
	}
	_, err = r.local.Setattr(t.Context(), r.mount.c, r.mount.ino("saved"), vfs.SetAttr{Mode: new(uint32(0o444))})
	must(t, err)
	fails(t, fsapi.Immutable, r.mount.remove("saved"))
}

func TestRestoresKeepHistory(t *testing.T) {
	r := newVolumeRig(t)
	ctx := t.Context()
	r.put("k", "one")
	r.put("k", "two")
	r.put("d/k", "one")
	_, err := r.local.CreateSnapshot(ctx, fsapi.Root, vfs.Snapshot{Name: "then"})
	must(t, err)
	r.deleteVersion("k", r.history("k")[1].ID)
	r.put("k", "three")
	r.put("later/k", "one")
	must(t, r.mount.remove("d"))
	_, err = r.local.RestoreSnapshot(ctx, fsapi.Root, local.RestoreRequest{Snapshot: "then"}, nil)
	must(t, err)
	r.has("k", "two three two one")
	r.has("d/k", "one - one")
	r.has("later/k", "- one")

	for range 2 {
		_, err = r.local.Clone(ctx, fsapi.Root, "/box/d", "/box/copy", nil)
		must(t, err)
		must(t, r.mount.remove("copy"))
	}
	r.has("copy/k", "- one - one")
	r.has(".copy.part", "")
	_, err = r.local.Clone(ctx, fsapi.Root, "/box/k", "/box/"+vfs.VersionsName+"/k/0", nil)
	fails(t, fsapi.NotPermitted, err)

	must(t, r.mount.write("d/draft", "draft", 0))
	must(t, r.mount.remove("d"))
	_, err = r.local.Undelete(ctx, fsapi.Root, local.Undelete{Path: "/box/d"})
	must(t, err)
	r.has("d/draft", "draft")
	r.has("d/k", "- one - one")
}

// Whatever other doors do, a version that S3 or a request wrote keeps its id, tag and content.
func TestNoDoorLosesAVersion(t *testing.T) {
	harness.Slow(t)
	keys := []string{"a/x", "a/y", "b/x", "b/y"}
	for seed := range uint64(2) {
		r, random := newVolumeRig(t), rand.New(rand.NewPCG(seed, 1))
		known := map[string][]listedVersion{}
		for step := range 40 {
			key, other, body := keys[random.IntN(4)], keys[random.IntN(4)], fmt.Sprint("step", step)
			d, op := []otherDoor{r.web, r.mount}[random.IntN(2)], random.IntN(8)
			_, missing := d.stat(key)
			_, noDir := d.stat(other[:1])
			switch {
			case op == 0:
				r.put(key, body)
			case op < 3 || missing != nil:
				op = 0
				must(t, r.web.put(key, body))
			case op == 3:
				must(t, d.write(key, body, 0))
			case op == 4:
				must(t, d.remove(key))
			case op == 5:
				must(t, d.remove(key[:1]))
			case noDir == nil:
				must(t, d.rename(key, other))
			default:
				must(t, d.rename(key[:1], other[:1]))
			}
			for _, k := range keys {
				all := r.history(k)
				kept := slices.DeleteFunc(slices.Clone(all), func(v listedVersion) bool { return !slices.Contains(known[k], v) })
				if diff := cmp.Diff(known[k], kept); len(known[k]) > 0 && diff != "" {
					t.Fatalf("seed %d, step %d, operation %d by %s: %s (-want +got):\n%s", seed, step, op, d.c.Door.Name, k, diff)
				}
				if k == key && op == 0 {
					known[k] = slices.Insert(known[k], 0, all[0])
				}
			}
		}
	}
}

// The volume has no bucket drive, so a PUT that waits for one fails.
func TestPutObeysAckOfItsPrefix(t *testing.T) {
	r := newUnversionedRig(t)
	r.put("safe/first", "x")
	dir, err := vfs.Walk(t.Context(), r.local, fsapi.Root, "/"+*box()+"/safe", false)
	must(t, err)
	must(t, r.local.SetPolicy(t.Context(), fsapi.Root, dir.Ino, policy.Policy{Ack: policy.AckRemote}))
	for key, acknowledged := range map[string]bool{"other": true, "safe/first": false, "safe/second": false, "safe/new/third": false} {
		_, err := r.PutObject(t.Context(), &s3.PutObjectInput{Bucket: box(), Key: &key, Body: strings.NewReader("y")})
		if (err == nil) != acknowledged {
			t.Errorf("PUT of %s: %v", key, err)
		}
	}
}
