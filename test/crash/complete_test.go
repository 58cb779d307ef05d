package crash

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/recovery"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
	"github.com/strakefs/strake/test/harness"
	"github.com/strakefs/strake/test/teststore"
	"github.com/strakefs/strake/test/workload"
)

// The tests of this file are about the complete point (D34). Upkeep does not run in them, so the NAS gets the metadata
// at once, and data only when a test uploads it.

const (
	hotPath = teststore.DrivesDir + "/disk"
	nasPath = teststore.DrivesDir + "/nas"
	large   = 600_000 // too large for the journal
)

// lagRig is a store with a disk and a NAS.
type lagRig struct {
	*teststore.Store
	t    *testing.T
	ctx  context.Context
	disk *osfstest.Mem
	o    store.Options
	rng  *rand.ChaCha8

	lost   string              // the path of a file that a recovery may report
	damage func(*osfstest.Mem) // changes what a fire leaves; may be nil
}

func newLagRig(t *testing.T, tune ...func(*config.Config)) *lagRig {
	c := teststore.Config()
	c.Volume.Policy = "copies=hot:1,cold:1 trash=off"
	c.Read.OutageWait, c.Tiering.UploadAge = 0, 0
	c.Drives = []config.Drive{{Name: "disk", Path: hotPath, Tier: "hot"}, {Name: "nas", Path: nasPath, Tier: "cold"}}
	for _, fn := range tune {
		fn(&c)
	}
	r := &lagRig{t: t, ctx: t.Context(), disk: osfstest.NewMem(osfstest.MemOptions{}), o: store.Options{Config: c}, rng: rand.NewChaCha8([32]byte{})}
	r.open()
	return r
}

func (r *lagRig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *lagRig) open() {
	r.t.Helper()
	s, err := openOn(r.ctx, r.disk, r.o)
	r.must(err)
	r.Store = s
	r.t.Cleanup(func() { _ = s.Close(context.Background()) })
	r.must(s.Backups.Flush(r.ctx))
}

func (r *lagRig) lookup(name string) (a fsapi.Attr, err error) {
	a.Ino = fsapi.RootIno
	for part := range strings.SplitSeq(name, "/") {
		if a, err = r.Local.Lookup(r.ctx, fsapi.Root, a.Ino, part); err != nil {
			break
		}
	}
	return a, err
}

// parent returns the directory of a path, which it creates if need be, and the last name.
func (r *lagRig) parent(name string) (fsapi.Ino, string) {
	r.t.Helper()
	dir, base := path.Split(name)
	if dir == "" {
		return fsapi.RootIno, base
	}
	a, err := r.lookup(path.Clean(dir))
	if errors.Is(err, fsapi.NotExist) {
		above, last := r.parent(path.Clean(dir))
		a, err = r.Local.Mknod(r.ctx, fsapi.Root, above, last, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o750})
	}
	r.must(err)
	return a.Ino, base
}

func (r *lagRig) rename(from, to string) {
	r.t.Helper()
	fromDir, fromName := r.parent(from)
	toDir, toName := r.parent(to)
	r.must(r.Local.Rename(r.ctx, fsapi.Root, fromDir, fromName, toDir, toName, 0))
}

func (r *lagRig) remove(name string) {
	r.t.Helper()
	dir, base := r.parent(name)
	r.must(r.Local.Unlink(r.ctx, fsapi.Root, dir, base))
}

// set changes a file in the metadata itself, where a door would ask for more, such as a bucket.
func (r *lagRig) set(name string, fn func(*meta.Tx, *meta.Inode) error) {
	r.t.Helper()
	a, err := r.lookup(name)
	r.must(err)
	_, err = r.Meta.Update(r.ctx, r.Volume, kv.UpdateOptions{}, func(tx *meta.Tx) error {
		in, err := tx.Inode(a.Ino)
		if err != nil {
			return err
		}
		return fn(tx, in)
	})
	r.must(err)
}

