package checkpoint

import (
	"bytes"
	"context"
	crand "crypto/rand"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/pebble"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
)

// mirrorWorld is a world on Pebble with two directory drives, /d0 and /d1, of which one mirrors the log.
type mirrorWorld struct {
	*world
	system, disk *osfstest.Mem // of the engine, and of the drives
	fault        *osfstest.Fault
	dirs         []drive.Drive
	s            *Shipper
	copies       atomic.Int64
	generation   atomic.Uint64
	maxBytes     int64
}

func newMirrorWorld(t *testing.T) *mirrorWorld {
	w := &mirrorWorld{
		world: newWorld(t, 0), maxBytes: 64 << 20,
		system: osfstest.NewMem(osfstest.MemOptions{}), disk: osfstest.NewMem(osfstest.MemOptions{}),
	}
	w.copies.Store(1)
	for i := range 2 {
		must(t, dir.Init(w.disk, fmt.Sprint("/d", i), dir.Identity{ID: fsapi.DriveID(i + 1)}))
	}
	must(t, w.disk.SyncDir("/"))
	w.start()
	t.Cleanup(w.stop)
	w.commits(3)
	must(t, w.s.Flush(t.Context()))
	return w
}

// start begins a process. Its Shipper does not run, so only Flush writes groups.
func (w *mirrorWorld) start() {
	var err error
	w.e, err = pebble.Open(pebble.Options{FS: w.system, Dir: "/meta"})
	must(w.t, err)
	w.states = w.states[:w.e.LastSeq()+1]
	w.fault = osfstest.NewFault(w.disk, nil)
	dirs := []drive.Drive{openDir(w.t, w.fault, "/d0"), openDir(w.t, w.fault, "/d1")}
	w.dirs = dirs
	w.s, err = New(Options{
		Engine: w.e, StoreKey: storeKey, IsCounter: isCounter, Drives: func() []drive.Drive { return dirs },
		Keyring: func() []byte { return fmt.Append(nil, "keyring ", w.generation.Load()) }, GroupBytes: 64 << 20,
	})
	must(w.t, err)
	limit := w.maxBytes
	w.s.StartMirror(MirrorOptions{
		Drives:  func() []MirrorDrive { return []MirrorDrive{{dirs[0], limit}, {dirs[1], limit}} },
		Copies:  func(context.Context) (int, []string, error) { return int(w.copies.Load()), []string{""}, nil },
		Affects: func([]byte) bool { return true }, KeyGeneration: w.generation.Load,
	})
}

func (w *mirrorWorld) stop() {
	w.fault.SetRule(nil)
	w.s.Close()
	must(w.t, w.e.Close())
	for _, d := range w.dirs {
		must(w.t, d.Close())
	}
}

// image returns what has been synced to a disk.
func image(disk *osfstest.Mem) *osfstest.Mem {
	return disk.CrashClone(rand.New(rand.NewPCG(1, 1)), osfstest.CrashLose)
}

// restart begins a new process after a power cut, with system as the engine's disk.
func (w *mirrorWorld) restart(system *osfstest.Mem) {
	disk := image(w.disk)
	w.stop()
	w.system, w.disk = system, disk
	w.start()
}

// synced commits n batches, and syncs each.
func (w *mirrorWorld) synced(n int) {
	for range n {
		w.commit()
		must(w.t, w.e.Sync(w.t.Context()))
	}
}

// syncedLarge commits and syncs n batches of 1 MiB.
func (w *mirrorWorld) syncedLarge(n int) {
	for range n {
		op := kv.Op{Kind: kv.OpPut, Key: []byte("large"), Value: make([]byte, 1<<20)}
		crand.Read(op.Value)
		state := maps.Clone(w.states[w.last()])
		play(state, op)
		must(w.t, applyTo(w.t, w.e)(kv.Batch{Ops: []kv.Op{op}}))
		w.states = append(w.states, state)
		must(w.t, w.e.Sync(w.t.Context()))
	}
}

// on calls fn with some drives of a disk, by default both.
func (w *mirrorWorld) on(disk osfs.FS, fn func([]drive.Drive), names ...string) {
	if names == nil {
		names = []string{"/d0", "/d1"}
	}
	var drives []drive.Drive
	for _, name := range names {
		d := openDir(w.t, disk, name)
		defer func() { must(w.t, d.Close()) }()
		drives = append(drives, d)
	}
	fn(drives)
}

