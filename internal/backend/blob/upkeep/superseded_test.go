package upkeep_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// unplug makes a drive offline, and its calls fail. It returns the function that undoes both.
func (r *rig) unplug(d *blobtest.Drive) (plug func()) {
	was := d.Fail
	d.Fail = func(string, string) error { return fsapi.Errorf(fsapi.NoDevice, "unplugged") }
	r.state(d, drive.Offline)
	return func() {
		d.Fail = was
		r.state(d, drive.Online)
	}
}

func (r *rig) giveUp(d *blobtest.Drive) {
	r.t.Helper()
	r.unplug(d)
	if _, _, err := r.up.AcceptDriveLoss(r.t.Context(), d.Info().ID); err != nil {
		r.t.Fatal(err)
	}
}

// Deleted data that leaves with a drive is condemned at once, so that status does not report it as lost.
func TestDeadSegmentIsNotLost(t *testing.T) {
	r := recordedRig(t, "hot:1")
	r.write("f", blob.Segment, random(1, 50_000))
	id := r.segment().Copies[0].Drives[0]
	r.remove("f")
	_, err := r.up.Sweep(t.Context())
	r.must(err)
	r.must(r.up.UnrecordDeadParts(t.Context(), id))
	if s := r.segment(); s.Condemned.IsZero() || len(r.pending()) > 0 {
		t.Errorf("%+v, pending %v", s, r.pending())
	}
}

// D21: a duplicate of lost data can be read, and repairs the file that was lost.
func TestDuplicateRepairsLostData(t *testing.T) {
	losses := map[string]func(r *rig, d *blobtest.Drive){
		"offline":  func(r *rig, d *blobtest.Drive) { r.unplug(d) },
		"given up": (*rig).giveUp,
		"emptied":  func(_ *rig, d *blobtest.Drive) { d.Clear() },
		"not noticed yet": func(r *rig, d *blobtest.Drive) {
			r.unplug(d)
			r.state(d, drive.ReadOnly)
		},
		"undecryptable": func(r *rig, _ *blobtest.Drive) { // as without the key: all blobs are there, and no frame opens
			for _, d := range r.drives {
				for _, name := range d.Names() {
					d.Damage(name, func(b []byte) []byte { return random(7, len(b)) })
				}
			}
		},
	}
	for loss, lose := range losses {
		for copies, drives := range map[string]int{"hot:1": 1, "hot:2+1": 3} {
			for path, size := range map[string]int{"journal": 20_000, "segments": 400_000} {
				t.Run(loss+"/"+copies+"/"+path, func(t *testing.T) {
					r := copiesRig(t, copies, map[string]int{"hot": drives})
					r.write("old", blob.Segment, random(1, size))
					for _, d := range r.drives[:min(drives, 2)] {
						lose(r, d)
						r.addDrive("hot")
					}
					if st := r.write("new", blob.Auto, random(1, size)); (len(st.Segments) == 0) != (path == "journal") {
						t.Errorf("%d new segments", len(st.Segments))
					}
					r.check()
					if st := r.write("third", blob.Segment, random(1, size)); len(st.Segments) > 0 {
						t.Error("repaired data was stored again")
					}
					r.checkMeta()
				})
			}
		}
	}
}

// A duplicate needs as many reachable copies as a new write, in each way that it can be written.
func TestDuplicateNeedsTheAcknowledgedCopies(t *testing.T) {
	r := newRig(t, 3)
	ctx, data := t.Context(), random(1, 100_000)
	old := r.write("old", blob.Segment, data)
	r.addDrive("hot")
	for away, reusable := range []bool{true, false} {
		r.unplug(r.drives[away])
		if err := r.store.ValidateDuplicates(ctx, r.vol.ID, r.class(), old); (err == nil) != reusable {
			t.Errorf("offloaded, with %d of 3 replicas: %v", 2-away, err)
		}
		for name, add := range map[string]func(b *blob.Batch) (int, error){
			"Add":      func(b *blob.Batch) (int, error) { return b.Add(ctx, 2, 0, data, false) },
			"AddNew":   func(b *blob.Batch) (int, error) { return b.AddNew(ctx, 2, 0, data, false) },
			"AddChunk": func(b *blob.Batch) (int, error) { return 0, b.AddChunk(ctx, old.Chunks[0].ID, 2, 0, data[:4096]) },
		} {
			b := r.store.NewBatch(ctx, r.vol.ID, r.class())
			_, added := add(b)
			st, err := b.Finish(ctx, blob.Segment)
			if err := errors.Join(added, err); err != nil {
				t.Fatal(err)
			}
			if (len(st.Moves) == 0) != reusable {
				t.Errorf("%s with %d of 3 replicas moves %d chunks", name, 2-away, len(st.Moves))
			}
		}
	}
}

