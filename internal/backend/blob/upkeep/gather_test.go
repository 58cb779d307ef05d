package upkeep_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// unit stands for 1 MiB: a segment of the billed rig has 64 of them.
const unit = 16 << 10

// billedRig has local drives and a bucket that counts what a provider bills.
type billedRig struct {
	*rig
	bucket     *providerDrive
	puts       atomic.Int64
	downloaded atomic.Int64
	refuse     atomic.Bool // uploads fail
	minNodes   func(tier string) int
	written    int64
}

// providerDrive is a bucket with a URL.
type providerDrive struct {
	*blobtest.Drive
	where string
}

func (d *providerDrive) Info() drive.Info {
	i := d.Drive.Info()
	i.Where = d.where
	return i
}

func newBilledRig(t *testing.T, copies string, hot int) *billedRig {
	t.Helper()
	r := &billedRig{rig: copiesRig(t, copies, map[string]int{"hot": hot})}
	r.bucket = &providerDrive{Drive: blobtest.NewDrive(99).With("cold", "cloud").OfKind("bucket"), where: "s3://b"}
	r.bucket.OnRead = func(n int) { r.downloaded.Add(int64(n)) }
	r.bucket.Fail = func(op, _ string) error {
		if op == "Commit" && r.refuse.Load() {
			return fsapi.Errorf(fsapi.IO, "refused")
		}
		if op == "Commit" {
			r.puts.Add(1)
		}
		return nil
	}
	if err := r.set.Add(r.bucket); err != nil {
		t.Fatal(err)
	}
	r.restart()
	return r
}

func (r *billedRig) restart() {
	r.t.Helper()
	c := clocktest.FixedTimers(r.clock, time.Millisecond)
	s, err := blob.New(blob.Options{
		Index: r.meta, Keys: blobtest.Keys{Cipher: fsapi.CipherAES256GCM}, Drives: r.set, Clock: c, Workers: 2, SegmentBytes: 64 * unit, JournalMaxBytes: unit / 2, MinNodes: r.minNodes,
		StagingCopy: func(want []policy.Copy, plain int64) (policy.Copy, bool) {
			return r.up.Uploads.StagingCopy(want, plain)
		},
	})
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { s.Close() })
	r.store = s
	if r.up, err = upkeep.New(upkeep.Options{Store: s, Meta: r.meta, Drives: r.set, Clock: c, BytesPerSecond: -1, BatchBytes: 64 * unit, UploadAge: time.Minute}); err != nil {
		r.t.Fatal(err)
	}
	r.up.StartGathering()
}

// put writes and syncs a file of so many units.
func (r *billedRig) put(units int) *fsapi.StoredData {
	r.written += int64(units) * unit
	return r.write(fmt.Sprint("f", len(r.files)), blob.Auto, random(uint64(len(r.files)), units*unit))
}

// pass lets time pass, and upkeep do what is due.
func (r *billedRig) pass(d time.Duration) {
	r.t.Helper()
	r.clock.Advance(d)
	for _, step := range []func(context.Context) error{r.up.Scan, r.up.MergeDue, r.up.Scan} {
		if err := step(r.t.Context()); err != nil {
			r.t.Fatal(err)
		}
	}
}

func (r *billedRig) gc(o upkeep.GCOptions) upkeep.GCReport {
	r.t.Helper()
	report, err := r.up.GC(r.t.Context(), o)
	if err != nil {
		r.t.Fatal(err)
	}
	return report
}

// inBucket checks that nothing is pending, and that the bucket alone has every file. It returns the bytes in the bucket.
func (r *billedRig) inBucket() (bytes int64) {
	r.t.Helper()
	if left := r.pending(); len(left) > 0 {
		r.t.Fatalf("still pending: %+v", left)
	}
	if err := r.meta.Segments(r.t.Context(), fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if s.HasPartOn(false, 0, 99) {
			bytes += s.Size
		}
		return true
	}); err != nil {
		r.t.Fatal(err)
	}
	for _, d := range r.drives {
		if err := r.set.SetState(d.Info().ID, drive.Offline); err != nil {
			r.t.Fatal(err)
		}
		d.Clear()
	}
	r.check()
	return bytes
}

// D26: at most 32 PUTs for a GiB, and each byte once.
func TestSmallSegmentsShareUploads(t *testing.T) {
	for _, copies := range []string{"hot:1,cold:1", "hot:1:evictable,cold:1", "cold:1"} {
		for _, size := range []int{1, 3, 5, 33, 70} {
			t.Run(fmt.Sprint(copies, " ", size), func(t *testing.T) {
				r := newBilledRig(t, copies, 1)
				for r.written < 256*unit {
					r.put(size)
					r.pass(time.Duration(size) * 100 * time.Millisecond)
				}
				r.pass(10 * time.Second)
				r.gc(upkeep.GCOptions{SkipDelay: true})
				if n := r.downloaded.Load(); n > 0 {
					t.Errorf("%d bytes were downloaded", n)
				}
				if perGiB := r.puts.Load() * 1024 * unit / r.written; perGiB > 32 {
					t.Errorf("%d PUTs, which is %d for a GiB", r.puts.Load(), perGiB)
				}
				if n := r.inBucket(); n > r.written*11/10 || r.puts.Load() != int64(len(r.bucket.Names())) {
					t.Errorf("%d bytes in %d objects after %d PUTs, for %d bytes written", n, len(r.bucket.Names()), r.puts.Load(), r.written)
				}
			})
		}
	}
}

