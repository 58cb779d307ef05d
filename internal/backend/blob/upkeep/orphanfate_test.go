package upkeep_test

import (
	"errors"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A writer that stalls between its segment and its commit must store the data again, however long it has stalled.
func TestAbandonedSegmentIsNeverRecorded(t *testing.T) {
	r, ctx := newRig(t, 1), t.Context()
	b := r.store.NewBatch(ctx, r.vol.ID, r.class())
	if _, err := b.Add(ctx, 2, 0, random(1, 60_000), false); err != nil {
		t.Fatal(err)
	}
	st, err := b.Finish(ctx, blob.Segment)
	if err != nil {
		t.Fatal(err)
	}
	for sweep := range 3 { // the second would drop an ordinary tombstone
		r.clock.Advance(2 * time.Hour)
		if _, err := r.up.SweepOrphans(ctx, upkeep.GCOptions{}); err != nil || r.blobs() != 0 {
			t.Fatalf("sweep %d leaves %d blobs: %v", sweep, r.blobs(), err)
		}
		if _, err := r.meta.Update(ctx, r.vol.ID, kv.UpdateOptions{}, func(tx *meta.Tx) error { return tx.RecordStored(st) }); !errors.Is(err, fsapi.Conflict) {
			t.Fatalf("a write after sweep %d: %v", sweep, err)
		}
		if _, err := r.meta.Relocate(ctx, r.vol.ID, st.Segments, nil); !errors.Is(err, fsapi.Conflict) {
			t.Fatalf("a rewrite after sweep %d: %v", sweep, err)
		}
	}
}
