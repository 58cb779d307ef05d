package upkeep_test

import (
	"errors"
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// halvedMirror has one segment on both of its drives, and wants only one replica. By their order, first would keep it.
func halvedMirror(t *testing.T) (r *rig, first, second fsapi.DriveID) {
	t.Helper()
	r = copiesRig(t, "hot:2", map[string]int{"hot": 2})
	r.write("a", blob.Segment, random(1, 50_000))
	r.change(func(seg *fsapi.Segment) { seg.Want = copiesOf(t, "hot:1") })
	on := r.segment().Copies[0].Drives
	return r, on[0], on[1]
}

func (r *rig) mustBeOnlyOn(id fsapi.DriveID) {
	r.t.Helper()
	if on := r.segment().Copies[0].Drives; !slices.Equal(on, []fsapi.DriveID{id}) {
		r.t.Fatalf("the segment is on %v, want only %v", on, id)
	}
	r.check()
}

func TestSurplusIsDroppedFromTheDriveThatLeaves(t *testing.T) {
	for how, leave := range map[string]func(r *rig, id fsapi.DriveID){
		"barred":   func(r *rig, id fsapi.DriveID) { r.set.Withhold(id) },
		"draining": func(r *rig, id fsapi.DriveID) { r.must(r.set.SetState(id, drive.Draining)) },
		"retired":  func(r *rig, id fsapi.DriveID) { r.must(r.set.SetState(id, drive.Retired)) },
	} {
		for when, at := range map[string]int{"before": 0, "while read back": 1, "before the drop": 2} {
			t.Run(how+"/"+when, func(t *testing.T) {
				r, leaving, staying := halvedMirror(t)
				if at == 0 {
					leave(r, leaving)
				} else {
					r.meanwhile(at, func() { leave(r, leaving) })
					if err := r.up.CompleteCopies(t.Context(), r.segment().ID); !errors.Is(err, fsapi.Busy) {
						t.Fatalf("got %v, want %v", err, fsapi.Busy)
					}
				}
				r.must(r.up.CompleteCopies(t.Context(), r.segment().ID))
				r.mustBeOnlyOn(staying)
			})
		}
	}
}

// Another step may reorder the replicas. The one that then comes first has not been read back.
func TestSurplusStaysIfAnotherReplicaWasVerified(t *testing.T) {
	r, _, _ := halvedMirror(t)
	r.meanwhile(2, func() { r.change(func(seg *fsapi.Segment) { slices.Reverse(seg.Copies[0].Drives) }) })
	if err := r.up.CompleteCopies(t.Context(), r.segment().ID); !errors.Is(err, fsapi.Busy) || r.segment().Copies[0].Count() != 2 {
		t.Errorf("%v, %+v", err, r.segment().Copies)
	}
}

func TestNoEvictionOnTheStrengthOfABarredDrive(t *testing.T) {
	r := copiesRig(t, "hot:1:evictable,cold:1", map[string]int{"hot": 1, "cold": 1})
	r.write("a", blob.Segment, random(1, 50_000))
	r.fulfil()
	cold := r.segment().Copies[1].Drives[0]
	r.meanwhile(2, func() { r.set.Withhold(cold) })
	if err := r.up.Evict(t.Context(), r.segment().ID, "hot"); !errors.Is(err, fsapi.Busy) || len(r.segment().Copies) != 2 {
		t.Errorf("%v, %+v", err, r.segment().Copies)
	}
}

// A rebuild races with the queue for a surplus part. Whichever wins, that part needs no new drive.
func TestSurplusPartNeedsNoNewDrive(t *testing.T) {
	for name, other := range map[string]func(seg *fsapi.Segment){
		"dropped":   func(seg *fsapi.Segment) { seg.Copies[0].Drives = seg.Copies[0].Drives[:1] },
		"reordered": func(seg *fsapi.Segment) { slices.Reverse(seg.Copies[0].Drives) },
	} {
		t.Run(name, func(t *testing.T) {
			r, staying, leaving := halvedMirror(t)
			r.must(r.set.SetState(leaving, drive.Retired))
			r.meanwhile(1, func() { r.change(other) })
			r.must(r.up.MoveOff(t.Context(), r.segment().ID, leaving, 0))
			r.mustBeOnlyOn(staying)
		})
	}
}