// A bucket is not asked about duplicates, but ack=remote does not rely on one that is offline.
func TestDuplicateInBucket(t *testing.T) {
	r := copiesRig(t, "hot:1,cold:1", map[string]int{"hot": 1, "cold": 1})
	bucket := r.drives[1].OfKind("bucket")
	id := r.write("old", blob.Segment, random(1, 100_000)).Chunks[0].ID
	r.fulfil()
	bucket.Fail = func(op, _ string) error {
		t.Errorf("%s at the bucket", op)
		return nil
	}
	for _, state := range []drive.State{drive.Online, drive.Offline} {
		r.state(bucket, state)
		for _, ack := range []policy.Ack{policy.AckLocal, policy.AckRemote} {
			r.vol.Policy.Ack = ack
			dup, _, err := r.store.NewDedup(r.vol.ID, blob.ClassOf(r.vol.Policy)).Find(t.Context(), id)
			if err != nil || dup.Reusable != (state == drive.Online || ack == policy.AckLocal) {
				t.Errorf("ack %v with a bucket that is %v: reusable is %v: %v", ack, state, dup.Reusable, err)
			}
		}
	}
}

// After the repair nothing is left of a segment that was given up, without 'gc --unreadable'.
func TestRepairedLossLeavesNothing(t *testing.T) {
	for copies, drives := range map[string]int{"hot:1": 1, "hot:2+1": 3} {
		r := copiesRig(t, copies, map[string]int{"hot": drives})
		r.write("old", blob.Segment, random(1, 100_000))
		lost := r.drives[:min(drives, 2)]
		for _, d := range lost {
			r.unplug(d)
			r.addDrive("hot")
		}
		for _, d := range lost {
			r.giveUp(d)
		}
		r.write("new", blob.Segment, random(1, 100_000))
		if rep := r.gc(upkeep.GCOptions{SkipDelay: true}); rep.Collect.Deleted != 1 || len(rep.Collect.Skipped) > 0 || len(r.pending()) > 0 {
			t.Errorf("%s: %+v, pending %v", copies, rep.Collect, r.pending())
		}
		r.check()
	}
}

// Status already names an unreachable drive. Its dead shard is no further problem, and goes with the drive.
func TestLostSegmentWaitsForLastDrive(t *testing.T) {
	r := copiesRig(t, "hot:2+1", map[string]int{"hot": 3})
	r.write("old", blob.Segment, random(1, 100_000))
	old := r.drives[:3]
	for _, d := range old {
		r.unplug(d)
		r.addDrive("hot")
	}
	r.giveUp(old[0])
	r.giveUp(old[1])
	r.write("new", blob.Segment, random(1, 100_000))
	if rep := r.gc(upkeep.GCOptions{SkipDelay: true}).Collect; rep.Deleted != 0 || rep.Waiting != 1 || len(rep.Skipped) > 0 {
		t.Errorf("while the last drive is away: %+v", rep)
	}
	r.giveUp(old[2])
	if rep := r.gc(upkeep.GCOptions{SkipDelay: true}).Collect; rep.Deleted != 1 || len(rep.Skipped) > 0 {
		t.Errorf("once it is given up: %+v", rep)
	}
	r.check()
}

// A duplicate that is written during an outage of the cold tier must not cost the older file its copy there.
func TestOldSegmentStaysUntilSuperseded(t *testing.T) {
	for _, secondLoss := range []bool{false, true} {
		r := copiesRig(t, "hot:1,cold:1", map[string]int{"hot": 1, "cold": 1})
		cold := r.drives[1]
		r.write("old", blob.Segment, random(1, 100_000))
		r.fulfil()
		r.unplug(r.drives[0])
		plug := r.unplug(cold)
		hot := r.addDrive("hot")
		r.write("new", blob.Segment, random(1, 100_000))
		plug()
		collect := func(deleted int) {
			t.Helper()
			if rep, err := r.up.Collect(t.Context(), upkeep.GCOptions{SkipDelay: true}); err != nil || rep.Deleted != deleted {
				t.Fatalf("second loss %v: want %d segments deleted: %+v, %v", secondLoss, deleted, rep, err)
			}
		}
		collect(0)
		var reads atomic.Int64
		cold.OnRead = func(int) { reads.Add(1) }
		if collect(0); reads.Load() > 0 {
			t.Errorf("waiting took %d reads", reads.Load())
		}
		if secondLoss {
			r.giveUp(hot)
			r.addDrive("hot")
			r.gc(upkeep.GCOptions{SkipDelay: true})
			r.check()
		}
		r.fulfil()
		collect(1)
		r.check()
	}
}