// restored checks that the drives on a disk restore a state that the engine had.
func (w *mirrorWorld) restored(disk osfs.FS, names ...string) (res Restored) {
	w.t.Helper()
	got := map[string]string{}
	w.on(disk, func(drives []drive.Drive) {
		var err error
		res, err = Restore(w.t.Context(), drives, storeKey, func(b kv.Batch) error {
			for _, op := range b.Ops {
				play(got, op)
			}
			return nil
		})
		must(w.t, err)
	}, names...)
	if res.Seq > w.last() || !maps.Equal(w.states[res.Seq], got) {
		w.t.Fatalf("batch %d of %d was restored to a state that the engine never had", res.Seq, w.last())
	}
	return res
}

// wantAll checks that a power cut and the loss of the engine's disk would lose nothing.
func (w *mirrorWorld) wantAll(names ...string) {
	w.t.Helper()
	if res := w.restored(image(w.disk), names...); res.Seq != w.last() || !res.Whole() || len(res.Problems) > 0 {
		w.t.Fatalf("restored %+v, want batch %d", res, w.last())
	}
}

func (w *mirrorWorld) files(drive int) []drive.Blob {
	files, err := listMirrorFiles(w.t.Context(), w.dirs[drive])
	must(w.t, err)
	return files
}

func (w *mirrorWorld) mirroring() []fsapi.DriveID {
	return slices.Sorted(maps.Keys(w.s.MirrorStatus().Drives))
}

// onMirrorWrites injects a fault into the writes of mirror files whose path starts with prefix.
func (w *mirrorWorld) onMirrorWrites(prefix string, fault func() osfstest.Outcome) {
	w.fault.SetRule(func(c osfstest.Call) osfstest.Outcome {
		if c.Op == osfstest.OpWrite && strings.HasPrefix(c.Name, prefix) && strings.Contains(c.Name, prefixMirror) {
			return fault()
		}
		return osfstest.Outcome{}
	})
}

func inMirrorWorld(t *testing.T, test func(*mirrorWorld)) {
	synctest.Test(t, func(t *testing.T) { test(newMirrorWorld(t)) })
}

func TestMirrorHasEverySyncedBatchAndItsKeys(t *testing.T) {
	inMirrorWorld(t, func(w *mirrorWorld) {
		shipped := w.last()
		w.generation.Add(1)
		w.synced(20)
		w.wantAll("/d0")
		if res := w.restored(image(w.disk), "/d1"); res.Seq != shipped || len(w.files(1)) > 0 {
			w.t.Errorf("the drive that is not needed has batch %d and %d mirror files", res.Seq, len(w.files(1)))
		}
		if got := w.s.MirrorStatus().Drives; !maps.Equal(got, map[fsapi.DriveID]kv.Seq{1: w.last()}) {
			w.t.Errorf("status: %v", got)
		}
		ctx := w.t.Context()
		if copies, err := Keyrings(ctx, w.dirs[:1]); err != nil || string(copies[0]) != "keyring 1" {
			w.t.Errorf("keyrings: %q, %v", copies, err)
		}
		from, err := Head(ctx, w.dirs[1], storeKey)
		must(w.t, err)
		head, err := Head(ctx, w.dirs[0], storeKey)
		if err != nil || head.Seq != w.last() {
			w.t.Errorf("head: %+v, %v", head, err)
		}
		for _, matters := range []bool{false, true} {
			if UnchangedSince(ctx, w.dirs[0], storeKey, from, head, func([]byte) bool { return matters }) == matters {
				w.t.Errorf("UnchangedSince is %t although it is %t that the keys matter", matters, matters)
			}
		}
		data, err := osfs.ReadFile(w.disk, "/d0/"+w.files(0)[0].Name)
		must(w.t, err)
		for _, value := range w.states[w.last()] {
			if len(value) > 16 && bytes.Contains(data, []byte(value)) {
				w.t.Fatal("the mirror file has plaintext")
			}
		}

		w.copies.Store(2)
		w.synced(1)
		w.wantAll("/d1")

		at := time.Now()
		time.Sleep(time.Second)
		w.synced(2)
		if res, err := RestoreAt(ctx, w.dirs, storeKey, at.Add(time.Second/2), nil); err != nil || res.Seq != w.last()-2 || res.Next == 0 || res.Gap != nil {
			w.t.Errorf("RestoreAt: %+v, %v", res, err)
		}
	})
}