// write puts random bytes at the start of a file, which it creates if need be, and commits them.
func (r *lagRig) write(name string, size int) []byte {
	r.t.Helper()
	data := make([]byte, size)
	_, _ = r.rng.Read(data)
	dir, base := r.parent(name)
	_, f, err := r.Local.Create(r.ctx, fsapi.Root, dir, base, vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
	r.must(err)
	_, err = f.WriteAt(r.ctx, data, 0)
	r.must(errors.Join(err, f.Close(), r.Local.FlushAll()))
	return data
}

func (r *lagRig) pending() (ids []fsapi.SegmentID) {
	r.must(r.Meta.Pending(r.ctx, fsapi.SegmentID{}, func(p meta.Pending) bool { ids = append(ids, p.Segment); return true }))
	return ids
}

func (r *lagRig) upload(ids []fsapi.SegmentID) {
	for _, id := range ids {
		r.must(r.Upkeep.CompleteCopies(r.ctx, id))
	}
}

// uploaded calls fn, and uploads the segments that it makes.
func (r *lagRig) uploaded(fn func()) {
	before := r.pending()
	fn()
	r.upload(slices.DeleteFunc(r.pending(), func(id fsapi.SegmentID) bool { return slices.Contains(before, id) }))
}

// advance moves the point as far as the uploads allow, and returns it.
func (r *lagRig) advance() upkeep.PointStatus {
	r.t.Helper()
	r.must(r.Upkeep.Points.Advance(r.ctx))
	r.must(r.Backups.Update(r.ctx))
	list, err := r.Upkeep.Points.Status(r.ctx)
	if r.must(err); len(list) != 1 {
		r.t.Fatalf("points: %+v", list)
	}
	return list[0]
}

func (r *lagRig) settle() {
	r.t.Helper()
	r.upload(r.pending())
	r.advance()
	if p := r.advance(); p.At.IsZero() || p.Partial {
		r.t.Fatalf("all is uploaded, and the point is %+v", p)
	}
}

func (r *lagRig) gc(now bool) upkeep.CollectReport {
	r.t.Helper()
	r.Local.ReclaimNow()
	_, err := r.Upkeep.Sweep(r.ctx)
	r.must(err)
	report, err := r.Upkeep.Collect(r.ctx, upkeep.GCOptions{SkipDelay: now})
	r.must(err)
	return report
}

// fire returns the store as it is recovered from the NAS alone, after that has got all metadata. It checks that nothing is lost.
func (r *lagRig) fire() *lagRig {
	r.t.Helper()
	return r.fireSparing(nasPath)
}

// fireSparing is fire for other drives.
func (r *lagRig) fireSparing(paths ...string) *lagRig {
	r.t.Helper()
	r.must(r.Backups.Update(r.ctx))
	left := &lagRig{t: r.t, ctx: r.ctx, o: r.o, rng: r.rng, disk: r.disk.CrashClone(rand.New(rand.NewPCG(1, 1)), osfstest.CrashKeep)}
	r.must(errors.Join(left.disk.RemoveAll(hotPath), left.disk.RemoveAll(metaDir)))
	left.o.Config.Drives, left.o.Machine.FS = r.o.Config.Drives[len(r.o.Config.Drives)-1:], left.disk
	if !slices.Contains(paths, nasPath) {
		r.must(left.disk.RemoveAll(nasPath))
		left.o.Config.Drives = nil
	}
	if r.damage != nil {
		r.damage(left.disk)
	}
	left.o.Machine.DiskOf = path.Base
	req := recovery.RebuildRequest{From: paths, Machine: left.o.Machine, ServerGone: true, Notify: func(text string) { r.t.Log(text) }}
	r.must(recovery.Rebuild(r.ctx, teststore.Opener(left.o), left.o.Config, req, func(e api.FsckEvent) error {
		if expected := r.lost != "" && strings.Contains(e.Problem, r.lost); e.Problem != "" && !expected && !strings.HasPrefix(e.Problem, "drive disk") && !strings.HasPrefix(e.Problem, "drive nas-old") {
			r.t.Errorf("the recovery reports: %+v", e)
		}
		return nil
	}))
	left.open()
	r.must(left.Meta.Segments(r.ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if r.lost == "" && s.Condemned.IsZero() && s.FindCopy(fsapi.CopySpec{Tier: "cold", Replicas: 1}) == nil {
			r.t.Errorf("status would count this segment as lost: %+v", s)
		}
		return true
	}))
	return left
}

