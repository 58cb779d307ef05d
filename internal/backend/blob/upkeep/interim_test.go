package upkeep_test

import (
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A single server writes replicas while a drive cannot take its shard, and converts them afterwards.
func TestReplicasStandInForParity(t *testing.T) {
	for how, spoil := range map[string]func(*rig, *blobtest.Drive) (undo func()){
		"offline": (*rig).unplug,
		"full": func(_ *rig, d *blobtest.Drive) func() {
			d.SetAvail(0)
			return func() { d.SetAvail(1 << 30) }
		},
		"full during the write": func(_ *rig, d *blobtest.Drive) func() {
			was := d.Fail
			d.Fail = func(op, name string) error {
				if op == "Commit" {
					return fsapi.Errorf(fsapi.NoSpace, "the disk is full")
				}
				return was(op, name)
			}
			return func() { d.Fail = was }
		},
	} {
		t.Run(how, func(t *testing.T) {
			r := copiesRig(t, "hot:2+1", map[string]int{"hot": 3})
			undo := spoil(r, r.drives[2])
			r.write("a", blob.Segment, random(1, 100_000))
			for _, d := range r.drives[:2] {
				plug := r.unplug(d)
				r.store.DropCaches()
				r.check()
				plug()
			}
			undo()
			r.fulfil()
			if s := r.segment(); !s.MatchesPolicy() {
				t.Errorf("with all drives back: %+v", s.Copies)
			}
			r.whole()
		})
	}
}

// A full drive leaves one copy: shards without parity beside the replicas would only take space.
func TestLayoutBesideAFullDrive(t *testing.T) {
	for copies, sharded := range map[string]bool{"hot:2+1": false, "hot:2+1:min=2": true} {
		r := copiesRig(t, copies, map[string]int{"hot": 3})
		r.drives[2].SetAvail(0)
		r.write("a", blob.Segment, random(1, 100_000))
		err := r.up.CompleteCopies(t.Context(), r.segment().ID)
		if got := r.segment().Copies; !errors.Is(err, fsapi.NoSpace) || len(got) != 1 || got[0].Sharded() != sharded {
			t.Errorf("%s: %+v, %v", copies, got, err)
		}
	}
}

func TestCompactionFreesTheDriveThatShardsWaitFor(t *testing.T) {
	r := copiesRig(t, "hot:2+1", map[string]int{"hot": 3})
	r.fillSparse(true)
	full := r.drives[2]
	full.SetAvail(0)
	r.set.Remove(full.Info().ID) // so that it is measured again
	r.set.Add(full)
	if rep := r.gc(upkeep.GCOptions{SkipDelay: true}); len(full.Names()) > 0 {
		t.Errorf("%d shards are left on the full drive: %+v", len(full.Names()), rep)
	}
	r.check()
}

// A duplicate of shards that have lost their parity is stored again.
func TestDuplicateOfShardsWithoutParity(t *testing.T) {
	r := copiesRig(t, "hot:2+1", map[string]int{"hot": 3})
	r.write("a", blob.Segment, random(1, 100_000))
	r.unplug(r.drives[2])
	r.write("b", blob.Segment, random(1, 100_000))
	r.unplug(r.drives[1])
	r.store.DropCaches()
	r.check()
}

// A write fails rather than be acknowledged with shards without parity, or below an explicit minimum on the next tier.
func TestWriteBelowItsMinimum(t *testing.T) {
	for copies, refused := range map[string]bool{
		"hot:2+1": true, "hot:2:min=2,warm:1": true,
		"hot:2+1:min=2": false, "hot:2,warm:1": false, "hot:2:min=2:evictable,warm:1": false,
	} {
		r := copiesRig(t, copies, map[string]int{"hot": 2, "warm": 1})
		if c := r.vol.Policy.Copies[0]; c.K > 0 {
			r.drives[1].SetAvail(200 << 10) // a shard of the largest segment fits, but no replica
		} else {
			r.unplug(r.drives[1])
		}
		b := r.store.NewBatch(t.Context(), r.vol.ID, r.class())
		_, err := b.Add(t.Context(), 2, 0, random(1, 100_000), false)
		if err == nil {
			_, err = b.Finish(t.Context(), blob.Segment)
		}
		if (err != nil) != refused {
			t.Errorf("%s: the write returns %v", copies, err)
		}
	}
}
