package upkeep_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// writeDeadSegment leaves one segment, which has all its copies and no live data.
func (r *rig) writeDeadSegment() {
	r.t.Helper()
	r.write("a", blob.Segment, random(1, 50_000))
	r.fulfil()
	r.remove("a")
	if _, err := r.up.Sweep(r.t.Context()); err != nil {
		r.t.Fatal(err)
	}
}

// A replacement deletes the dead segments that it cannot read. Garbage collection must not run meanwhile: both use one map.
func TestReplaceExcludesTheCollector(t *testing.T) {
	r := copiesRig(t, "hot:2", map[string]int{"hot": 2})
	r.writeDeadSegment()
	dead, other, fresh := r.drives[0], r.drives[1], r.addDrive("hot")
	r.by = map[fsapi.DriveID]fsapi.DriveID{dead.Info().ID: fresh.Info().ID}
	r.state(dead, drive.Offline)
	r.state(other, drive.Offline)
	var dropped atomic.Bool
	r.meta.dropping = func() {
		dropped.Store(true)
		if !r.up.CollectorIsLocked() {
			t.Error("a segment is dropped without the collector's mutex")
		}
	}
	r.mustJob(upkeep.JobReplace, dead.Info().ID.String(), fresh.Info().ID.String())
	if !dropped.Load() || r.on(other) != 0 {
		t.Errorf("the segment was not deleted: dropped %v, %d parts on record", dropped.Load(), r.on(other))
	}
}

// reachedCopies are up to date on every drive that can be read. Safe for concurrent use.
type reachedCopies struct{ drives *blob.DriveSet }

func (reachedCopies) LastSeq() uint64                                                 { return 1 }
func (reachedCopies) Epoch() uint64                                                   { return 1 }
func (reachedCopies) Update(context.Context) error                                    { return nil }
func (reachedCopies) Restores(context.Context, fsapi.DriveID, uint64, meta.Seq) error { return nil }

func (c reachedCopies) Lacks(id fsapi.DriveID, _ uint64) error {
	if !c.drives.State(id).Readable() {
		return fsapi.Errorf(fsapi.Busy, "behind")
	}
	return nil
}

// deadDiskRig has a dead disk, its replacement, and a bucket whose complete point needs a dead segment.
func deadDiskRig(t *testing.T) (r *rig, dead, fresh, bucket *blobtest.Drive) {
	r = copiesRig(t, "hot:1,cold:1", map[string]int{"hot": 1, "cold": 1})
	r.writeDeadSegment()
	dead, bucket, fresh = r.drives[0], r.drives[1], r.addDrive("hot")
	for _, d := range r.drives {
		i := d.Info()
		r.must(r.meta.PutDrive(t.Context(), meta.DriveRecord{ID: i.ID, Name: "drive" + i.ID.String(), Tier: i.Tier}))
	}
	r.up.SetMetadataCopies(reachedCopies{r.set})
	_, err := r.meta.PutCompletePoints(t.Context(), "cold", []meta.CompletePoint{{Epoch: 1}})
	r.must(err)
	r.by = map[fsapi.DriveID]fsapi.DriveID{dead.Info().ID: fresh.Info().ID}
	r.state(dead, drive.Offline)
	return r, dead, fresh, bucket
}

// hasNewerPoint reports whether the bucket has a point after that of deadDiskRig.
func (r *rig) hasNewerPoint() bool {
	r.t.Helper()
	points, err := r.meta.CompletePoints(r.t.Context(), "cold")
	r.must(err)
	return len(points) > 0 && points[len(points)-1].Seq > 0
}

// D34: a dead segment that only the absence of the bucket makes unreadable stays, if the bucket's complete point needs it.
func TestReplaceKeepsTheCompletePoint(t *testing.T) {
	r, dead, fresh, bucket := deadDiskRig(t)
	r.state(bucket, drive.Offline)
	kept := 0
	mend := func() {
		kept = r.on(bucket)
		r.state(bucket, drive.Online)
	}
	j := r.waitsFor(mend, new(int), upkeep.JobReplace, dead.Info().ID.String(), fresh.Info().ID.String())
	if j.State != job.Done || r.on(dead) != 0 || kept != 1 {
		t.Errorf("the job is %v, with %d parts on the old disk, and %d in the absent bucket: %s", j.State, r.on(dead), kept, j.Err)
	}
	if r.on(bucket) != 1 && !r.hasNewerPoint() {
		t.Error("the bucket has neither the segment nor a point that does without it")
	}
	if j.Progress.Done > 1 {
		t.Errorf("one segment counts as %d", j.Progress.Done)
	}
}

// replaceAlone runs a replacement without the loops of upkeep, as on a store where nothing else happens. It cancels a job
// that scans the segments again and again.
func (r *rig) replaceAlone(old, fresh fsapi.DriveID) job.Job {
	r.t.Helper()
	r.by = map[fsapi.DriveID]fsapi.DriveID{old: fresh}
	j, err := r.up.Runner.Start(r.t.Context(), upkeep.JobReplace, []string{old.String(), fresh.String()}, false)
	r.must(err)
	ctx, cancel := context.WithCancel(r.t.Context())
	var scans atomic.Int64
	r.meta.scanned = func() {
		if scans.Add(1) == 1000 {
			cancel()
		}
	}
	done := make(chan struct{})
	go func() { defer close(done); r.up.Runner.Run(ctx) }()
	defer func() { cancel(); <-done }()
	if j, err = r.up.Runner.Wait(ctx, j.ID); err != nil {
		r.t.Fatalf("the job does not end: %v", err)
	}
	return j
}

// A dead segment that is damaged in every copy does not hold up a replacement for the sake of a point that can move.
func TestReplaceMovesTheCompletePoint(t *testing.T) {
	r, dead, fresh, bucket := deadDiskRig(t)
	spoilers["bit"](r, bucket, 1000)
	spoilers["bit"](r, dead, 1000)

	j := r.replaceAlone(dead.Info().ID, fresh.Info().ID)

	if j.State != job.Done || r.on(dead) != 0 {
		t.Errorf("the job is %v, with %d parts on the old disk: %s", j.State, r.on(dead), j.Err)
	}
	if !r.hasNewerPoint() {
		t.Error("the bucket has no newer point")
	}
}

// A replacement keeps an unreadable segment whose count is wrong, and says what to do instead of trying again.
func TestReplaceReportsAWrongCounter(t *testing.T) {
	r := copiesRig(t, "hot:1", map[string]int{"hot": 1})
	st := r.write("a", blob.Segment, random(1, 50_000))
	dead, fresh := r.drives[0], r.addDrive("hot")
	r.state(dead, drive.Offline)
	var err error
	r.up, err = upkeep.New(upkeep.Options{
		Store: r.store, Meta: &liar{guard: r.meta, id: st.Segments[0].ID}, Drives: r.set,
		Clock: clocktest.FixedTimers(r.clock, 0), BytesPerSecond: -1,
		OnReplaced: func(context.Context, fsapi.DriveID) error { return nil },
	})
	r.must(err)

	j := r.replaceAlone(dead.Info().ID, fresh.Info().ID)

	if j.State != job.Failed || !strings.Contains(j.Err, "run fsck") || r.on(dead) != 1 {
		t.Errorf("the job is %v, with %d parts on the old disk: %s", j.State, r.on(dead), j.Err)
	}
}
