package local_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
	"github.com/strakefs/strake/internal/vfs/local"
)

// loseTail has a mount write and close the file "new", and loses the second of its two writes.
func (r *rig) loseTail() (fsapi.Ino, vfs.Lineage) {
	f := r.create("new")
	lineage := vfs.Lineage{Base: vfs.VersionOf(new(r.path("/new")))}
	mount := *fsapi.Root
	mount.Door = fsapi.ParseDoor("fuse")
	for i, a := range []*away{{data: []byte("head")}, {data: []byte("tail"), lost: fsapi.Errorf(fsapi.Lost, "it is gone")}} {
		_, _, err := r.fs.StageWrite(r.ctx, &mount, f.Ino(), false, vfs.StagedWrite{Off: int64(4 * i), N: 4, Bytes: a})
		r.ok(err)
		attr := r.path("/new")
		lineage.Written, lineage.Change = append(lineage.Written, attr.ContentVersion()), attr.Change
	}
	r.ok(f.Close())
	r.ok(r.fs.FlushAll())
	return f.Ino(), lineage
}

func (r *rig) wantsLost(paths ...string) {
	r.Helper()
	if u := local.FindUnsaved(r.ctx, r.fs, 5); !slices.Equal(u.LostPaths, paths) || u.LostFiles != len(paths) || u.Err != nil {
		r.Errorf("unsaved: %+v, want the losses %q", u, paths)
	}
}

func TestLossIsReportedAfterClose(t *testing.T) {
	r := newRig(t, rigOptions{options: idle})
	r.ok(r.create("good").Close())
	ino, _ := r.loseTail()
	f, err := r.fs.Open(r.ctx, fsapi.Root, ino, vfs.OpenRead)
	r.ok(err)
	r.fails(fsapi.Lost, f.Sync(r.ctx, false))
	r.ok(f.Sync(r.ctx, false))
	r.ok(f.Close())
	rename := func(from, to string, flags vfs.RenameFlags) error {
		return r.fs.Rename(r.ctx, fsapi.Root, fsapi.RootIno, from, fsapi.RootIno, to, flags)
	}
	r.fails(fsapi.Lost, rename("new", "good", 0))
	r.fails(fsapi.Lost, rename("good", "new", vfs.RenameExchange))
	r.ok(rename("new", "aside", 0))
	r.wantsLost("/aside")
	r.ok(r.fs.Unlink(r.ctx, fsapi.Root, fsapi.RootIno, "aside"))
	r.wantsLost()
}

func TestCloneEndsALoss(t *testing.T) {
	r := newRig(t, rigOptions{options: idle})
	ino, _ := r.loseTail()
	whole := r.create("whole")
	r.write(whole, []byte("headtail"), 0)
	f, err := r.fs.Open(r.ctx, fsapi.Root, ino, rw)
	r.ok(err)
	_, err = whole.CopyRange(r.ctx, 0, f, 0, 8)
	r.ok(err)
	r.wantsLost()
	r.ok(f.Close())
	r.ok(whole.Close())
}

func TestLateReplayEndsALoss(t *testing.T) {
	r := newRig(t, rigOptions{options: idle})
	ino, lineage := r.loseTail()
	if a := r.path("/new"); !lineage.Includes(&a) || slices.Contains(lineage.Written, a.ContentVersion()) {
		t.Errorf("%+v is no partial version of %+v", vfs.VersionOf(&a), lineage)
	}
	f, err := r.fs.Open(r.ctx, fsapi.Root, ino, rw)
	r.ok(err)
	r.write(f, []byte("headta"), 0)
	if lineage.Includes(new(r.path("/new"))) {
		t.Error("the lineage includes a later write")
	}
	r.wantsLost("/new")
	r.write(f, []byte("il"), 6)
	r.ok(f.Sync(r.ctx, false))
	r.wantsLost()
	r.ok(f.Close())
}

// The record outlives its server, until the bytes that repair the file are stored.
func TestLossSurvivesCrashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, rigOptions{options: idle})
		r.ok(r.create("good").Close())
		ino, _ := r.loseTail()
		crashAndOpen := func() vfs.File {
			old := r.fs
			t.Cleanup(func() { _ = old.Close(r.ctx) })
			r.open(idle)
			f, err := r.fs.Open(r.ctx, fsapi.Root, ino, rw)
			r.ok(err)
			t.Cleanup(func() { _ = f.Close() })
			return f
		}
		rename := func() error { return r.fs.Rename(r.ctx, fsapi.Root, fsapi.RootIno, "new", fsapi.RootIno, "good", 0) }
		r.fails(fsapi.Lost, crashAndOpen().Sync(r.ctx, false))

		f := crashAndOpen()
		r.ok(f.Sync(r.ctx, false)) // it has been reported
		r.write(f, []byte("ta"), 4)
		r.ok(f.Sync(r.ctx, false))
		r.write(f, []byte("il"), 6) // the crash takes this
		synctest.Wait()             // the old server saves its record in the background, which a real crash would stop
		r.wantsLost()

		f = crashAndOpen()
		r.wantsLost("/new")
		r.fails(fsapi.Lost, rename())
		r.write(f, []byte("il"), 6)
		r.ok(f.Sync(r.ctx, false))

		crashAndOpen()
		r.wantsLost()
		r.ok(rename())
	})
}

