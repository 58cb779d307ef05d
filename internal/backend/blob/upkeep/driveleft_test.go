package upkeep_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// recordedRig is a rig with four hot drives that have records, and whose metadata checks them as a store's does.
func recordedRig(t *testing.T, copies string) *rig {
	t.Helper()
	r := newRigWithMeta(t, 1, meta.Options{DriveLeaving: func(d meta.DriveRecord) bool { return d.State != drive.Online.String() }})
	r.vol.Policy.Copies = copiesOf(t, copies)
	if err := r.meta.SetVolume(t.Context(), r.vol); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		r.addDrive("hot")
	}
	for _, d := range r.drives {
		if err := r.recordState(d.Info().ID, drive.Online); err != nil {
			t.Fatal(err)
		}
	}
	return r
}

func (r *rig) recordState(id fsapi.DriveID, st drive.State) error {
	return errors.Join(r.set.SetState(id, st), r.meta.PutDrive(r.t.Context(), meta.DriveRecord{ID: id, Name: id.String(), Tier: "hot", State: st.String()}))
}

func (r *rig) removeDrive(id fsapi.DriveID) error {
	_, err := r.set.Remove(id)
	return errors.Join(err, r.meta.DeleteDrive(r.t.Context(), id))
}

// departures are the ways in which a drive leaves while a part is written to it. The write ends with writeErr.
var departures = map[string]struct {
	leave    func(r *rig, id fsapi.DriveID) error
	writeErr error
}{
	"removed":            {leave: (*rig).removeDrive},
	"removed and closed": {leave: (*rig).removeDrive, writeErr: fsapi.Closed},
	"draining":           {leave: func(r *rig, id fsapi.DriveID) error { return r.recordState(id, drive.Draining) }},
	"retired":            {leave: func(r *rig, id fsapi.DriveID) error { return r.recordState(id, drive.Retired) }},
}

// leaveDuringWrite makes the next drive that commits a blob leave just before that, and returns that drive.
func (r *rig) leaveDuringWrite(how string) *atomic.Pointer[blobtest.Drive] {
	left := new(atomic.Pointer[blobtest.Drive])
	for _, d := range r.drives {
		watch := d.Fail
		d.Fail = func(op, name string) error {
			if op != "Commit" || !left.CompareAndSwap(nil, d) {
				return watch(op, name)
			}
			if err := departures[how].leave(r, d.Info().ID); err != nil {
				r.t.Error(err)
			}
			return departures[how].writeErr
		}
	}
	return left
}

// mustBeSafeWithout checks that no record lists a drive, and that every file is readable and has its copies.
func (r *rig) mustBeSafeWithout(d *blobtest.Drive) {
	r.t.Helper()
	if d == nil {
		r.t.Fatal("nothing was written")
	}
	if n := r.on(d); n > 0 {
		r.t.Fatalf("%d parts are recorded on the drive that left", n)
	}
	if p := r.pending(); len(p) > 0 {
		r.t.Errorf("copies are pending: %+v", p)
	}
	d.Clear()
	r.open()
	r.check()
	r.whole()
}

func TestMoveToADriveThatLeaves(t *testing.T) {
	for how := range departures {
		for _, copies := range []string{"hot:1", "hot:1+1"} {
			t.Run(how+"/"+copies, func(t *testing.T) {
				r := recordedRig(t, copies)
				r.write("a", blob.Segment, random(1, 50_000))
				seg := r.segment()
				from, left := seg.Copies[0].Drives[0], r.leaveDuringWrite(how)
				if err := r.up.MoveOff(t.Context(), seg.ID, from, 0); err != nil || r.on(r.drives[from-1]) > 0 {
					t.Errorf("not moved: %v, %+v", err, r.segment().Copies)
				}
				r.mustBeSafeWithout(left.Load())
			})
		}
	}
}

// A rebalance or a replacement names its target. The only copy then stays where it is.
func TestMoveToANamedDriveThatLeaves(t *testing.T) {
	for how := range departures {
		t.Run(how, func(t *testing.T) {
			r := recordedRig(t, "hot:1")
			r.write("a", blob.Segment, random(1, 50_000))
			seg := r.segment()
			from, left := seg.Copies[0].Drives[0], r.leaveDuringWrite(how)
			if err := r.up.MoveOff(t.Context(), seg.ID, from, from%4+1); !errors.Is(err, meta.ErrDriveLeft) {
				t.Errorf("the move ended with %v", err)
			}
			r.mustBeSafeWithout(left.Load())
		})
	}
}

func TestRepairToADriveThatLeaves(t *testing.T) {
	for how := range departures {
		t.Run(how, func(t *testing.T) {
			r := recordedRig(t, "hot:2")
			r.write("a", blob.Segment, random(1, 50_000))
			dead := r.segment().Copies[0].Drives[0]
			if err := r.recordState(dead, drive.Retired); err != nil {
				t.Fatal(err)
			}
			r.drives[dead-1].Clear()
			left := r.leaveDuringWrite(how)
			r.mustJob(upkeep.JobRepair, dead.String())
			r.mustBeSafeWithout(left.Load())
		})
	}
}

func TestReplaceByADriveThatLeaves(t *testing.T) {
	for how := range departures {
		t.Run(how, func(t *testing.T) {
			r := recordedRig(t, "hot:1")
			r.write("a", blob.Segment, random(1, 50_000))
			old := r.segment().Copies[0].Drives[0]
			if err := r.recordState(old, drive.Draining); err != nil {
				t.Fatal(err)
			}
			left := r.leaveDuringWrite(how)
			r.mustJob(upkeep.JobReplace, old.String(), (old%4 + 1).String())
			r.mustBeSafeWithout(left.Load())
		})
	}
}

func TestPendingCopyOnADriveThatLeaves(t *testing.T) {
	for _, how := range []string{"removed", "draining", "retired"} {
		t.Run(how, func(t *testing.T) {
			r := recordedRig(t, "hot:1")
			r.write("a", blob.Segment, random(1, 50_000))
			r.change(func(seg *fsapi.Segment) { seg.Want = copiesOf(t, "hot:3") })
			left := r.leaveDuringWrite(how)
			r.fulfil()
			r.mustBeSafeWithout(left.Load())
		})
	}
}

// Compaction, re-encryption and relayout commit through the same rewriter.
func TestPackToADriveThatLeaves(t *testing.T) {
	for how := range departures {
		t.Run(how, func(t *testing.T) {
			r := recordedRig(t, "hot:1")
			r.write("a", blob.Auto, random(1, 20_000))
			left := r.leaveDuringWrite(how)
			for range 2 { // the first attempt may be postponed
				if _, err := r.up.Pack(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			if n, err := r.meta.JournalBytes(t.Context()); n > 0 || err != nil {
				t.Errorf("%d bytes stay in the journal: %v", n, err)
			}
			r.mustBeSafeWithout(left.Load())
		})
	}
}
