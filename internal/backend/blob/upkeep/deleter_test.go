package upkeep_test

import (
	"context"
	"slices"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// D4, D32: each reason deletes with its proof, and with nothing less.
func TestDeleterNeedsProof(t *testing.T) {
	recorded := func(r *rig) fsapi.Segment { return r.write("a", blob.Segment, random(1, 20_000)).Segments[0] }
	abandoned := func(r *rig) fsapi.Segment { return r.unrecorded(random(1, 20_000)) }
	unknown := func(r *rig) fsapi.Segment { defer r.open(); return abandoned(r) }
	dead := func(r *rig) fsapi.Segment {
		s := unknown(r)
		r.must(r.meta.PutTombstone(t.Context(), s.ID))
		return s
	}
	unsynced := func(r *rig) fsapi.Segment {
		r.meta.syncing = func(context.Context) error { return fsapi.IO }
		return dead(r)
	}
	revived := func(r *rig) fsapi.Segment {
		s := dead(r)
		_, err := r.meta.Relocate(meta.Adopting(t.Context()), r.vol.ID, []fsapi.Segment{s}, nil)
		r.must(err)
		return s
	}
	quarantined := func(r *rig) fsapi.Segment {
		s := recorded(r)
		r.remove("a")
		_, err := r.up.Sweep(t.Context())
		r.must(err)
		r.must(r.meta.PutQuarantine(t.Context(), s.ID, meta.Quarantine{Cause: meta.CauseRollback}))
		r.must(r.meta.Condemn(t.Context(), s.ID))
		r.must(r.meta.DropSegment(t.Context(), s.ID, nil))
		r.open()
		return s
	}
	for name, c := range map[string]struct {
		segment    func(*rig) fsapi.Segment
		othersNeed bool
		allowed    []blob.Reason
	}{
		"recorded":           {segment: recorded},
		"unknown":            {segment: unknown},
		"quarantined":        {segment: quarantined},
		"dead, then adopted": {segment: revived},
		"abandoned":          {segment: abandoned, allowed: []blob.Reason{blob.Abandoned}},
		"dead":               {segment: dead, allowed: []blob.Reason{blob.Surplus, blob.Dead, blob.DeadUnsynced}},
		"dead, not durably":  {segment: unsynced, allowed: []blob.Reason{blob.DeadUnsynced}},
		"dead, but needed":   {segment: dead, othersNeed: true, allowed: []blob.Reason{blob.Surplus}},
	} {
		for _, why := range []blob.Reason{blob.Abandoned, blob.Surplus, blob.Dead, blob.DeadUnsynced} {
			r := newRig(t, 1)
			s := c.segment(r)
			d := blob.Deleter{Store: r.store, Records: r.meta, OthersNeed: func(context.Context, blob.PartBlob) bool { return c.othersNeed }}
			out, err := d.Delete(t.Context(), why, s.ID, blob.PartsOf(s.Size, s.Copies...)...)
			if want := slices.Contains(c.allowed, why); want != (r.blobs() == 0) || want != (len(out.Deleted) == 1) {
				t.Errorf("%s, reason %d: %d blobs are left: %+v, %v", name, why, r.blobs(), out, err)
			}
		}
	}
}

// D22: what the history on a preserved drive needs stays, with or without a record.
func TestOtherHistoryKeepsDeadSegments(t *testing.T) {
	r := newRig(t, 1)
	r.write("a", blob.Segment, random(1, 20_000))
	r.remove("a")
	r.must(r.meta.PutTombstone(t.Context(), r.unrecorded(random(2, 20_000)).ID))
	r.up.SetMustKeep(func(*fsapi.Segment) bool { return true })
	r.wantBlobsAfterGC(2)
	r.up.SetMustKeep(func(*fsapi.Segment) bool { return false })
	r.wantBlobsAfterGC(0)
}