// The 9P door syncs and closes a file at once, and its client hears of no error.
func TestCloseAfterFailedSyncKeepsTheData(t *testing.T) {
	r := newRig(t, rigOptions{options: idle})
	bad := &failing{err: fsapi.Errorf(fsapi.NoSpace, "injected")}
	r.drive.Fail = bad.hook
	r.ok(r.create("good").Close())
	f, data := r.create("new"), noise(1, 2<<20)
	r.write(f, data, 0)
	bad.on.Store(true)
	r.fails(fsapi.NoSpace, f.Sync(r.ctx, false))
	r.ok(f.Close())
	r.fails(fsapi.NoSpace, r.fs.Rename(r.ctx, fsapi.Root, fsapi.RootIno, "new", fsapi.RootIno, "good", 0))
	if u := local.FindUnsaved(r.ctx, r.fs, 1); u.Err == nil || !slices.Equal(u.Paths, []string{"/new"}) {
		t.Errorf("unsaved: %+v", u)
	}
	bad.on.Store(false)
	r.ok(r.fs.Close(r.ctx))
	r.open(idle)
	f, err := r.fs.Open(r.ctx, fsapi.Root, f.Ino(), vfs.OpenRead)
	r.ok(err)
	r.wants(f, data)
	r.ok(f.Close())
}

func TestRestoreEndsALoss(t *testing.T) {
	r := newRig(t, rigOptions{options: idle})
	r.put("/f", []byte("good"))
	r.snapshot("s")
	a := r.path("/f")
	f, err := r.fs.Open(r.ctx, fsapi.Root, a.Ino, rw|vfs.OpenTrunc)
	r.ok(err)
	r.ok(f.Close())
	r.ok(r.fs.ReportLoss(r.ctx, a.Ino, a.ContentVersion(), time.Now().Add(time.Second), []vfs.StagedRange{{N: 9}}))
	r.wantsLost("/f")
	r.restore(local.RestoreRequest{Snapshot: "s", Path: "/f"})
	r.ok(r.fs.Close(r.ctx))
	r.open(idle)
	r.wantsLost()
	r.ok(r.meta.Settings(r.ctx, "lostwrites/", func(name string, _ []byte) bool {
		t.Errorf("the record %s is left", name)
		return true
	}))
}

// A node reports its loss late, so the newest snapshot at the report may already have the incomplete file.
func TestOnlyAnEarlierSnapshotEndsALoss(t *testing.T) {
	now := clocktest.NewManual(time.Now())
	r := newRig(t, rigOptions{options: idle, clock: now})
	r.put("/changed", []byte("good"))
	r.put("/same", []byte("good"))
	r.snapshot("before")
	now.Advance(time.Second)
	r.snapshot("after")
	for _, path := range []string{"/changed", "/same"} {
		a := r.path(path)
		r.ok(r.fs.ReportLoss(r.ctx, a.Ino, a.ContentVersion()+1, now.Now(), []vfs.StagedRange{{Off: 4, N: 4}}))
	}
	f, err := r.fs.Open(r.ctx, fsapi.Root, r.path("/changed").Ino, rw)
	r.ok(err)
	r.write(f, []byte("G"), 0)
	r.ok(f.Close())
	r.restore(local.RestoreRequest{Snapshot: "after"})
	r.wantsLost("/changed", "/same")
	r.ok(r.fs.Close(r.ctx))
	r.open(idle)
	r.restore(local.RestoreRequest{Snapshot: "before"})
	r.wantsLost()
}

func TestOldLossCanBeAccepted(t *testing.T) {
	r := newRig(t, rigOptions{options: idle})
	r.loseTail()
	for _, want := range []bool{true, false} {
		if u := local.FindUnsaved(r.ctx, r.fs, 0); u.NewLoss != want || u.LostFiles != 1 {
			t.Errorf("unsaved: %+v, want NewLoss %v", u, want)
		}
		r.ok(r.fs.Close(r.ctx))
		r.open(idle)
	}
	r.fs.AcceptLosses()
	r.ok(r.fs.Close(r.ctx))
	r.open(idle)
	r.wantsLost()
}

func TestReleaseEndsADiskLoss(t *testing.T) {
	for _, connected := range []bool{false, true} {
		r := newRig(t, rigOptions{options: idle})
		r.ok(r.create("vm").Close())
		old, err := r.fs.Open(r.ctx, disk.Cred, r.path("/vm").Ino, rw)
		r.ok(err)
		gone := &away{data: []byte("data"), lost: fsapi.Errorf(fsapi.Lost, "it is gone")}
		_, _, err = r.fs.StageWrite(r.ctx, disk.Cred, old.Ino(), false, vfs.StagedWrite{N: 4, Bytes: gone})
		r.ok(err)
		r.ok(r.fs.FlushAll())
		if connected {
			r.ok(old.SetLock(r.ctx, vfs.Lock{Owner: vfs.LockOwner{Door: disk.Door, Owner: 7}, Flock: true, Type: vfs.LockRead}, false))
		}
		r.ok(disk.Apply(r.ctx, r.fs, old.Ino(), disk.Update{Op: disk.OpRelease}))
		fresh, err := r.fs.Open(r.ctx, disk.Cred, old.Ino(), rw)
		r.ok(err)
		r.ok(fresh.Sync(r.ctx, true))
		if connected {
			r.fails(fsapi.Lost, old.Sync(r.ctx, true))
		}
		r.ok(fresh.Close())
		r.ok(old.Close())
	}
}
