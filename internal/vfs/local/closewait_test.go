package local_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/kv/mem"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// closeRig is a volume whose drive and log can fail without notice. It needs a synctest bubble.
type closeRig struct {
	*rig
	log       *stallingLog
	onSegment atomic.Pointer[func(bytes int64) error]
	onAdd     atomic.Pointer[func()] // called once, while a flush collects data
	back      chan struct{}          // closed at the end of the test
	files     int
	outages   local.Outages
	staging   atomic.Bool // segments look like staging copies
}

// stallingLog is an engine that is durable only up to its last Sync.
type stallingLog struct {
	kv.Engine
	stalled atomic.Bool
	durable atomic.Uint64
	syncs   atomic.Int64
}

func (l *stallingLog) DurableSeq() kv.Seq { return kv.Seq(l.durable.Load()) }

func (l *stallingLog) Sync(ctx context.Context) error {
	if l.stalled.Load() {
		<-ctx.Done()
		return vfs.Interrupted(ctx)
	}
	l.syncs.Add(1)
	time.Sleep(time.Millisecond)
	l.durable.Store(uint64(l.LastSeq()))
	return nil
}

type segmentHookBlob struct {
	local.Blob
	r *closeRig
}

type segmentHookBatch struct {
	local.BlobBatch
	r *closeRig
}

func (b segmentHookBlob) NewBatch(ctx context.Context, vol fsapi.VolumeID, c blob.Class) local.BlobBatch {
	return segmentHookBatch{b.Blob.NewBatch(ctx, vol, c), b.r}
}

func (b segmentHookBatch) Add(ctx context.Context, ino fsapi.Ino, off int64, data []byte, hold bool) (int, error) {
	if hook := b.r.onAdd.Swap(nil); hook != nil {
		(*hook)()
	}
	return b.BlobBatch.Add(ctx, ino, off, data, hold)
}

func (b segmentHookBatch) Finish(ctx context.Context, mode blob.Mode) (*fsapi.StoredData, error) {
	stored, err := b.BlobBatch.Finish(ctx, mode)
	if hook := b.r.onSegment.Load(); err == nil && hook != nil && len(stored.Segments) > 0 {
		err = (*hook)(stored.Segments[0].Size)
	}
	if err == nil && b.r.staging.Load() {
		stored.Segments[0].Want = []fsapi.CopySpec{{Tier: "cold", Replicas: 1}}
	}
	return stored, err
}

func newCloseRig(t *testing.T) *closeRig {
	engine, err := mem.Open(mem.Options{})
	if err != nil {
		t.Fatal(err)
	}
	r := &closeRig{log: &stallingLog{Engine: engine}, back: make(chan struct{})}
	r.outages.LogInterval = time.Second
	r.rig = newRig(t, rigOptions{engine: r.log, options: func(o *local.Options) {
		o.Blob, o.FlushAge, o.Outages = segmentHookBlob{o.Blob, r}, time.Second, &r.outages
		o.IsLocal = func([]policy.Copy) bool { return true }
	}})
	t.Cleanup(func() {
		r.onSegment.Store(nil)
		r.log.stalled.Store(false)
		close(r.back)
		synctest.Wait()
	})
	return r
}

func (r *closeRig) hangDrive() { r.onSegment.Store(new(func(int64) error { <-r.back; return nil })) }

// move writes and closes up to count files, as mv does. It stops at a close that fails or takes a minute, and returns the
// files before it.
func (r *closeRig) move(count, size int, pause time.Duration) (closed []fsapi.Ino) {
	for range count {
		r.files++
		f := r.create(fmt.Sprint(r.files))
		r.write(f, noise(uint64(r.files), size), 0)
		ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
		err := f.Flush(ctx, vfs.LockOwner{})
		cancel()
		r.ok(f.Close())
		if err != nil {
			break
		}
		closed = append(closed, f.Ino())
		time.Sleep(pause)
	}
	return closed
}

// wantsStoredSoon fails unless the files leave memory within five seconds.
func (r *closeRig) wantsStoredSoon(files []fsapi.Ino) {
	r.Helper()
	time.Sleep(5 * time.Second)
	for i, ino := range files {
		if _, dirty := (local.Deleted{FS: r.fs}).InUse(ino); dirty {
			r.Fatalf("file %d of %d was closed without an error, and is only in memory", i+1, len(files))
		}
	}
}

