package upkeep_test

import (
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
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

// D34: a dead segment that only the absence of the bucket makes unreadable stays, if the bucket's complete point needs it.
func TestReplaceKeepsTheCompletePoint(t *testing.T) {
	r := copiesRig(t, "hot:1,cold:1", map[string]int{"hot": 1, "cold": 1})
	r.writeDeadSegment()
	dead, bucket, fresh := r.drives[0], r.drives[1], r.addDrive("hot")
	r.up.SetMetadataCopies(&lateCopies{})
	if _, err := r.meta.PutCompletePoints(t.Context(), "cold", []meta.CompletePoint{{Epoch: 1}}); err != nil {
		t.Fatal(err)
	}
	r.by = map[fsapi.DriveID]fsapi.DriveID{dead.Info().ID: fresh.Info().ID}
	r.state(dead, drive.Offline)
	r.state(bucket, drive.Offline)
	j := r.waitsFor(func() { r.state(bucket, drive.Online) }, new(int), upkeep.JobReplace, dead.Info().ID.String(), fresh.Info().ID.String())
	if j.State != job.Done || r.on(dead) != 0 || r.on(bucket) != 1 {
		t.Errorf("the job is %v, with %d parts on the old disk and %d in the bucket: %s", j.State, r.on(dead), r.on(bucket), j.Err)
	}
}