// D15, D16: data that waits is pending, and no writer can keep it waiting beyond the stated time, nor can a restart.
func TestUploadWaitIsBounded(t *testing.T) {
	for _, copies := range []string{"hot:1,cold:1", "cold:1"} {
		t.Run(copies, func(t *testing.T) {
			r := newBilledRig(t, copies, 1)
			for i := range 11 {
				r.put(1)
				if i == 5 {
					r.restart()
				}
				r.pass(5 * time.Second)
			}
			list := r.pending()
			if b := r.up.Backlog(); r.puts.Load() > 0 || b.Segments != 11 || !strings.Contains(r.up.WaitReason(list[0]), "until 2026-01-02T03:05:05Z") {
				t.Fatalf("after 55 s: %d PUTs, backlog %+v, waiting for %q", r.puts.Load(), b, r.up.WaitReason(list[0]))
			}
			r.put(1)
			r.pass(5 * time.Second)
			if r.inBucket(); r.puts.Load() != 1 {
				t.Errorf("%d PUTs after a minute", r.puts.Load())
			}
		})
	}
}

// D2: ack=remote waits for the merged segment, and not for the clock, which stands still here.
func TestAwaitCopiesEndsTheWait(t *testing.T) {
	for _, copies := range []string{"hot:1,cold:1", "cold:1"} {
		t.Run(copies, func(t *testing.T) {
			r := newBilledRig(t, copies, 1)
			r.put(5)
			r.pass(0)
			r.put(5) // the queue has not seen this one
			ctx, stop := context.WithCancel(t.Context())
			var queue sync.WaitGroup
			queue.Go(func() {
				for r.up.Scan(ctx) == nil && ctx.Err() == nil {
					time.Sleep(time.Millisecond)
				}
			})
			err := r.up.AwaitCopies(ctx)
			left := r.pending()
			stop()
			queue.Wait()
			if r.inBucket(); err != nil || len(left) > 0 || r.puts.Load() > 2 {
				t.Errorf("%v, %d pending, %d PUTs", err, len(left), r.puts.Load())
			}
		})
	}
}

// 'strake flush --copies' asks for the backlog until it is empty, also while a writer goes on.
func TestFlushHoldsNothingWhileItWaits(t *testing.T) {
	r := newBilledRig(t, "hot:1,cold:1", 1)
	r.put(5)
	r.put(5)
	done, err := r.up.Uploads.ReleaseUploads(t.Context())
	if done(); err != nil {
		t.Fatal(err)
	}
	r.put(1)
	if r.pass(0); len(r.pending()) != 1 || r.puts.Load() != 1 {
		t.Fatalf("after a flush: %d pending, %d PUTs", len(r.pending()), r.puts.Load())
	}
	for range 5 {
		r.up.Uploads.BacklogPolled(false)
		r.put(1)
		if r.pass(time.Second); len(r.pending()) > 0 {
			t.Fatalf("pending: %+v", r.pending())
		}
	}
	r.up.Uploads.BacklogPolled(true)
	r.put(1)
	r.pass(3 * time.Second)
	r.up.Uploads.BacklogPolled(false) // no flush came before
	if r.pass(time.Second); len(r.pending()) != 1 {
		t.Errorf("after its last question: %d pending", len(r.pending()))
	}
}

func TestFailedMergeLosesNothing(t *testing.T) {
	r := newBilledRig(t, "cold:1", 1)
	r.put(3)
	r.put(3)
	r.pass(0)
	r.refuse.Store(true)
	r.pass(time.Minute)
	if r.pass(0); r.up.Backlog().Failing != 2 {
		t.Errorf("backlog %+v", r.up.Backlog())
	}
	r.check()
	r.refuse.Store(false)
	r.pass(time.Hour)
	r.inBucket()
}

