package local_test

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/intent"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// intentRig is a closeRig with an intent log.
type intentRig struct {
	*closeRig
	disk       *osfstest.Mem
	room       int64
	rolledBack bool
	volatile   bool
	start      uint64
	noQuorum   atomic.Bool
}

// runIntentTest passes fn a rig whose drive has just worked.
func runIntentTest(t *testing.T, name string, fn func(*intentRig)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			r := &intentRig{closeRig: newCloseRig(t), room: 1 << 30}
			r.restartWith(osfstest.NewMem(osfstest.MemOptions{}))
			r.move(1, 2<<20, 0)
			fn(r)
		})
	})
}

func (r *intentRig) unplugDrive() {
	r.onSegment.Store(new(func(int64) error { return fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "unreachable") }))
}

// imageSoon returns what a power cut in five seconds leaves of the log.
func (r *intentRig) imageSoon() *osfstest.Mem {
	time.Sleep(5 * time.Second)
	return r.disk.CrashClone(rand.New(rand.NewPCG(1, 1)), osfstest.CrashLose)
}

// restartWith opens the volume anew. While the drive is unplugged, that drops the dirty data of large files.
func (r *intentRig) restartWith(disk *osfstest.Mem) {
	_ = r.fs.Close(r.ctx)
	r.disk = disk
	dir := &intent.Dir{FS: disk, Path: "/intent", Key: make([]byte, 32)}
	r.start++
	r.open(func(o *local.Options) {
		o.Blob, o.FlushAge, o.Outages = segmentHookBlob{o.Blob, r.closeRig}, time.Second, &r.outages
		o.Intents = &local.Intents{
			Log: dir.Volume(r.vol.ID), Room: func() int64 { return r.room }, SaveMetadata: r.saveMetadata, Volatile: r.volatile,
			Start: r.start, Salvage: local.Salvage{Dir: "unsaved", RolledBack: func(uint64) bool { return r.rolledBack }},
		}
	})
}

func (r *intentRig) saveMetadata(context.Context) error {
	if r.noQuorum.Load() {
		return fsapi.TimedOut
	}
	return nil
}

// save writes and closes a file, which may exist.
func (r *intentRig) save(name string, data []byte, off int64, flags vfs.OpenFlags) {
	r.Helper()
	_, f, err := r.fs.Create(r.ctx, fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Mode: 0o644}, rw|flags)
	r.ok(err)
	r.write(f, data, off)
	r.ok(f.Flush(r.ctx, vfs.LockOwner{}))
	r.ok(f.Close())
}

func (r *intentRig) wantsFile(path string, want []byte) {
	r.Helper()
	f, err := r.fs.Open(r.ctx, fsapi.Root, r.path(path).Ino, vfs.OpenRead)
	r.ok(err)
	if got := r.read(f, 0, len(want)+1); !bytes.Equal(got, want) {
		r.Errorf("%s has %d bytes that differ from the %d written", path, len(got), len(want))
	}
	r.ok(f.Close())
}

// endOutage stores everything, and checks that the log empties.
func (r *intentRig) endOutage() {
	r.Helper()
	r.onSegment.Store(nil)
	r.ok(r.fs.Syncfs(r.ctx))
	if left, _ := r.imageSoon().ReadDir("/intent"); len(left) > 0 {
		r.Errorf("the log still has %v", left)
	}
	r.restartWith(r.disk)
	r.check()
}

func TestClosedFilesSurviveCrashInOutage(t *testing.T) {
	old, data := noise(1, 2<<20), noise(9, 1<<20+7)
	for name, tc := range map[string]struct {
		file  string
		off   int64
		flags vfs.OpenFlags
		want  []byte
	}{
		"new":       {"new", 0, 0, data},
		"sparse":    {"new", 5000, 0, slices.Concat(make([]byte, 5000), data)},
		"truncated": {"1", 9, vfs.OpenTrunc, slices.Concat(make([]byte, 9), data)},
		"patched":   {"1", 9, 0, slices.Concat(old[:9], data, old[9+len(data):])},
		"appended":  {"1", 2 << 20, 0, slices.Concat(old, data)},
	} {
		runIntentTest(t, name, func(r *intentRig) {
			r.unplugDrive()
			r.save(tc.file, data, tc.off, tc.flags)
			r.imageSoon()
			mtime := time.Unix(1e9, 5)
			_, err := r.fs.Setattr(r.ctx, fsapi.Root, r.path(tc.file).Ino, vfs.SetAttr{Mtime: &mtime})
			r.ok(err)
			disk := r.imageSoon()
			r.mv(tc.file, "renamed")
			r.restartWith(disk)
			r.restartWith(r.imageSoon()) // the outage goes on
			r.wantsFile("renamed", tc.want)

			ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
			defer cancel()
			if r.fs.Commit(ctx, r.path("renamed").Ino) == nil {
				r.Error("a sync has succeeded without the drive")
			}
			r.endOutage()
			r.wantsFile("renamed", tc.want)
			if got := r.path("renamed").Mtime; !got.Equal(mtime) || r.exists("lost+found") {
				r.Errorf("the mtime is %v; lost+found exists: %v", got, r.exists("lost+found"))
			}
		})
	}
	runIntentTest(t, "the metadata fails too", func(r *intentRig) {
		r.unplugDrive()
		r.save("first", data, 0, 0)
		r.ok(r.fs.LogDirtyFiles(r.ctx))
		r.save("second", data[1:], 0, 0)
		r.noQuorum.Store(true)
		time.Sleep(time.Second) // a log that exists is updated once a second
		disk := r.imageSoon()
		r.noQuorum.Store(false)
		r.restartWith(disk)
		r.endOutage()
		r.wantsFile("first", data)
		r.wantsFile("second", data[1:])
	})
	runIntentTest(t, "9P", func(r *intentRig) {
		r.onSegment.Store(new(func(int64) error { return fsapi.NoSpace }))
		_, f, err := r.fs.Create(r.ctx, &fsapi.Cred{Door: fsapi.ParseDoor("9p")}, fsapi.RootIno, "new", vfs.NewNode{Mode: 0o644}, rw)
		r.ok(err)
		r.write(f, data, 0)
		r.fails(fsapi.NoSpace, f.Sync(r.ctx, false))
		r.ok(f.Close())
		r.restartWith(r.imageSoon())
		r.endOutage()
		r.wantsFile("new", data)
	})
	runIntentTest(t, "hung drive", func(r *intentRig) {
		killed := make(chan struct{})
		r.onSegment.Store(new(func(int64) error { <-killed; return fsapi.IO }))
		r.save("large", noise(3, 9<<20), 0, 0)
		r.save("small", data, 0, 0)
		disk := r.imageSoon()
		close(killed)
		r.restartWith(disk)
		r.endOutage()
		r.wantsFile("large", noise(3, 9<<20))
		r.wantsFile("small", data)
	})
}

