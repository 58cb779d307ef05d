package upkeep_test

import (
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/core/fsapi"
)

func TestPartIsNotDeletedDuringItsRepair(t *testing.T) {
	r := copiesRig(t, "hot:1:evictable,cold:1", map[string]int{"cold": 1})
	hot := blobtest.NewDrive(9).With("hot", "near")
	hot.Now = r.clock.Now
	if err := r.set.Add(hot); err != nil {
		t.Fatal(err)
	}
	r.write("file", blob.Segment, random(1, 100_000))
	r.fulfil()
	id := r.segment().ID
	hot.Damage(blob.SegmentName(id), func(b []byte) []byte { b[500] ^= 1; return b })
	var evictErr error
	hot.Fail = func(op, _ string) error {
		if op == "Commit" {
			evictErr = r.up.Evict(t.Context(), id, "hot")
		}
		return nil
	}
	if err := r.store.Repair(t.Context(), id, hot.Info().ID); err != nil {
		t.Fatal(err)
	}
	if !errors.Is(evictErr, fsapi.Busy) {
		t.Errorf("an eviction during the repair: %v, want Busy", evictErr)
	}
}
