package upkeep_test

import (
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func (r *rig) quarantinedOn(id fsapi.DriveID) upkeep.LeftBehind {
	r.t.Helper()
	left, err := r.up.QuarantinedOn(r.t.Context(), id)
	r.must(err)
	return left
}

// Every drive that had the data is evacuated and wiped in turn, before any sweep has found it.
func TestQuarantineSurvivesEvacuations(t *testing.T) {
	for layout, tiers := range map[string]map[string]int{"hot:2": {"hot": 4}, "hot:1": {"hot": 1, "warm": 1}, "warm:2+1": {"warm": 6}} {
		t.Run(layout, func(t *testing.T) {
			r, data := copiesRig(t, layout, tiers), random(1, 60_000)
			holders := r.unrecorded(data).Copies[0].Drives
			r.rewind(meta.Rewind{Rollback: true, Hold: true})
			for _, id := range holders {
				r.must(r.set.SetState(id, drive.Draining))
				r.mustJob(upkeep.JobEvacuate, id.String())
				if left := r.quarantinedOn(id); left.Total() != 0 {
					t.Errorf("left on drive %v: %+v", id, left)
				}
				r.drives[id-1].Clear()
			}
			r.wantBlobsAfterGC(len(holders))
			r.gc(upkeep.GCOptions{Quarantine: upkeep.RestoreQuarantine})
			r.wantLostAndFound(data)
		})
	}
}

// An evacuation leaves condemned segments to GC, which quarantines them later.
func TestLateQuarantineLeavesADrainingDrive(t *testing.T) {
	r := copiesRig(t, "hot:1", map[string]int{"hot": 2})
	from := r.write("a", blob.Segment, random(1, 60_000)).Segments[0].Copies[0].Drives[0]
	r.rewind(meta.Rewind{Rollback: true, Hold: true})
	r.remove("a")
	r.gc(upkeep.GCOptions{})
	r.must(r.set.SetState(from, drive.Draining))
	r.mustJob(upkeep.JobEvacuate, from.String())
	_, err := r.up.Collect(t.Context(), upkeep.GCOptions{SkipDelay: true})
	r.must(err)
	if r.quarantinedOn(from).Pending == 0 {
		t.Fatal("the drive counts as empty")
	}
	_, err = r.up.SweepIfDue(t.Context())
	if r.must(err); r.quarantinedOn(from).Total() != 0 || r.blobs() != 2 {
		t.Errorf("left: %+v; %d blobs", r.quarantinedOn(from), r.blobs())
	}
}

// An outage fails the job. A lack of space is reported, and tried again. A copy counts only while its drive stays.
func TestQuarantineThatCannotBeCopied(t *testing.T) {
	r := copiesRig(t, "hot:1", map[string]int{"hot": 2})
	s := r.unrecorded(random(1, 60_000))
	from := s.Copies[0].Drives[0]
	to := 3 - from
	r.rewind(meta.Rewind{Rollback: true})
	r.must(r.set.SetState(from, drive.Draining))
	for _, c := range []struct {
		create error
		state  job.State
		left   upkeep.LeftBehind
	}{
		{fsapi.TimedOut, job.Failed, upkeep.LeftBehind{Pending: s.Size}},
		{fsapi.NoSpace, job.Done, upkeep.LeftBehind{Stuck: s.Size}},
		{nil, job.Done, upkeep.LeftBehind{}},
	} {
		r.drives[to-1].Fail = func(op, _ string) error {
			if op == "Create" {
				return c.create
			}
			return nil
		}
		if j := r.job(upkeep.JobEvacuate, from.String()); j.State != c.state || r.quarantinedOn(from) != c.left {
			t.Fatalf("with %v the job is %v (%s), and has left %+v", c.create, j.State, j.Err, r.quarantinedOn(from))
		}
	}
	if r.must(r.set.SetState(to, drive.Draining)); r.quarantinedOn(from).Pending != s.Size {
		t.Error("a copy on a leaving drive counts")
	}
}

// A retired drive is still read for what only it has, such as a file that was deleted after a rollback.
func TestQuarantineLeavesARetiredDrive(t *testing.T) {
	r, data := copiesRig(t, "hot:1", map[string]int{"hot": 2}), random(1, 60_000)
	from := r.write("a", blob.Segment, data).Segments[0].Copies[0].Drives[0]
	r.rewind(meta.Rewind{Rollback: true, Hold: true})
	r.remove("a")
	r.gc(upkeep.GCOptions{})
	r.must(r.up.QuarantineDeadOn(t.Context(), from))
	r.must(r.set.SetState(from, drive.Retired))
	r.must(r.up.UnrecordDeadParts(t.Context(), from))
	r.mustJob(upkeep.JobRepair, from.String())
	r.drives[from-1].Clear()
	r.gc(upkeep.GCOptions{Quarantine: upkeep.RestoreQuarantine})
	r.wantLostAndFound(data)
}

// Each drive that had the data dies, and is forgotten before the next one does.
func TestQuarantineSurvivesDeadDrives(t *testing.T) {
	for _, layout := range []string{"hot:2", "hot:2+1"} {
		t.Run(layout, func(t *testing.T) {
			r, data := copiesRig(t, layout, map[string]int{"hot": 6}), random(1, 60_000)
			holders := r.unrecorded(data).Copies[0].Drives
			r.rewind(meta.Rewind{Rollback: true, Hold: true})
			r.sweep()
			for _, id := range holders {
				r.drives[id-1].Clear()
				r.must(r.set.SetState(id, drive.Offline))
				if left, err := r.up.EvacuateQuarantine(t.Context(), id); err != nil || left.Total() != 0 {
					t.Fatalf("left on drive %v: %+v, %v", id, left, err)
				}
				r.unplug(r.drives[id-1])
			}
			r.wantBlobsAfterGC(len(holders))
			r.gc(upkeep.GCOptions{Quarantine: upkeep.RestoreQuarantine})
			r.wantLostAndFound(data)
		})
	}
}
