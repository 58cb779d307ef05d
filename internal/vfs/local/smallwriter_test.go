package local_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// stallSegments keeps all segments from being committed until the test ends.
func (r *rig) stallSegments() {
	r.drive.Fail = func(op, _ string) error {
		if op == "Commit" {
			<-r.ctx.Done()
		}
		return nil
	}
}

// copyEndlessly writes files of size bytes to the root until the test ends. It wants a bubble of synctest.
func (r *rig) copyEndlessly(seed uint64, size int) {
	piece, done := min(size, 128<<10), make(chan struct{})
	r.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		for seed <<= 32; r.ctx.Err() == nil; {
			_, f, err := r.fs.Create(r.ctx, fsapi.Root, fsapi.RootIno, fmt.Sprint(seed), vfs.NewNode{Mode: 0o644}, rw)
			if err != nil {
				return
			}
			for off := 0; off < size && r.ctx.Err() == nil; off, seed = off+piece, seed+1 {
				f.WriteAt(r.ctx, noise(seed, piece), int64(off))
			}
			f.Close()
		}
	}()
}

// commitNewFile creates, writes and syncs a file, as SQLite does with its journal.
func (r *rig) commitNewFile(dir fsapi.Ino, size int) {
	r.Helper()
	ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
	defer cancel()
	f := r.createIn(dir, fmt.Sprint("journal", size), rw)
	defer f.Close()
	data := noise(uint64(size), size)
	for off := 0; off < size; off += 4096 {
		_, err := f.WriteAt(ctx, data[off:off+4096], int64(off))
		r.ok(err)
	}
	r.ok(f.Sync(ctx, false))
}

func TestCommitPassesStalledCopies(t *testing.T) {
	const limit = 16 << 20
	for name, sizes := range map[string][]int{"one file": {1 << 30}, "four files": {1 << 30, 1 << 30, 1 << 30, 1 << 30}, "many files": {256 << 10}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				budget := local.NewBudget(limit)
				r := settled(t, rigOptions{options: func(o *local.Options) { o.Budget = budget }})
				r.mkdir("db")
				r.stallSegments()
				for i, size := range sizes {
					r.copyEndlessly(uint64(i+1), size)
					time.Sleep(10 * time.Second)
				}
				if used := budget.Used(); used < limit*3/4 || used > limit {
					t.Fatalf("the copies hold %d bytes of %d", used, limit)
				}
				r.commitNewFile(r.path("db").Ino, 4096)
				r.commitNewFile(r.path("db").Ino, 400<<10) // more than each of the many files
			})
		})
	}
}

func TestStalledVolumeStopsNoOther(t *testing.T) {
	for name, stall := range map[string]func(*rig){
		"hung": (*rig).stallSegments,
		"failing": func(r *rig) {
			r.drive.Fail = func(string, string) error { return fsapi.Errorf(fsapi.IO, "broken") }
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				budget := local.NewBudget(8 << 20)
				shared := rigOptions{options: func(o *local.Options) { o.Budget = budget }}
				stalled, healthy := settled(t, shared), settled(t, shared)
				healthy.drive.Fail = func(string, string) error { time.Sleep(time.Second / 2); return nil }
				stall(stalled)
				f := stalled.create("large")
				defer f.Close()
				stalled.write(f, noise(1, 8<<20), 0)
				healthy.commitNewFile(fsapi.RootIno, 3<<20)
			})
		})
	}
}

func TestSyncedFileSharesNoBatchWithACopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := settled(t, rigOptions{})
		r.stallSegments()
		db := r.create("db")
		defer db.Close()
		r.ok(db.Sync(r.ctx, false))
		for i := range uint64(4) {
			f := r.create(fmt.Sprint(i))
			r.write(f, noise(i, 512<<10), 0)
			r.ok(f.Close())
		}
		r.write(db, noise(9, 4096), 0)
		time.Sleep(2 * local.DefaultFlushAge)
		synced := make(chan error, 1)
		go func() { synced <- db.Sync(r.ctx, false) }()
		select {
		case err := <-synced:
			r.ok(err)
		case <-time.After(time.Minute):
			t.Error("the fsync waits for the segment of the other files")
		}
	})
}