func TestMirrorSurvivesPowerCutAtEveryCall(t *testing.T) {
	inMirrorWorld(t, func(w *mirrorWorld) {
		w.syncedLarge(4) // the next record starts a reused file
		must(w.t, w.s.Flush(w.t.Context()))
		var mu sync.Mutex
		r, cuts := rand.New(rand.NewPCG(1, 2)), map[*osfstest.Mem]kv.Seq{}
		w.fault.SetRule(func(c osfstest.Call) osfstest.Outcome {
			mu.Lock()
			defer mu.Unlock()
			if c.Op == osfstest.OpSync || c.Op == osfstest.OpSyncDir {
				cuts[w.disk.CrashClone(r, osfstest.AnyCrash(r))] = w.e.DurableSeq()
			}
			return osfstest.Outcome{}
		})
		for i := range 12 {
			w.commits(i)
			w.synced(1)
			if i == 6 {
				must(w.t, w.s.Flush(w.t.Context()))
			}
		}
		w.fault.SetRule(nil)
		for disk, durable := range cuts {
			if res := w.restored(disk, "/d0"); res.Seq < durable || !res.Whole() || len(res.Problems) > 0 {
				w.t.Fatalf("restored %+v, want batch %d", res, durable)
			}
		}
	})
}

func TestMirrorReusesAndDeletesOnlyShippedFiles(t *testing.T) {
	inMirrorWorld(t, func(w *mirrorWorld) {
		w.syncedLarge(9)
		time.Sleep(2 * mirrorRest)
		w.wantAll("/d0")
		must(w.t, w.s.Flush(w.t.Context()))
		for range 3 {
			w.syncedLarge(4)
			w.wantAll("/d0")
			must(w.t, w.s.Flush(w.t.Context()))
		}
		if n := len(w.files(0)); n > 4 {
			w.t.Errorf("%d files: none was reused", n)
		}
		time.Sleep(2 * mirrorRest)
		if n := len(w.files(0)); n != 1 {
			w.t.Errorf("%d files at rest", n)
		}
		var calls atomic.Int64
		w.fault.SetRule(func(osfstest.Call) osfstest.Outcome { calls.Add(1); return osfstest.Outcome{} })
		time.Sleep(time.Hour)
		if n := calls.Load(); n > 0 {
			w.t.Errorf("%d calls at rest", n)
		}
		must(w.t, w.s.ReplaceLog(w.t.Context()))
		if n := len(w.files(0)); n != 0 {
			w.t.Errorf("%d files keep deleted metadata after ReplaceLog", n)
		}
		w.synced(1)
		w.wantAll("/d0")
		must(w.t, w.s.Flush(w.t.Context()))
		if w.s.Close(); len(w.files(0)) != 0 {
			w.t.Error("a clean stop leaves files")
		}
	})
}

func TestMirrorIsBoundedWhileGroupsFail(t *testing.T) {
	inMirrorWorld(t, func(w *mirrorWorld) {
		w.maxBytes = 2 * mirrorFileBytes
		w.restart(image(w.system))
		inherited := len(w.files(0))
		w.fault.SetRule(func(c osfstest.Call) osfstest.Outcome {
			if c.Op == osfstest.OpLink && strings.HasPrefix(c.Name, "/d0/") {
				return osfstest.Outcome{Err: syscall.ENOSPC}
			}
			return osfstest.Outcome{}
		})
		w.syncedLarge(10)
		if got := w.mirroring(); len(w.files(0)) > inherited+2 || !slices.Equal(got, []fsapi.DriveID{2}) {
			w.t.Errorf("%d files on the full drive; drives %v mirror", len(w.files(0)), got)
		}
		w.wantAll()
	})
}

// A power cut can keep a batch in a mirror file that the engine loses. Its number is then used again.
func TestMirrorIgnoresBatchesThatACrashHasLost(t *testing.T) {
	inMirrorWorld(t, func(w *mirrorWorld) {
		w.synced(5)
		before := image(w.system)
		w.commits(6)
		must(w.t, w.e.Sync(w.t.Context()))
		time.Sleep(time.Second)
		w.restart(before)
		if snap, err := w.e.Snapshot(); err != nil || LostDurable(w.t.Context(), w.dirs[0], storeKey, snap.Stamp()) || snap.Close() != nil {
			w.t.Errorf("a crash is taken for a rollback (%v)", err)
		}
		w.synced(2)
		w.wantAll("/d0") // the files of both processes, and no group
		w.copies.Store(0)
		w.synced(1)
		must(w.t, w.s.Flush(w.t.Context()))
		w.wantAll("/d0")
		time.Sleep(time.Minute)
		if n := len(w.files(0)); n != 0 {
			w.t.Errorf("%d files although none is wanted", n)
		}
	})
}