// D14: a staging copy is never less safe than the acknowledgement class promises.
func TestStagingCopy(t *testing.T) {
	for name, c := range map[string]struct {
		nodes, quorum int
		change        func(*billedRig)
		replicas      int // on local drives; 0: it goes to the bucket
	}{
		"one server":       {nodes: 1, replicas: 1},
		"three voters":     {nodes: 3, quorum: 2, replicas: 2},
		"one storage node": {nodes: 1, quorum: 1},
		"no local drive":   {},
		"little space":     {nodes: 1, change: func(r *billedRig) { r.drives[0].SetAvail(100 * unit) }},
	} {
		t.Run(name, func(t *testing.T) {
			r := newBilledRig(t, "cold:1", 0)
			for i := range c.nodes {
				d := blobtest.NewDrive(fsapi.DriveID(i + 1)).OnNode(fmt.Sprint("//n", i))
				r.drives = append(r.drives, d)
				if c.change != nil {
					c.change(r)
				}
				if err := r.set.Add(d); err != nil {
					t.Fatal(err)
				}
			}
			r.minNodes = func(tier string) int { return map[string]int{"hot": c.quorum}[tier] }
			r.restart()
			got := r.put(5).Segments[0].Copies[0]
			if staged := got.Tier == "hot"; staged != (c.replicas > 0) || staged && len(got.Drives) != c.replicas {
				t.Errorf("written to %+v", got)
			}
		})
	}
}

// D26: compaction does not cost more than it saves, unless a user asks for the space.
func TestBucketIsCompactedOnlyForGain(t *testing.T) {
	const wasabi, day = "s3://b?endpoint=https://s3.eu-west-1.wasabisys.com", 24 * time.Hour
	for name, c := range map[string]struct {
		copies, where string
		age           time.Duration
		live          int // of 10 files
		now, want     bool
	}{
		"a local copy":                {copies: "hot:1,cold:1", live: 4, want: true},
		"a download for little":       {copies: "cold:1", live: 4},
		"a download for much":         {copies: "cold:1", live: 2, want: true},
		"within the minimum period":   {copies: "hot:1,cold:1", where: wasabi, age: 89 * day, live: 1},
		"after it":                    {copies: "hot:1,cold:1", where: wasabi, age: 91 * day, live: 1, want: true},
		"that of a storage class":     {copies: "hot:1,cold:1", where: "gs://b?class=NEARLINE", age: 29 * day, live: 1},
		"the user asks for the space": {copies: "cold:1", where: wasabi, live: 4, now: true, want: true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newBilledRig(t, c.copies, 1)
			r.bucket.where = c.where
			for range 10 {
				r.put(2)
			}
			r.pass(time.Minute)
			for i := c.live; i < 10; i++ {
				r.remove(fmt.Sprint("f", i))
			}
			r.clock.Advance(c.age)
			if got := r.gc(upkeep.GCOptions{SkipDelay: c.now}).Compact.Segments > 0; got != c.want {
				t.Errorf("compacted: %v", got)
			}
			r.check()
		})
	}
}

func TestUploadedSegmentsAreNotMergedAgain(t *testing.T) {
	r := newBilledRig(t, "hot:1,cold:1", 1)
	for range 20 {
		r.put(3)
		r.pass(time.Minute)
	}
	r.gc(upkeep.GCOptions{SkipDelay: true})
	if r.pass(time.Minute); r.puts.Load() != 20 {
		t.Errorf("%d PUTs for 20 files", r.puts.Load())
	}
}

// The segments that a merge has emptied stay for a while. Reads prefer the merged one, and use them if it is unreachable.
func TestReadsFollowAMerge(t *testing.T) {
	r := newBilledRig(t, "cold:1", 1)
	r.put(3)
	r.put(3)
	r.check()
	r.pass(time.Minute)
	if r.check(); r.downloaded.Load() < r.written {
		t.Errorf("%d of %d bytes came from the bucket", r.downloaded.Load(), r.written)
	}
	r.bucket.Clear()
	r.check()
}

// A merge leaves its sources behind for gc.delay. They must not fill a disk that has room for the data.
func TestMergesLeaveRoomForWriters(t *testing.T) {
	const size = 1000 * unit
	r := newBilledRig(t, "hot:1,cold:1", 1)
	disk := r.drives[0]
	write := func(until int64) {
		for r.written < until {
			used := 0
			for _, name := range disk.Names() {
				used += len(disk.Bytes(name))
			}
			if size-used < 10*unit {
				t.Fatalf("%d%% of the disk were written, and it is full", r.written*100/size)
			}
			disk.SetAvail(int64(size - used))
			r.put(5)
			r.pass(500 * time.Millisecond)
		}
	}
	write(size * 3 / 10)
	for range 2 {
		r.pass(10 * time.Minute)
		r.gc(upkeep.GCOptions{})
	}
	before := r.puts.Load()
	if write(r.written + 65*unit); r.puts.Load() != before+1 {
		t.Errorf("after the space was freed, 13 files took %d PUTs", r.puts.Load()-before)
	}
	write(size * 8 / 10)
	r.pass(time.Minute)
	r.inBucket()
}

func TestHeldSegmentIsDeletedBeforeItsMerge(t *testing.T) {
	r := newBilledRig(t, "hot:1,cold:1", 1)
	r.put(5)
	r.put(5)
	r.pass(0)
	r.remove("f0")
	r.gc(upkeep.GCOptions{SkipDelay: true})
	r.clock.Advance(time.Minute)
	if err := r.up.MergeDue(t.Context()); err != nil { // no scan has noticed the deletion yet
		t.Fatal(err)
	}
	r.pass(time.Minute)
	r.inBucket()
}
