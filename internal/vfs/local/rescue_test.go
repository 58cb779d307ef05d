package local_test

import (
	"bytes"
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// newRescueRig returns a rig whose drive has just worked, and whose journal can take limit bytes.
func newRescueRig(t *testing.T, limit int64) *closeRig {
	r := newCloseRig(t)
	r.outages.JournalRoom = func(context.Context) int64 { return limit - r.journalBytes() }
	r.outages.PackJournal = func(context.Context) error { return fsapi.IO }
	r.move(1, 2<<20, 0)
	return r
}

func (r *closeRig) journalBytes() int64 {
	used, _ := r.meta.JournalBytes(r.ctx)
	return used
}

func (r *closeRig) wantsContent(ino fsapi.Ino, want []byte) {
	r.Helper()
	f, err := r.fs.Open(r.ctx, fsapi.Root, ino, vfs.OpenRead)
	r.ok(err)
	got := make([]byte, len(want)+1)
	n, _ := f.ReadAt(r.ctx, got, 0)
	r.ok(f.Close())
	if !bytes.Equal(got[:n], want) {
		r.Fatalf("inode %d has the wrong content", ino)
	}
}

func TestClosedFilesAreRescued(t *testing.T) {
	unreachable := func(r *closeRig) {
		r.onSegment.Store(new(func(int64) error { return fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "unreachable") }))
	}
	for name, tc := range map[string]struct {
		fault               func(*closeRig)
		count, size, closes int
		limit               int64
	}{
		"hung, shared batch":    {(*closeRig).hangDrive, 40, 30 << 10, 40, 1 << 30},
		"hung, streamed":        {(*closeRig).hangDrive, 2, 9 << 20, 2, 1 << 30},
		"hung, small journal":   {(*closeRig).hangDrive, 9, 1100 << 10, 2, 5 << 20},
		"unreachable, shared":   {unreachable, 4, 600 << 10, 4, 1 << 30},
		"unreachable, streamed": {unreachable, 1, 9 << 20, 1, 1 << 30},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRescueRig(t, tc.limit)
				tc.fault(r)
				closed := r.move(tc.count, tc.size, 0)
				if len(closed) != tc.closes {
					t.Errorf("%d files were closed, want %d", len(closed), tc.closes)
				}
				time.Sleep(time.Second)
				r.wantsStoredSoon(closed)
				for i, ino := range closed {
					r.wantsContent(ino, noise(uint64(i+2), tc.size))
				}
			})
		})
	}
}

// The file changes while its flush hangs. It is rescued, but syncs still need the drive.
func TestRescueKeepsLaterWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRescueRig(t, 1<<30)
		r.hangDrive()
		f, want := r.create("file"), noise(7, 2<<20+100)
		r.write(f, want[:2<<20+50], 0)
		r.ok(f.Flush(r.ctx, vfs.LockOwner{}))
		time.Sleep(3 * time.Second)
		copy(want[1000:], "newer")
		r.write(f, want[1000:1005], 1000)
		r.write(f, want[2<<20+50:], 2<<20+50)
		syncs := func(sync func(context.Context) error) bool {
			ctx, cancel := context.WithTimeout(r.ctx, 20*time.Second)
			defer cancel()
			return sync(ctx) == nil
		}
		fsyncs := func(f vfs.File) bool { return syncs(func(ctx context.Context) error { return f.Sync(ctx, false) }) }
		if fsyncs(f) || syncs(r.fs.Syncfs) || syncs(func(ctx context.Context) error { return r.fs.Commit(ctx, f.Ino()) }) {
			t.Error("a sync has succeeded without the drive")
		}
		r.wantsStoredSoon([]fsapi.Ino{f.Ino()})
		r.wantsContent(f.Ino(), want)
		duplicate, other := r.create("duplicate"), r.create("other")
		r.write(duplicate, noise(7, 2<<20+100)[:2<<20+50], 0)
		r.write(other, noise(8, 10<<10), 0)
		if fsyncs(duplicate) || !fsyncs(other) {
			t.Error("the fsync of a duplicate must wait, and that of another small file must not")
		}
		for _, f := range []vfs.File{f, duplicate, other} {
			r.ok(f.Close())
		}
	})
}

// Sweeps run between the transactions of a rescue. One of them has begun before the pause.
func TestRescueOutlastsSweeps(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRescueRig(t, 1<<30)
		var paused, swept atomic.Bool
		r.outages.PauseSweeps = func() func() { paused.Store(true); return func() { paused.Store(false) } }
		r.outages.JournalRoom = func(ctx context.Context) int64 {
			if !paused.Load() || !swept.Load() {
				if n, _, _ := r.meta.SweepChunks(ctx, 1000); n > 0 {
					swept.Store(true)
				}
			}
			return 1 << 30
		}
		r.hangDrive()
		closed := r.move(1, 6<<20, 0)
		time.Sleep(time.Second)
		r.wantsStoredSoon(closed)
		r.wantsContent(closed[0], noise(2, 6<<20))
		if !swept.Load() {
			t.Error("no chunk was swept")
		}
	})
}

func TestRescueSparesAFullJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRescueRig(t, 3<<20)
		r.onSegment.Store(new(func(int64) error { time.Sleep(20 * time.Second); return nil }))
		closed := r.move(1, 1100<<10, 0)
		r.move(6, 400<<10, 0) // these closes wait, and go to the journal
		time.Sleep(time.Minute)
		if used := r.journalBytes(); used > 3<<20 {
			t.Errorf("the journal has %d bytes", used)
		}
		r.wantsStoredSoon(closed)
		r.wantsContent(closed[0], noise(2, 1100<<10))
	})
}