// The crash comes before the log has caught up with the metadata.
func TestOutdatedIntentLog(t *testing.T) {
	old, data := noise(1, 2<<20), noise(9, 1<<20)
	logged := func(r *intentRig, flags vfs.OpenFlags) *osfstest.Mem {
		r.unplugDrive()
		r.save("1", data, 0, flags)
		return r.imageSoon()
	}
	runIntentTest(t, "stored", func(r *intentRig) {
		disk := logged(r, vfs.OpenTrunc)
		r.endOutage()
		before := r.image("/")
		r.restartWith(disk)
		r.same("after the replay", r.image("/"), before)
	})
	runIntentTest(t, "overwritten", func(r *intentRig) {
		disk := logged(r, 0)
		r.onSegment.Store(nil)
		r.save("1", old, 0, 0)
		r.restartWith(disk)
		r.endOutage()
		r.wantsFile("1", old)
		r.wantsFile("lost+found/unsaved/1.partial", slices.Concat(data, make([]byte, 1<<20)))
	})
	runIntentTest(t, "synced by a partial flush", func(r *intentRig) {
		disk, synced := logged(r, 0), noise(5, 2<<20)
		f := r.create("1")
		r.write(f, synced, 0)
		r.onAdd.Store(new(func() { r.write(f, noise(6, 1<<20), 2<<20) }))
		r.onSegment.Store(new(func(int64) error { r.unplugDrive(); return nil }))
		r.ok(f.Sync(r.ctx, false))
		r.ok(f.Close())
		r.restartWith(disk)
		r.wantsFile("1", synced)
	})
	runIntentTest(t, "rolled back", func(r *intentRig) {
		r.rolledBack = true
		r.restartWith(logged(r, vfs.OpenTrunc))
		r.endOutage()
		r.wantsFile("1", old)
		r.wantsFile("lost+found/unsaved/1", data)
	})
	runIntentTest(t, "served by another", func(r *intentRig) {
		r.unplugDrive()
		r.save("closed", data, 0, 0)
		f := r.create("1")
		r.ok(f.Truncate(r.ctx, 0))
		r.write(f, data, 0)
		r.start++
		r.restartWith(r.disk) // Close logs both
		r.endOutage()
		r.wantsFile("closed", data)
		r.wantsFile("1", old)
		r.wantsFile("lost+found/unsaved/1", data)
	})
	runIntentTest(t, "deleted in time", func(r *intentRig) {
		logged(r, 0)
		r.rm("1")
		r.restartWith(r.imageSoon())
		if r.exists("1") || r.exists("lost+found") {
			r.Error("a deleted file has come back")
		}
	})
}

func TestCloseWaitsWithoutRoomForIntents(t *testing.T) {
	runIntentTest(t, "tmpfs", func(r *intentRig) {
		r.volatile = true
		r.restartWith(r.disk)
		r.move(1, 2<<20, 0)
		r.unplugDrive()
		if closed := r.move(5, 2<<20, 0); len(closed) != 0 {
			r.Errorf("%d files were closed", len(closed))
		}
	})
	runIntentTest(t, "room for two", func(r *intentRig) {
		r.room = 5 << 20
		r.unplugDrive()
		if closed := r.move(5, 2<<20, 0); len(closed) != 2 {
			r.Errorf("%d files were closed", len(closed))
		}
	})
}

// rsync sets the times after the close, while all flushers wait for a drive.
func TestTimesAreStoredPastAHungDrive(t *testing.T) {
	runIntentTest(t, "rsync", func(r *intentRig) {
		r.hangDrive()
		for i := range local.DefaultFlushers {
			r.write(r.create(fmt.Sprint("open", i)), noise(uint64(10+i), 2<<20), 0)
			time.Sleep(3 * time.Second)
		}
		mtime, ino := time.Unix(1e9, 0), r.path("1").Ino
		_, err := r.fs.Setattr(r.ctx, &fsapi.Cred{Door: fsapi.ParseDoor("fuse")}, ino, vfs.SetAttr{Mtime: &mtime})
		r.ok(err)
		time.Sleep(5 * time.Second)
		r.ok(r.meta.View(r.ctx, r.vol.ID, func(tx *meta.Tx) error {
			in, err := tx.Inode(ino)
			if err == nil && !in.Mtime.Equal(mtime) {
				r.Errorf("the stored mtime is %v", in.Mtime)
			}
			return err
		}))
	})
}