// has checks the content of files. nil stands for a file that must be absent.
func (r *lagRig) has(files map[string][]byte) {
	r.t.Helper()
	for name, want := range files {
		a, err := r.lookup(name)
		if want == nil && errors.Is(err, fsapi.NotExist) {
			continue
		}
		var got []byte
		if err == nil {
			got, err = workload.ReadAll(r.ctx, r.Local, a.Ino)
		}
		if err != nil || want == nil || !bytes.Equal(got, want) {
			r.t.Errorf("%s has %d bytes that are not the %d expected: %v", name, len(got), len(want), err)
		}
	}
}

// rescued returns the directory with the later whole files.
func (r *lagRig) rescued() string {
	r.t.Helper()
	dir, err := r.lookup("lost+found")
	r.must(err)
	var list []fsapi.Dirent
	r.must(r.Meta.View(r.ctx, r.Volume, func(tx *meta.Tx) (err error) {
		list, err = tx.ReadDir(dir.Ino, "", 2)
		return err
	}))
	if len(list) != 1 {
		r.t.Fatalf("lost+found has %v", list)
	}
	return "lost+found/" + list[0].Name + "/"
}

func TestVolumeGoesBackAsAWhole(t *testing.T) {
	t.Parallel()
	r := newLagRig(t)
	db, log, deleted := r.write("db", large), r.write("log", 3000), r.write("deleted", large)
	r.settle()
	r.write("db", large)
	laterLog := r.write("log", 3000)
	var photo []byte
	r.uploaded(func() { photo = r.write("photo", large) })
	r.write("film", large)
	r.must(r.Local.Unlink(r.ctx, fsapi.Root, fsapi.RootIno, "deleted"))
	_, err := r.Upkeep.Pack(r.ctx) // the frames of the log leave the metadata
	r.must(err)
	if got := r.gc(true); got.ForPoint != 2 || got.Bytes < 2*large {
		t.Errorf("the NAS must keep two segments, and the disk free them: %+v", got)
	}
	r.must(r.Backups.Renew(r.ctx)) // a checkpoint, which would replace the log of the point

	left := r.fire()
	later := left.rescued()
	left.has(map[string][]byte{
		"db": db, "log": log, "deleted": deleted, "photo": nil, "film": nil,
		later + "log": laterLog, later + "photo": photo, later + "db": nil, later + "film": nil,
	})

	r.settle()
	r.gc(true)
	if got := r.gc(true); got.Waiting != 0 {
		t.Errorf("the point has moved on, and dead segments stay: %+v", got)
	}
}

func TestWholeFilesOfFirstUploadStayInPlace(t *testing.T) {
	t.Parallel()
	r := newLagRig(t)
	old := r.write("old", large)
	r.settle()
	r.write("film", large)
	var photo []byte
	r.uploaded(func() { photo = r.write("photo", large) })
	_, err := r.Meta.CreateSnapshot(r.ctx, r.Volume, meta.Snapshot{Name: "has-the-film"})
	r.must(err)
	r.fire().has(map[string][]byte{"old": old, "photo": photo, "film": nil, "lost+found": nil})
}

