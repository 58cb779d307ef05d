package upkeep_test

import (
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// spoilNewBlobs makes a drive confirm writes, and store a wrong byte in each, until stop is called.
func spoilNewBlobs(d *blobtest.Drive) (stop func()) {
	watch, old := d.Fail, d.Names()
	d.Fail = func(op, name string) error {
		if op == "ReadAt" && !slices.Contains(old, name) && slices.Contains(d.Names(), name) {
			d.Damage(name, func(b []byte) []byte { clear(b[500:532]); return b })
		}
		return watch(op, name)
	}
	return func() { d.Fail = watch }
}

// D35: the old part goes only after the new one was read back.
func TestMoveReadsBackFirst(t *testing.T) {
	for copies, drives := range map[string]int{"hot:1": 1, "hot:2+1": 3} {
		t.Run(copies, func(t *testing.T) {
			r := copiesRig(t, copies, map[string]int{"hot": drives})
			r.write("a", blob.Segment, random(1, 50_000))
			r.fulfil()
			id, from, to := r.segment().ID, r.drives[0], r.addDrive("hot")
			stop := spoilNewBlobs(to)
			err := r.up.MoveOff(t.Context(), id, from.Info().ID, 0)
			if err == nil || fsapi.IsDamage(err) || len(from.Names()) != 1 || len(to.Names()) != 0 {
				t.Fatalf("a move to a bad drive: %v; the old drive has %q, the new one %q", err, from.Names(), to.Names())
			}
			r.whole()
			stop()
			if err := r.up.MoveOff(t.Context(), id, from.Info().ID, 0); err != nil || len(from.Names()) != 0 {
				t.Fatalf("a move to a good drive: %v; the old drive has %q", err, from.Names())
			}
			r.whole()
		})
	}
}

// A drive that counts as unreachable may still carry out a deletion.
func TestRebuildDeletesNothing(t *testing.T) {
	r := copiesRig(t, "hot:2", map[string]int{"hot": 2})
	r.write("a", blob.Segment, random(1, 50_000))
	r.fulfil()
	from, to := r.drives[0], r.addDrive("hot")
	if err := r.set.SetState(from.Info().ID, drive.Offline); err != nil {
		t.Fatal(err)
	}
	if err := r.up.MoveOff(t.Context(), r.segment().ID, from.Info().ID, 0); err != nil || len(from.Names()) != 1 || len(to.Names()) != 1 {
		t.Errorf("%v; the old drive has %q, the new one %q", err, from.Names(), to.Names())
	}
}

// D35: old data does not move into a segment that cannot be read back.
func TestCompactionReadsBackFirst(t *testing.T) {
	r := newRig(t, 1)
	r.write("large", blob.Segment, random(1, 240_000))
	r.write("part", blob.Segment, r.files["large"][:4096*6])
	r.remove("large")
	before := r.drives[0].Names()
	stop := spoilNewBlobs(r.drives[0])
	if rep := r.gc(upkeep.GCOptions{SkipDelay: true}); rep.Compact.Waiting != 1 || !slices.Equal(r.drives[0].Names(), before) {
		t.Fatalf("on a bad drive: %+v", rep)
	}
	r.check()
	stop()
	if rep := r.gc(upkeep.GCOptions{SkipDelay: true}); rep.Compact.Segments != 1 || rep.Collect.Deleted != 1 {
		t.Errorf("on a good drive: %+v", rep)
	}
	r.check()
}
