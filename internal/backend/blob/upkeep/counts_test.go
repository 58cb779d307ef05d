package upkeep_test

import (
	"errors"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// TestNothingGoesForAnOlderImage: a copy that was verified once does not stand in for another while
// its drive does not count (D17).
func TestNothingGoesForAnOlderImage(t *testing.T) {
	r := copiesRig(t, "hot:1:evictable,cold:1", map[string]int{"hot": 1, "cold": 1})
	r.write("a", blob.Segment, random(1, 50_000))
	id, hot := r.segment().ID, r.drives[0].Info().ID
	r.fulfil()
	if err := errors.Join(r.up.Evict(t.Context(), id, "hot"), r.promote(id)); err != nil {
		t.Fatal(err)
	}
	r.set.SetReconciled(func(d fsapi.DriveID) bool { return d == hot })
	if err := r.up.Evict(t.Context(), id, "hot"); !errors.Is(err, fsapi.Busy) || len(r.drives[0].Names()) != 1 {
		t.Errorf("the hot copy was evicted: %v", err)
	}
	needed := 0
	if err := r.up.EachLostWithout(t.Context(), hot, func(meta.SegmentUse) bool { needed++; return true }); err != nil || needed != 1 {
		t.Errorf("%d segments need the hot drive, want 1: %v", needed, err)
	}
}