func TestRewrittenFileDoesNotStopThePoint(t *testing.T) {
	t.Parallel()
	r := newLagRig(t, func(c *config.Config) { c.GC.Delay = 1 })
	r.write("disk.img", large)
	r.settle()
	for range 3 {
		marked := r.write("disk.img", large)
		owed, before := r.pending(), r.advance()
		for range 3 { // faster than the line
			r.write("disk.img", large)
			r.gc(false)
			r.gc(false)
		}
		r.upload(owed[len(owed)-1:])
		if after := r.advance(); !after.At.After(before.At) {
			t.Fatalf("one version was uploaded, and the point has moved from %+v to %+v", before, after)
		}
		r.fire().has(map[string][]byte{"disk.img": marked})
		r.settle()
	}
}

func TestRemoteAckKeepsLastWholeContent(t *testing.T) {
	t.Parallel()
	r := newLagRig(t)
	_, err := r.Meta.Update(r.ctx, r.Volume, kv.UpdateOptions{}, func(tx *meta.Tx) error { // a door would ask for a bucket
		root, err := tx.Inode(fsapi.RootIno)
		if err != nil {
			return err
		}
		return tx.SetPolicy(root, policy.Policy{Ack: policy.AckRemote})
	})
	r.must(err)
	r.write("db", large)
	r.settle()
	r.write("film", large) // holds the point
	r.advance()
	var db, log []byte
	r.uploaded(func() { db, log = r.write("db", large), r.write("log", large) })
	r.write("db", 2*large)
	r.gc(true)
	r.fire().has(map[string][]byte{"db": db, "log": log, "lost+found": nil})
}

// A drive behind a slow line skips from checkpoint to checkpoint. The last fsync may then be in neither the point nor the newest one.
func TestRemoteAckOutlastsSkippedLog(t *testing.T) {
	t.Parallel()
	r := newLagRig(t)
	r.write("safe/db", large)
	r.set("safe", func(tx *meta.Tx, in *meta.Inode) error { return tx.SetPolicy(in, policy.Policy{Ack: policy.AckRemote}) })
	r.settle()
	before := filesBelow(r.disk, nasPath)
	var synced []byte
	r.uploaded(func() { synced = r.write("safe/db", large) })
	r.must(r.Backups.Update(r.ctx))
	skipped := slices.DeleteFunc(filesBelow(r.disk, nasPath), func(name string) bool {
		return slices.Contains(before, name) || strings.Contains(name, "/seg/")
	})
	if len(skipped) == 0 {
		t.Fatal("the NAS got no part of the log")
	}
	r.must(r.Backups.Renew(r.ctx))
	r.write("safe/db", large)
	r.must(r.Backups.Renew(r.ctx))
	r.damage = func(disk *osfstest.Mem) {
		for _, name := range skipped {
			r.must(disk.RemoveAll(name))
		}
	}
	r.fire().has(map[string][]byte{"safe/db": synced})
}

func filesBelow(fs osfs.FS, name string) (list []string) {
	names, err := fs.ReadDir(name)
	if err != nil {
		return []string{name}
	}
	for _, below := range names {
		list = append(list, filesBelow(fs, path.Join(name, below))...)
	}
	return list
}

