package upkeep_test

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/damage"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func (r *rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) writeFiles(prefix string, n int) {
	for i := range n {
		r.write(fmt.Sprint(prefix, i), blob.Segment, random(uint64(len(r.files)+1), 20_000))
	}
}

func (r *rig) start(kind string, args ...string) uint64 {
	r.t.Helper()
	j, err := r.up.Runner.Start(r.t.Context(), kind, args, false)
	r.must(err)
	return j.ID
}

func (r *rig) done(id uint64) {
	r.t.Helper()
	if j, err := r.up.Runner.Wait(r.t.Context(), id); err != nil || j.State != job.Done {
		r.t.Fatalf("job %s: %v %s, %v", j.Kind, j.State, j.Err, err)
	}
}

// A deep scrub has the only slot, and has spent the rate limit for ever.
func TestNothingWaitsForADeepScrub(t *testing.T) {
	r := copiesRig(t, "hot:2", map[string]int{"hot": 2})
	r.writeFiles("f", 6)
	r.fulfil()
	var err error
	r.by = map[fsapi.DriveID]fsapi.DriveID{}
	r.up, err = upkeep.New(upkeep.Options{Store: r.store, Meta: r.meta, Drives: r.set, Clock: clocktest.NoTimers(r.clock), BytesPerSecond: 1, MaxJobs: 1})
	r.must(err)
	old, next := r.drives[1], r.addDrive("hot")
	defer r.run()()
	deep := r.start(upkeep.JobScrub, "deep")
	for r.up.Progress().BytesScrubbed == 0 {
		runtime.Gosched()
	}
	r.done(r.start(upkeep.JobScrub, "shallow"))
	r.done(r.start(upkeep.JobVerify, old.Info().ID.String(), r.clock.Now().Add(time.Hour).Format(time.RFC3339)))

	var last fsapi.Segment
	r.segments(func(s fsapi.Segment) { last = s })
	old.Remove(blob.SegmentName(last.ID))
	r.up.Damage().Add(t.Context(), last.ID, old.Info().ID, damage.ByRead, fsapi.NotExist)
	r.up.RetryNow() // wakes the scheduler
	r.find(upkeep.JobHeal, job.Done)
	if len(old.Names()) != 6 || r.up.Damage().Has(last.ID, old.Info().ID) {
		t.Errorf("the damaged copy is not repaired: the drive has %d blobs", len(old.Names()))
	}

	var commits atomic.Int32
	yielded := make(chan struct{})
	next.Fail = func(op, _ string) error {
		if op == "Commit" && commits.Add(1) > 1 {
			<-yielded
		}
		return nil
	}
	r.must(r.set.SetState(old.Info().ID, drive.Offline))
	replace := r.start(upkeep.JobReplace, old.Info().ID.String(), next.Info().ID.String())
	r.find(upkeep.JobScrub, job.Queued)
	close(yielded)
	r.done(replace)
	if j := r.find(upkeep.JobScrub, job.Running); j.ID != deep || r.on(next) != 6 {
		t.Errorf("job %d goes on, and the new drive has %d parts", j.ID, r.on(next))
	}
}

// Of two lost drives, the first is not rebuilt completely while the second has less redundant data.
func TestRepairOrderAcrossDrives(t *testing.T) {
	r := copiesRig(t, "hot:2", map[string]int{"hot": 2})
	r.writeFiles("two", 3)
	r.fulfil()
	second, critical := r.drives[0], r.drives[0].Names()
	r.must(r.set.SetState(second.Info().ID, drive.Draining))
	first := r.addDrive("hot")
	r.addDrive("hot")
	r.want("hot:3")
	r.writeFiles("three", 3)
	r.fulfil()
	r.addDrive("hot")
	var mu sync.Mutex
	var order []string
	for _, d := range r.drives {
		d.Fail = func(op, name string) error {
			mu.Lock()
			defer mu.Unlock()
			if op == "Commit" {
				order = append(order, name)
			}
			return nil
		}
	}
	r.must(r.set.SetState(first.Info().ID, drive.Retired))
	r.must(r.set.SetState(second.Info().ID, drive.Retired))
	a, b := r.start(upkeep.JobRepair, first.Info().ID.String()), r.start(upkeep.JobRepair, second.Info().ID.String())
	defer r.run()()
	r.done(a)
	r.done(b)
	mu.Lock()
	defer mu.Unlock()
	if len(order) != 6 || !slices.Equal(slices.Sorted(slices.Values(order[:3])), slices.Sorted(slices.Values(critical))) {
		t.Errorf("rebuilt %v, want %v first", order, critical)
	}
}

