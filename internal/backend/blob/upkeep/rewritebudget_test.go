package upkeep_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Work that keeps failing stops downloading, and continues after the fault has ended.
func TestRetriesDownloadWithinABudget(t *testing.T) {
	type world struct {
		*rig
		bucket *blobtest.Drive
		id     fsapi.SegmentID
	}
	failCommits := func(d *blobtest.Drive) (heal func()) {
		d.Fail = func(op, _ string) error {
			if op == "Commit" {
				return fsapi.Errorf(fsapi.IO, "the drive fails")
			}
			return nil
		}
		return func() { d.Fail = nil }
	}
	flip := func(w world) (heal func()) {
		heal = func() { w.bucket.Damage(blob.SegmentName(w.id), func(b []byte) []byte { b[500] ^= 1; return b }) }
		heal()
		return heal
	}
	evict := func(w world) error { return w.up.Evict(w.t.Context(), w.id, "hot") }
	promote := func(w world) error { return w.promote(w.id) }
	compact := func(w world) error {
		r, err := w.up.GC(w.t.Context(), upkeep.GCOptions{SkipDelay: true})
		for _, s := range r.Compact.Skipped {
			err = errors.Join(err, s.Err)
		}
		return errors.Join(err, r.Compact.WaitCause)
	}
	const days = 9 * 24 * time.Hour // the segment is eight times its daily amount
	for _, c := range []struct {
		name    string
		evicted bool
		fault   func(world) (heal func())
		try     func(world) error
		wait    time.Duration // after the fault
	}{
		{"a copy to a failing disk", true, func(w world) func() { return failCommits(w.drives[0]) }, promote, blob.MaxRetryWait},
		{"a copy of a damaged object", true, flip, promote, days},
		{"an eviction beside a damaged object", false, flip, evict, days},
		{"a compaction into a failing bucket", true, func(w world) func() { return failCommits(w.bucket) }, compact, blob.MaxRetryWait},
		{"a compaction of a damaged object", true, flip, compact, days},
		{"an eviction beside an object that is then repaired", false, func(w world) func() {
			flip(w)
			return func() {
				if err := w.store.Repair(w.t.Context(), w.id, w.bucket.Info().ID); err != nil {
					w.t.Error(err)
				}
			}
		}, evict, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := world{rig: copiesRig(t, "hot:1:evictable,cold:1", map[string]int{"hot": 1}), bucket: blobtest.NewDrive(2).With("cold", "far").OfKind("bucket")}
			w.bucket.Now = w.clock.Now
			var downloaded atomic.Int64
			w.bucket.OnRead = func(n int) { downloaded.Add(int64(n)) }
			if err := w.set.Add(w.bucket); err != nil {
				t.Fatal(err)
			}
			w.retryBytes = 200_000
			w.open()
			w.write("dead", blob.Segment, random(1, 100_000))
			w.write("live", blob.Segment, w.files["dead"][:5*4096])
			w.remove("dead")
			w.fulfil()
			w.id = w.segment().ID
			if c.evicted {
				if err := evict(w); err != nil {
					t.Fatal(err)
				}
			}
			heal := c.fault(w)
			var err error
			for range 20 {
				err = c.try(w)
			}
			if err == nil || !strings.Contains(err.Error(), "budget") {
				t.Errorf("after 20 attempts: %v", err)
			}
			downloaded.Store(0)
			for range 20 {
				w.clock.Advance(time.Minute)
				_ = c.try(w)
			}
			if n := downloaded.Load(); n > 110_000 {
				t.Errorf("20 further attempts download %d bytes", n)
			}
			heal()
			w.clock.Advance(c.wait)
			if err := c.try(w); err != nil {
				t.Errorf("after the fault: %v", err)
			}
			w.check()
		})
	}
}

// However often the copy in one bucket was found damaged, it is repaired from the other.
func TestDamagedObjectDoesNotBlockTheIntactOne(t *testing.T) {
	r := copiesRig(t, "hot:1:evictable,cold:2", map[string]int{"hot": 1})
	buckets := map[fsapi.DriveID]*blobtest.Drive{}
	for _, d := range []*blobtest.Drive{blobtest.NewDrive(2).With("cold", "far").OfKind("bucket"), blobtest.NewDrive(3).With("cold", "farther").OfKind("bucket")} {
		d.Now, buckets[d.Info().ID] = r.clock.Now, d
		if err := r.set.Add(d); err != nil {
			t.Fatal(err)
		}
	}
	r.retryBytes = 200_000
	r.open()
	r.write("file", blob.Segment, random(1, 100_000))
	r.fulfil()
	id := r.segment().ID
	if err := r.up.Evict(t.Context(), id, "hot"); err != nil {
		t.Fatal(err)
	}
	seg := r.segment()
	on := seg.Copies[0].Drives[0]
	buckets[on].Damage(blob.SegmentName(id), func(b []byte) []byte { b[500] ^= 1; return b })
	for range 5 {
		if r.store.VerifyCopy(t.Context(), &seg, &seg.Copies[0]) == nil {
			t.Fatal("the damage is not found")
		}
	}
	if err := r.store.Repair(t.Context(), id, on); err != nil {
		t.Fatal(err)
	}
	r.check()
}