// A database must match its log, also if another folder of its volume cannot go back.
func TestVolumeGoesBackAroundPromises(t *testing.T) {
	t.Parallel()
	remote := func(r *lagRig, _ map[string][]byte) {
		r.set("safe", func(tx *meta.Tx, in *meta.Inode) error { return tx.SetPolicy(in, policy.Policy{Ack: policy.AckRemote}) })
	}
	for name, protect := range map[string]func(r *lagRig, want map[string][]byte){
		"remote": remote,
		"in a versioned bucket": func(r *lagRig, want map[string][]byte) {
			remote(r, want)
			want["pg/object"], want["pg/"+vfs.VersionsName+"/object/1"] = r.write("pg/object", 3000), r.write("pg/"+vfs.VersionsName+"/object/1", 3000)
			r.set("pg/object", func(tx *meta.Tx, in *meta.Inode) error {
				record, err := (&objectmeta.Record{Stamp: in.ContentStamp()}).Encode()
				return errors.Join(err, tx.SetXattr(in, vfs.ObjectXattr, record))
			})
			r.set("pg", func(tx *meta.Tx, in *meta.Inode) error {
				return tx.SetXattr(in, vfs.BucketXattr, []byte(`{"versioning":"Enabled"}`))
			})
		},
		"retention": func(r *lagRig, _ map[string][]byte) {
			r.set("safe/new", func(tx *meta.Tx, in *meta.Inode) error {
				return tx.SetRetention(in, policy.Retained{Hold: true}, false)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newLagRig(t)
			want := map[string][]byte{}
			for name, size := range map[string]int{
				"pg/table": large, "pg/control": 3000, "pg/wal/1": large, "pg/dropped": large, "pg/small": 3000, "same": large, "safe/old": large,
			} {
				want[name] = r.write(name, size)
			}
			want["old/a/file"] = r.write("first-name/a/file", large)
			r.rename("first-name", "old")
			r.set("old", func(tx *meta.Tx, in *meta.Inode) error {
				return errors.Join(tx.SetQuota(in, meta.Quota{Bytes: 1 << 30, Inodes: 2}), tx.SetXattr(in, "user.colour", []byte("red")))
			})
			r.settle()

			r.write("pg/table", large)
			r.write("pg/new/index", large)
			control := r.write("pg/control", 3000)
			r.rename("pg/wal/1", "pg/wal/2")
			var wal []byte
			r.uploaded(func() { wal, want["safe/new"] = r.write("pg/wal/2", large), r.write("safe/new", large) })
			r.remove("pg/dropped")
			r.remove("pg/small")
			r.rename("old", "renamed")
			r.write("old/other", 3000) // the same path, without the rights and limits of the first
			protect(r, want)
			r.set("pg", func(tx *meta.Tx, in *meta.Inode) error { return tx.SetQuota(in, meta.Quota{Inodes: 1}) })
			r.gc(true)

			left := r.fire()
			later := left.rescued()
			left.has(want)
			left.has(map[string][]byte{
				"pg/wal/2": nil, "pg/new": nil, "renamed": nil, "old/other": nil, later + "pg/table": nil, later + "same": nil, later + "safe": nil,
				later + "pg/control": control, later + "pg/wal/2": wal,
			})
			left.set("old", func(tx *meta.Tx, in *meta.Inode) error {
				quota, err := tx.Quota(in.Ino)
				colour, xattrErr := tx.Xattr(in.Ino, "user.colour")
				if quota.Bytes != 1<<30 || string(colour) != "red" || in.Mode != 0o750 {
					t.Errorf("the directory came back with mode %o, quota %+v and the attribute %q", in.Mode, quota, colour)
				}
				return errors.Join(err, xattrErr)
			})
		})
	}
}

// A file that cannot go back does not cost the one that it has replaced.
func TestRetainedLateFileKeepsItsPredecessor(t *testing.T) {
	t.Parallel()
	r := newLagRig(t)
	old := r.write("report", large)
	r.settle()
	r.write("report", large)
	r.set("report", func(tx *meta.Tx, in *meta.Inode) error {
		return tx.SetRetention(in, policy.Retained{Hold: true}, false)
	})
	r.lost = "/report"
	left := r.fire()
	left.has(map[string][]byte{left.rescued() + "report": old})
}

// What fsync has brought to the bucket stays there, also if the file then leaves the folder with ack=remote.
func TestSyncedFileOutlastsItsPolicy(t *testing.T) {
	t.Parallel()
	ack := func(r *lagRig, ack policy.Ack) {
		r.set("safe", func(tx *meta.Tx, in *meta.Inode) error { return tx.SetPolicy(in, policy.Policy{Ack: ack}) })
	}
	for name, leave := range map[string]func(*lagRig) string{
		"file moved":     func(r *lagRig) string { r.rename("safe/dir/file", "file"); return "file" },
		"folder moved":   func(r *lagRig) string { r.rename("safe/dir", "dir"); return "dir/file" },
		"policy removed": func(r *lagRig) string { ack(r, ""); return "safe/dir/file" },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newLagRig(t)
			r.write("safe/old", large)
			r.settle()
			ack(r, policy.AckRemote)
			var synced []byte
			r.uploaded(func() { synced = r.write("safe/dir/file", large) })
			at := leave(r)
			r.write(at, 2*large)
			r.write("film", large)
			r.fire().has(map[string][]byte{at: synced, "film": nil})
		})
	}
}