// Copies that a change of policy makes pending stop no writer, and new data gets its copies ahead of them. Each costs a
// few reads, however many there are.
func TestPolicyChangeStopsNoWriter(t *testing.T) {
	const old = 40
	r := copiesRig(t, "hot:1", map[string]int{"hot": 1, "cold": 1})
	r.up.SetMaxFresh(3)
	r.writeFiles("old", old)
	r.clock.Advance(time.Second)
	r.want("hot:1,cold:1")
	r.segments(func(s fsapi.Segment) {
		_, err := r.meta.ChangeSegment(t.Context(), s.ID, func(s *fsapi.Segment) error { s.Want = r.vol.Policy.Copies; return nil })
		r.must(err)
	})
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	admits := func(pending int, want bool) {
		t.Helper()
		r.must(r.up.StartDue(t.Context(), 0))
		if n, err := r.up.Backlog().Segments, r.up.AdmitWrite(ended); n != pending || (err == nil) != want {
			t.Fatalf("with %d pending (want %d), a write gets %v", n, pending, err)
		}
	}
	admits(old, true)
	r.must(r.up.AwaitCopies(t.Context())) // an fsync with ack=remote
	r.writeFiles("new", 3)
	admits(old+3, false)
	r.up, _ = upkeep.New(upkeep.Options{Store: r.store, Meta: r.meta, Drives: r.set, Clock: clocktest.NoTimers(r.clock)})
	r.up.SetMaxFresh(3)
	admits(old+3, false) // also after a restart
	r.must(r.up.StartDue(t.Context(), 4))
	admits(old-1, true)
	r.must(r.up.AwaitCopies(t.Context()))

	r.meta.reads.Store(0)
	for range old - 1 {
		r.must(r.up.StartDue(t.Context(), 1))
	}
	if n := r.meta.reads.Load(); n > 2*old {
		t.Errorf("%d records were read for %d copies", n, old)
	}
	admits(0, true)
	r.whole()
}

// An idle store reads no record and touches no drive, and a change costs only itself.
func TestIdleStoreDoesNothing(t *testing.T) {
	r := copiesRig(t, "hot:1", map[string]int{"hot": 1})
	r.writeFiles("f", 30)
	for i := range 5 { // too few to merge
		r.write(fmt.Sprint("small", i), blob.Segment, random(uint64(100+i), 5000))
	}
	var err error
	r.up, err = upkeep.New(upkeep.Options{
		Store: r.store, Meta: r.meta, Drives: r.set, Clock: clocktest.NoTimers(r.clock),
		Defrag: upkeep.Defrag{Volume: func(fsapi.VolumeID) upkeep.Volume { return nil }},
	})
	r.must(err)
	var calls atomic.Int64
	r.drives[0].Fail = func(string, string) error { calls.Add(1); return nil }
	minutes := func(n int) (reads int64) {
		r.meta.reads.Store(0)
		for range n {
			r.clock.Advance(time.Minute)
			_, err := r.up.TierOnce(t.Context())
			r.must(err)
			r.must(r.up.GCDue(t.Context()))
			r.must(r.up.DefragDue(t.Context()))
			r.must(r.up.Scan(t.Context()))
			r.must(r.up.Attend(t.Context()))
		}
		return r.meta.reads.Load()
	}
	minutes(1)
	calls.Store(0)
	if n := minutes(60); n != 0 || calls.Load() != 0 {
		t.Errorf("an idle hour read %d records and made %d calls to the drive", n, calls.Load())
	}
	if n := r.meta.markScans.Load(); n >= 30 { // only when one is due, at growing intervals
		t.Errorf("the fragment marks were listed %d times in an hour", n)
	}
	r.remove("f7")
	if n := minutes(15); n >= 30 || len(r.drives[0].Names()) != 34 {
		t.Errorf("after a deletion %d records were read, and %d segments are left", n, len(r.drives[0].Names()))
	}
	r.check()
}

// A disk that spins down is measured again only after it has changed.
func TestSleepingDriveIsNotMeasured(t *testing.T) { synctest.Test(t, sleepingDriveIsNotMeasured) }