func TestClosedFilesDoNotPileUp(t *testing.T) {
	failWith := func(err error) func(*closeRig) {
		return func(r *closeRig) { r.onSegment.Store(new(func(int64) error { return err })) }
	}
	for name, fault := range map[string]func(*closeRig){
		"hung":        (*closeRig).hangDrive,
		"unreachable": failWith(fsapi.Codef(fsapi.IO, fsapi.CodeOutage, "unreachable")),
		"full":        failWith(fsapi.NoSpace),
		"slow": func(r *closeRig) {
			r.onSegment.Store(new(func(bytes int64) error { time.Sleep(time.Duration(bytes) * time.Second / 100_000); return nil }))
		},
	} {
		for size, count := range map[int]int{30 << 10: 60, 1100 << 10: 5} {
			t.Run(fmt.Sprint(name, size), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newCloseRig(t)
					r.wantsStoredSoon(r.move(2, size, 0))
					fault(r)
					r.wantsStoredSoon(r.move(count, size, time.Millisecond))
				})
			})
		}
	}
}

// Small files need only the log. A move that is under way stops within seconds, and a later one at its first file.
func TestCloseWaitsForTheLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCloseRig(t)
		r.move(2, 100, 0)
		r.log.stalled.Store(true)
		for _, most := range []int{4, 0} {
			if closed := len(r.move(20, 100, time.Second)); closed > most {
				t.Errorf("%d files were closed, want at most %d", closed, most)
			}
		}
	})
}

func TestHealthyClosesSeldomWait(t *testing.T) {
	for _, size := range []int{100, 8 << 10} {
		synctest.Test(t, func(t *testing.T) {
			r := newCloseRig(t)
			before := r.log.syncs.Load()
			closed := r.move(500, size, 10*time.Millisecond)
			if waits := r.log.syncs.Load() - before; len(closed) != 500 || waits > 5 {
				t.Errorf("%d of %d closes of %d bytes waited", waits, len(closed), size)
			}
			r.wantsStoredSoon(closed)
		})
	}
}

// While all flushers hang, files that need no drive are stored. Readers and sessions do not wait.
func TestHungDriveDelaysOnlyItsWriters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCloseRig(t)
		r.hangDrive()
		remote := *fsapi.Root
		remote.Call.Session = 7
		for i := range local.DefaultFlushers {
			a, writer, err := r.fs.Create(r.ctx, &remote, fsapi.RootIno, fmt.Sprint("large", i), vfs.NewNode{Mode: 0o644}, rw)
			r.ok(err)
			reader, err := r.fs.Open(r.ctx, fsapi.Root, a.Ino, vfs.OpenRead)
			r.ok(err)
			r.write(writer, noise(uint64(100+i), 1100<<10), 0)
			ctx, cancel := context.WithTimeout(r.ctx, time.Second)
			for _, f := range []vfs.File{reader, writer} {
				r.ok(f.Flush(ctx, vfs.LockOwner{}))
				r.ok(f.Close())
			}
			cancel()
			time.Sleep(2 * time.Second)
		}
		closed := r.move(10, 100, 0)
		if len(closed) != 10 {
			t.Errorf("%d of 10 small files were closed", len(closed))
		}
		r.wantsStoredSoon(closed)
	})
}

// Small segments for a bucket go to a disk first, which must not vouch for the bucket.
func TestStagingCopyProvesNoBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCloseRig(t)
		r.staging.Store(true)
		r.move(2, 2<<20, 0)
		r.hangDrive()
		r.wantsStoredSoon(r.move(1, 3<<20, 0))
	})
}

// A fast writer must not hand a log in a bucket more small files than that has been seen to store.
func TestLogInBucketLimitsClosedBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCloseRig(t)
		r.outages.LogInBucket = true
		r.move(1, 2000, 0)
		r.log.stalled.Store(true)
		if closed := len(r.move(200, 2000, 0)); closed > 128 {
			t.Errorf("%d files were closed", closed)
		}
	})
}

func TestDuplicatesProveNoDrive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCloseRig(t)
		r.wantsStoredSoon(r.move(1, 2<<20, 0))
		r.hangDrive()
		f := r.create("duplicate")
		r.write(f, noise(1, 2<<20), 0)
		r.ok(f.Flush(r.ctx, vfs.LockOwner{}))
		r.ok(f.Close())
		r.wantsStoredSoon(r.move(1, 2<<20, 0))
	})
}

// Two processes share a descriptor.
func TestSecondCloseWaitsToo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCloseRig(t)
		r.hangDrive()
		r.move(1, 100, 0)
		f := r.create("shared")
		r.write(f, noise(9, 2<<20), 0)
		ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
		defer cancel()
		go f.Flush(ctx, vfs.LockOwner{})
		synctest.Wait()
		if f.Flush(ctx, vfs.LockOwner{}) == nil {
			t.Error("the second close has succeeded")
		}
		r.ok(f.Close())
	})
}