// A move to another volume is a copy and a deletion. If the copy has not arrived, the original must not be gone.
func TestMoveToAnotherVolumeKeepsOriginal(t *testing.T) {
	t.Parallel()
	r := newLagRig(t)
	photo := r.write("album/photo", large)
	r.must(r.Volumes.Create(r.ctx, "archive", "", "", r.o.Config.Volume.Policy, meta.Quota{}))
	archive, err := r.Volumes.Get("archive")
	r.must(err)
	r.settle()
	main := r.Local
	r.Local = archive.Local
	r.write("photo", large)
	r.Local = main
	r.remove("album/photo")
	left := r.fire()
	left.has(map[string][]byte{"album/photo": nil, left.rescued() + "album/photo": photo})
}

// A disk that sleeps gets no metadata, so a point on it would never be confirmed, and keep deleted data for ever.
func TestSleepingTierHasNoPoint(t *testing.T) {
	t.Parallel()
	r := newLagRig(t, func(c *config.Config) { c.Drives[1].Spindown = true })
	r.write("film", large)
	r.upload(r.pending())
	r.must(r.Upkeep.Points.Advance(r.ctx))
	if list, err := r.Upkeep.Points.Status(r.ctx); err != nil || len(list) > 0 {
		t.Errorf("points: %+v, %v", list, err)
	}
}

// The successor of a NAS can have later metadata than the NAS, which has the data.
func TestDriveBehindTheOthersIsWhole(t *testing.T) {
	t.Parallel()
	r := newLagRig(t)
	db := r.write("db", large)
	r.upload(r.pending())
	r.must(r.Backups.Update(r.ctx))
	behind := r.disk.CrashClone(rand.New(rand.NewPCG(1, 1)), osfstest.CrashKeep)
	_, err := r.DriveManager.Add(r.ctx, api.DriveAdd{Name: "other", Path: nasPath + "2", Tier: "cold"})
	r.must(err)
	r.write("db", large)
	r.must(r.Backups.Renew(r.ctx))
	r.damage = func(disk *osfstest.Mem) {
		r.must(errors.Join(disk.RemoveAll(nasPath), copyTree(behind, disk, nasPath)))
	}
	r.fireSparing(nasPath, nasPath+"2").has(map[string][]byte{"db": db})
}

func copyTree(from, to osfs.FS, name string) error {
	names, err := from.ReadDir(name)
	if err != nil {
		data, err := osfs.ReadFile(from, name)
		return errors.Join(err, osfs.ReplaceFile(to, name, data, 0o600))
	}
	err = to.MkdirAll(name, 0o700)
	for _, below := range names {
		err = errors.Join(err, copyTree(from, to, path.Join(name, below)))
	}
	return err
}

func TestPointOutlastsRestart(t *testing.T) {
	t.Parallel()
	r := newLagRig(t)
	db := r.write("db", large)
	r.settle()
	before := r.advance()
	r.write("db", large)
	r.must(r.Backups.Update(r.ctx))
	r.disk = r.disk.CrashClone(rand.New(rand.NewPCG(1, 1)), osfstest.CrashKeep)
	r.open()
	r.gc(true)
	if after := r.advance(); after.At.IsZero() || after.At.After(before.At) {
		t.Errorf("the point was %+v, and is %+v after a restart", before, after)
	}
	r.fire().has(map[string][]byte{"db": db})
}