func sleepingDriveIsNotMeasured(t *testing.T) {
	r := sleepyRig(t)
	id := r.cold.Info().ID
	used := func() int64 {
		time.Sleep(2 * time.Hour)
		c, err := r.set.Capacity(t.Context(), id)
		r.must(err)
		return c.Used
	}
	r.write("a", blob.Segment, random(1, 50_000))
	r.fulfil()
	full := used()
	r.must(r.cold.Replace(t.Context(), "foreign", make([]byte, 100)))
	if n := used(); n != full {
		t.Errorf("it was measured again: %d bytes, were %d", n, full)
	}
	r.remove("a")
	r.gc(upkeep.GCOptions{SkipDelay: true})
	if n := used(); n >= full {
		t.Errorf("%d bytes after a deletion, were %d", n, full)
	}
}

// The daily search for orphans and the weekly relayout follow changes.
func TestIdleStoreSkipsItsJobs(t *testing.T) {
	r := copiesRig(t, "hot:1", map[string]int{"hot": 1})
	r.writeFiles("f", 3)
	r.setPolicy("f0", "hot:1")
	ctx, cancel := context.WithCancel(t.Context())
	stopped := make(chan struct{})
	go func() { defer close(stopped); r.up.Runner.Run(ctx) }()
	defer func() { cancel(); <-stopped }()
	weeks := func(n, orphans, relayouts int) {
		t.Helper()
		for range n {
			r.must(r.up.Attend(ctx))
			r.clock.Advance(8 * 24 * time.Hour)
			r.must(r.up.Attend(ctx))
			jobs, err := r.up.Runner.Jobs(ctx)
			r.must(err)
			for _, j := range jobs {
				r.done(j.ID)
			}
		}
		if o, l := r.count(upkeep.JobOrphans), r.count(upkeep.JobRelayout); o != orphans || l != relayouts {
			t.Errorf("%d orphan sweeps and %d relayouts, want %d and %d", o, l, orphans, relayouts)
		}
	}
	weeks(3, 1, 1)
	r.writeFiles("g", 1)
	r.remove("f1")
	weeks(3, 2, 1)

	r.write("h", blob.Segment, random(99, 20_000))
	var missed atomic.Bool
	r.drives[0].Fail = func(op, _ string) error {
		if op == "List" && !missed.Swap(true) {
			return fsapi.Errorf(fsapi.TimedOut, "no answer")
		}
		return nil
	}
	weeks(4, 4, 1) // a sweep that has missed a drive is repeated
}

// Removals start the weekly relayout only while files under different policies share data, however they came to.
func TestWeeklyRelayoutFollowsSharing(t *testing.T) {
	for name, share := range map[string]func(*rig){
		"clone to fewer copies": func(r *rig) { r.rename("f", "safe/f"); r.follow(); r.clone("safe/f", "inbox/f") },
		"clone to more copies":  func(r *rig) { r.clone("f", "safe/f"); r.rename("f", "inbox/f") },
		"clone and move":        func(r *rig) { r.clone("f", "inbox/f"); r.rename("f", "safe/f") },
		"hard link":             func(r *rig) { r.link("f", "safe/f"); r.rename("f", "inbox/f") },
	} {
		t.Run(name, func(t *testing.T) {
			r := treeRig(t)
			r.write("f", blob.Segment, random(1000, 20_000))
			delete(r.files, "f")
			r.writeFiles("other", 6)
			r.follow()
			week := func(remove string) (relayouts int) {
				t.Helper()
				before := r.count(upkeep.JobRelayout)
				r.remove(remove)
				r.must(r.up.Attend(t.Context()))
				r.clock.Advance(8 * 24 * time.Hour)
				r.must(r.up.Attend(t.Context()))
				ctx, cancel := context.WithCancel(t.Context())
				stopped := make(chan struct{})
				go func() { defer close(stopped); r.up.Runner.Run(ctx) }()
				defer func() { cancel(); <-stopped }()
				jobs, err := r.up.Runner.Jobs(ctx)
				r.must(err)
				for _, j := range jobs {
					r.done(j.ID)
				}
				return r.count(upkeep.JobRelayout) - before
			}
			if first, second := week("other0"), week("other1"); first != 1 || second != 0 {
				t.Fatalf("without shared data, two weeks had %d and %d relayouts", first, second)
			}
			share(r)
			r.follow()
			week("other2")
			r.mustHave("inbox/f", twoCopies)
			r.unlink("safe/f", meta.UnlinkDelete)
			week("other3")
			r.fulfil()
			r.mustHave("inbox/f", oneCopy)
			if week("other4"); week("other5") != 0 {
				t.Error("relayouts go on after the sharing has ended")
			}
		})
	}
}