// As after a recovery: the drives have a history that the engine does not continue.
func TestMirrorContinuesTheFirstCheckpointOfANewEpoch(t *testing.T) {
	inMirrorWorld(t, func(w *mirrorWorld) {
		older := image(w.system)
		w.synced(5)
		must(w.t, w.s.Flush(w.t.Context()))
		time.Sleep(time.Second)
		w.restart(older)
		w.synced(1)
		synctest.Wait() // the Mirror has asked for the checkpoint
		w.synced(1)
		w.wantAll("/d0")
	})
}

func TestMirrorRevealsAnOlderImageOfTheEngine(t *testing.T) {
	inMirrorWorld(t, func(w *mirrorWorld) {
		w.synced(3)
		snap, err := w.e.Snapshot()
		must(w.t, err)
		stamp := snap.Stamp()
		must(w.t, snap.Close())
		if w.synced(2); !LostDurable(w.t.Context(), w.dirs[0], storeKey, stamp) {
			w.t.Error("two lost syncs are taken for a crash")
		}
	})
}

func TestMirrorMovesOffAFailingDrive(t *testing.T) {
	for name, fault := range map[string]osfstest.Outcome{
		"broken": {Err: syscall.EIO, Short: 100}, "full": {Err: syscall.ENOSPC}, "read-only": {Err: syscall.EROFS}, "hung": {Delay: time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			inMirrorWorld(t, func(w *mirrorWorld) {
				w.synced(3)
				w.onMirrorWrites("/d0/", func() osfstest.Outcome { return fault })
				began := time.Now()
				w.synced(3)
				if took := time.Since(began); took > DefaultStragglerTimeout {
					w.t.Errorf("three syncs took %v", took)
				}
				w.wantAll("/d1")

				w.onMirrorWrites("/", func() osfstest.Outcome { return fault })
				w.synced(3)
				if st := w.s.MirrorStatus(); len(st.Drives) > 0 || st.Err == nil {
					w.t.Errorf("status without a working drive: %+v", st)
				}
				w.fault.SetRule(nil)
				time.Sleep(3 * time.Minute)
				if got := w.mirroring(); len(got) != 1 {
					w.t.Errorf("drives %v mirror after the repair", got)
				}
				w.synced(1)
				w.wantAll()
			})
		})
	}
}

func TestDamageInsideAMirrorFileIsAGap(t *testing.T) {
	inMirrorWorld(t, func(w *mirrorWorld) {
		w.copies.Store(2)
		w.synced(10)
		disk, name := image(w.disk), "/d0/"+w.files(0)[0].Name
		data, err := osfs.ReadFile(disk, name)
		must(w.t, err)
		off := 0
		for _, batches, size := decodeRecord(data, storeKey); batches[0].Seq != w.last()-4; _, batches, size = decodeRecord(data[off:], storeKey) {
			off += size
		}
		f, err := disk.OpenFile(name, os.O_WRONLY, 0)
		must(w.t, err)
		_, err = f.WriteAt([]byte("damage"), int64(off+headerLen+10))
		must(w.t, err)
		must(w.t, f.Close())

		if res := w.restored(disk); res.Seq != w.last() || !res.Whole() {
			w.t.Errorf("with a second mirror: %+v", res)
		}
		res := w.restored(disk, "/d0")
		if res.Seq != w.last()-5 || res.Gap == nil || res.Gap.Last != w.last()-4 {
			w.t.Fatalf("restored %+v of %d batches", res, w.last())
		}
		var later []kv.Seq
		w.on(disk, func(drives []drive.Drive) {
			must(w.t, res.Gap.Later(drives, storeKey)(w.t.Context(), func(b kv.Batch) error { later = append(later, b.Seq); return nil }))
		}, "/d0")
		if diff := cmp.Diff([]kv.Seq{w.last() - 3, w.last() - 2, w.last() - 1, w.last()}, later); diff != "" {
			w.t.Errorf("salvaged batches (-want +got):\n%s", diff)
		}
	})
}