// A full NAS gives its point up only if that makes room for the next one.
func TestFullTierGivesPointUp(t *testing.T) {
	t.Parallel()
	const size = 4 << 20
	r := newLagRig(t, func(c *config.Config) { c.Drives[1].Quota, c.GC.Delay = size*3/2+2<<20, 1 })
	old := r.write("db", size)
	r.settle()
	// The films come first. With only the new db pending, a write that finds space short would rightly give the point up.
	r.write("film", size)
	r.write("film2", size)
	r.write("db", size)
	r.advance()
	harness.Eventually(t, "the NAS is known to be full", func() error {
		if _, err := r.Drives.Set.Place(r.ctx, blob.PlacementRequest{Tier: "cold", Min: 1, BytesPerDrive: size}); !errors.Is(err, fsapi.NoSpace) {
			return errors.Join(errors.New("a segment still fits"), err)
		}
		return nil
	})
	r.gc(false)
	if r.gc(false); r.advance().GaveUp {
		t.Fatal("the point was given up, although the films would not fit")
	}
	r.fire().has(map[string][]byte{"db": old})

	r.must(r.Local.Unlink(r.ctx, fsapi.Root, fsapi.RootIno, "film"))
	r.must(r.Local.Unlink(r.ctx, fsapi.Root, fsapi.RootIno, "film2"))
	r.gc(false) // abandons the round
	r.advance()
	r.gc(false)
	if p := r.advance(); !p.GaveUp || p.FullTier != p.Tier || !p.At.IsZero() {
		t.Fatalf("the old version keeps the new one out, and the point is %+v", p)
	}
	r.gc(false)
	r.settle()
}

// A NAS is let go only when its successor has the metadata and can restore the complete point.
func TestEmptiedDriveStaysUntilAnotherCanRestore(t *testing.T) {
	t.Parallel()
	r := newLagRig(t)
	db := r.write("db", large)
	r.settle()
	r.write("db", large)
	r.Backups.NewEpoch("the successor begins with a checkpoint that is later than the point")
	r.must(r.Backups.Update(r.ctx))
	old := r.Drives.ByName("nas")
	by, err := r.DriveManager.Replace(r.ctx, old, api.DriveReplace{Path: nasPath + "2", SameDisk: true}, 0)
	r.must(err)
	r.must(r.Meta.Segments(r.ctx, fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		r.must(r.Upkeep.MoveOff(r.ctx, s.ID, old, by))
		return true
	}))
	r.must(r.Close(r.ctx)) // a server does not remember which drive has the point
	r.open()
	if err := r.Upkeep.CheckHandover(r.ctx, old); !errors.Is(err, fsapi.Busy) {
		t.Fatalf("only the old drive can restore the point, and it may go: %v", err)
	}
	if p := r.advance(); p.At.IsZero() {
		t.Errorf("the point holds while the old drive is there, but it is %+v", p)
	}
	r.fireSparing(nasPath, nasPath+"2").has(map[string][]byte{"db": db})

	db = r.write("db", large)
	r.settle()
	r.must(r.Upkeep.CheckHandover(r.ctx, old))
	r.write("db", large)
	r.fireSparing(nasPath + "2").has(map[string][]byte{"db": db})
}

// Status names no point that has left with a drive.
func TestPointLeavesWithItsDrive(t *testing.T) {
	t.Parallel()
	r := newLagRig(t)
	r.settle()
	r.write("db", large)
	r.Backups.NewEpoch("the other drive begins with a checkpoint that is later than the point")
	r.must(r.Backups.Update(r.ctx))
	_, err := r.DriveManager.Add(r.ctx, api.DriveAdd{Name: "other", Path: nasPath + "2", Tier: "cold"})
	r.must(err)
	_, err = r.DriveManager.Forget(r.ctx, r.Drives.ByName("nas"))
	r.must(err)
	if p := r.advance(); !p.At.IsZero() {
		t.Errorf("no drive can restore the point %+v", p)
	}
	r.settle()
}

