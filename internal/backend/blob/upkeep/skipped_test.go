package upkeep_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// What is wrong with a part is told until the part is whole or its segment is gone. Neither time
// nor a shallow scrub ends it.
func TestBadPartsEndWithTheirCause(t *testing.T) {
	for _, c := range []struct {
		how string
		end func(r *rig, whole func())
	}{
		{"it is whole again", func(r *rig, whole func()) {
			whole()
			r.mustJob(upkeep.JobScrub, "deep")
		}},
		{"its segment is deleted", func(r *rig, _ func()) {
			r.remove("a")
			r.gc(upkeep.GCOptions{SkipDelay: true})
		}},
	} {
		t.Run(c.how, func(t *testing.T) {
			r := copiesRig(t, "hot:2", map[string]int{"hot": 2})
			r.write("a", blob.Segment, random(1, 30_000))
			if bad, err := r.up.Damage().Segments(t.Context()); err != nil || len(bad) != 0 {
				t.Fatalf("before anything was looked at: %v", bad)
			}
			name := r.drives[0].Names()[0]
			good := append([]byte(nil), r.drives[0].Bytes(name)...)
			for _, d := range r.drives { // both replicas: there is nothing to repair from
				d.Damage(name, func(b []byte) []byte { b[900] ^= 1; return b })
			}
			r.mustJob(upkeep.JobScrub, "deep")
			r.clock.Advance(26 * time.Hour)
			r.mustJob(upkeep.JobScrub, "shallow")
			if bad, err := r.up.Damage().Segments(t.Context()); err != nil || len(bad) != 1 || len(bad[0].Drives()) != 2 {
				t.Fatalf("two replicas are bad, and this is told: %v", bad)
			}
			c.end(r, func() {
				for _, d := range r.drives {
					d.Damage(name, func([]byte) []byte { return good })
				}
			})
			if bad, err := r.up.Damage().Segments(t.Context()); err != nil || len(bad) != 0 {
				t.Errorf("it is over, and this is told: %v", bad)
			}
		})
	}
}

// A drive that goes away while it is looked at says nothing of what is on it: a scrub
// and a verification fail, and are made again.
func TestScrubOfADriveThatGoesAway(t *testing.T) {
	r := copiesRig(t, "hot:2", map[string]int{"hot": 2})
	r.write("a", blob.Segment, random(1, 30_000))
	two := r.drives[1]
	two.Fail = func(string, string) error { return fsapi.Errorf(fsapi.NoDevice, "pulled") }
	if j := r.job(upkeep.JobScrub, "deep"); !j.WillRetry() {
		t.Errorf("the scrub: %+v", j)
	}
	if j := r.job(upkeep.JobVerify, two.Info().ID.String(), "2020-01-01T00:00:00Z"); j.State != job.Failed {
		t.Errorf("nothing could be verified: %+v", j)
	}
	if bad, err := r.up.Damage().Segments(t.Context()); err != nil || len(bad) != 0 {
		t.Errorf("nobody has seen that a part is bad: %v", bad)
	}
}

// A drive that stops to answer keeps nobody from tidying up the others.
func TestSweepWithoutADrive(t *testing.T) {
	for _, c := range []struct {
		op      string // that fails
		doubts  int    // the report says once that the drive was left out
		deleted int    // the directory of either replica is proof for both
	}{{"List", 1, 1}, {"ReadAt", 0, 2}, {"Delete", 0, 1}} {
		t.Run(c.op, func(t *testing.T) {
			r := copiesRig(t, "hot:2", map[string]int{"hot": 2})
			r.orphaned(1)
			r.clock.Advance(2 * time.Hour)
			r.drives[0].Fail = func(op, _ string) error {
				if op == c.op {
					return fsapi.Errorf(fsapi.NoDevice, "pulled")
				}
				return nil
			}
			rep, err := r.up.SweepOrphans(t.Context(), upkeep.GCOptions{})
			if err != nil || rep.Deleted != c.deleted || len(rep.Skipped) != c.doubts {
				t.Errorf("%+v, %v", rep, err)
			}
			if bad := r.up.Skipped(t.Context()); len(bad) != 0 {
				t.Errorf("nothing is wrong with what lies there: %v", bad)
			}
			r.drives[0].Fail = nil
			if rep := r.sweep(); rep.Deleted != 2-c.deleted {
				t.Errorf("it is back: %+v", rep)
			}
		})
	}
}

// On a full drive gc goes on with the room that it has made, even where another
// compaction has just taken what there was.
func TestGCBesideACompaction(t *testing.T) {
	const chunk, dead = 4096, 60 * 4096
	r := newRig(t, 1)
	d := r.drives[0]
	for i := range 16 { // a sixth of each segment lives: more than one batch together
		name, data := fmt.Sprint("old", i), random(uint64(i), 60*chunk)
		r.write(name, blob.Segment, data)
		r.write(fmt.Sprint("new", i), blob.Segment, data[:10*chunk])
		r.remove(name)
	}
	r.write("dead", blob.Segment, random(99, dead))
	r.remove("dead")
	used := func() (n int) {
		for _, name := range d.Names() {
			n += len(d.Bytes(name))
		}
		return n
	}
	watched, full := d.Fail, 0
	d.Fail = func(op, name string) error {
		if op == "Delete" && full == 0 {
			full = used() + 127*chunk // a batch
			if rep, err := r.up.Compact(t.Context(), true); err != nil || rep.Chunks == 0 || rep.Waiting == 0 {
				t.Errorf("the other compaction has to fill the drive: %+v, %v", rep, err)
			}
			full -= dead // which is being deleted
		}
		if op == "Create" && full > 0 && used() > full {
			return fsapi.Errorf(fsapi.NoSpace, "full")
		}
		return watched(op, name)
	}
	r.gc(upkeep.GCOptions{SkipDelay: true})
	if n := used(); n > 200*chunk {
		t.Errorf("%d bytes are left, of which %d live", n, 160*chunk)
	}
	r.check()
}

// Who has no disk to put in the place of a dead one may ask for fewer copies: what goes
// then is the replica on the dead disk, whichever was written first.
func TestFewerCopiesLeaveTheDeadDrive(t *testing.T) {
	for dead := range 2 {
		r := copiesRig(t, "hot:2", map[string]int{"hot": 2})
		r.write("a", blob.Segment, random(1, 50_000))
		r.fulfil()
		r.state(r.drives[dead], drive.Retired)
		r.drives[dead].Fail = func(string, string) error { return fsapi.Errorf(fsapi.NoDevice, "pulled") }
		r.change(func(seg *fsapi.Segment) { seg.Want = copiesOf(t, "hot:1") })
		if j := r.mustJob(upkeep.JobRepair, r.drives[dead].Info().ID.String()); j.Err != "" || r.on(r.drives[dead]) != 0 || r.on(r.drives[1-dead]) != 1 {
			t.Errorf("drive %d is dead: %+v, %+v", dead, j, r.segment().Copies)
		}
		r.check()
	}
}