// Compaction uses the reserve of a full NAS, and does not leave old data with fewer copies.
func TestCompactionKeepsCopiesOnFullTier(t *testing.T) {
	t.Parallel()
	const size = 4 << 20
	r := newLagRig(t, func(c *config.Config) { c.Drives[1].Quota, c.GC.Delay = 3*size, 1 })
	r.write("film", 2*size)
	r.settle()
	a, err := r.lookup("film")
	r.must(err)
	_, err = r.Local.Setattr(r.ctx, fsapi.Root, a.Ino, vfs.SetAttr{Size: new(int64(size / 2))})
	r.must(err)
	for i := 0; len(r.pending()) == 0; i++ { // fills the NAS
		r.write(fmt.Sprint("photo", i), large)
		for _, id := range r.pending() {
			_ = r.Upkeep.CompleteCopies(r.ctx, id) // it stays pending if it does not fit
		}
	}
	waiting := r.pending()
	r.gc(false)
	report, err := r.Upkeep.Compact(r.ctx, false)
	if r.must(err); report.Segments == 0 {
		t.Errorf("the reserve was not used: %+v", report)
	}
	if now := r.pending(); !slices.Equal(now, waiting) {
		t.Errorf("before the compaction, %v lacked a copy, and now %v", waiting, now)
	}
}

// A point says nothing of the files that a later policy brings to its tier.
func TestPointIsPartialAfterChangeOfPolicy(t *testing.T) {
	t.Parallel()
	r := newLagRig(t)
	scratch, err := r.Local.Mknod(r.ctx, fsapi.Root, fsapi.RootIno, "scratch", vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o755})
	r.must(err)
	p, err := policy.Parse("copies=hot:1")
	r.must(err)
	r.must(r.Local.SetPolicy(r.ctx, fsapi.Root, scratch.Ino, p))
	move := func(from, to fsapi.Ino) {
		r.must(r.Local.Rename(r.ctx, fsapi.Root, from, "db", to, "db", 0))
		r.write("note", 1)
		r.must(r.Upkeep.Points.Advance(r.ctx)) // it applies the policy first
	}
	db := r.write("db", large)
	move(fsapi.RootIno, scratch.Ino)
	r.settle()

	if move(scratch.Ino, fsapi.RootIno); len(r.pending()) == 0 {
		t.Fatal("the file lacks no copy")
	}
	r.must(r.Close(r.ctx)) // no round is running then
	r.open()
	_, err = r.Upkeep.Points.Status(r.ctx) // a point counts again once the drive has the batches up to this first look
	r.must(errors.Join(err, r.Backups.Update(r.ctx)))
	if list, err := r.Upkeep.Points.Status(r.ctx); err != nil || len(list) != 1 || !list[0].Partial {
		t.Fatalf("the NAS lacks the file, and the point is %+v: %v", list, err)
	}
	r.settle()
	r.fire().has(map[string][]byte{"db": db})
}

// A NAS that took all writes has a point before the first one goes to a new disk.
func TestPointPrecedesNewFirstTier(t *testing.T) {
	t.Parallel()
	r := newLagRig(t, func(c *config.Config) { c.Volume.Policy, c.Drives = "copies=cold:1 trash=off", c.Drives[1:] })
	db := r.write("db", large)
	_, err := r.DriveManager.Add(r.ctx, api.DriveAdd{Name: "disk", Path: hotPath, Tier: "hot"})
	r.must(err)
	p, err := policy.Parse("copies=hot:1,cold:1")
	r.must(err)
	r.must(r.Local.SetPolicy(r.ctx, fsapi.Root, fsapi.RootIno, p))
	r.write("db", large)
	r.fire().has(map[string][]byte{"db": db})
}
