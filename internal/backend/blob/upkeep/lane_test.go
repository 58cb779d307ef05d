package upkeep_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A tier that hangs has all its workers and all the memory for copies. The other tier still gets everything.
func TestHungTierDelaysNoOther(t *testing.T) {
	for hung := 1; hung <= 2; hung++ {
		synctest.Test(t, func(t *testing.T) {
			r := copiesRig(t, "hot:1,warm:1,cold:1", map[string]int{"hot": 1, "warm": 1, "cold": 1})
			answers := make(chan struct{})
			r.drives[hung].Fail = func(op, _ string) error {
				if op == "Commit" {
					<-answers
				}
				return nil
			}
			var scans sync.WaitGroup
			for round := range 4 {
				r.writeFiles(fmt.Sprint(round, "f"), 4)
				scans.Go(func() { _ = r.up.StartDue(t.Context(), 4) })
				synctest.Wait()
			}
			if other := r.drives[3-hung]; len(other.Names()) != 16 {
				t.Errorf("tier %s has %d of 16 segments", other.Info().Tier, len(other.Names()))
			}
			close(answers)
			scans.Wait()
			if r.must(r.up.Scan(t.Context())); len(r.pending()) > 0 {
				t.Errorf("still pending: %+v", r.pending())
			}
			r.whole()
		})
	}
}

// The backoff of a failing tier is its own. Once it works again, it takes the oldest segment first.
func TestLanesBackOffAloneAndKeepOrder(t *testing.T) {
	r := copiesRig(t, "hot:1,warm:1,cold:1", map[string]int{"hot": 1, "warm": 1, "cold": 1})
	nas, cold := r.drives[1], r.drives[2]
	var want, got []string
	for i := range 12 {
		r.writeFiles(fmt.Sprint(i, "f"), 1)
		r.clock.Advance(1e6)
	}
	r.segments(func(s fsapi.Segment) { want = append(want, blob.SegmentName(s.ID)) })
	plug := r.unplug(cold)
	for range 12 {
		r.must(r.up.StartDue(t.Context(), 1))
	}
	if len(nas.Names()) != 12 {
		t.Fatalf("the warm tier has %d of 12 segments", len(nas.Names()))
	}
	r.must(r.up.Scan(t.Context()))
	if r.must(r.up.Scan(t.Context())); r.up.Backlog().Failing != 12 {
		t.Errorf("the backlog hides the failure: %+v", r.up.Backlog())
	}
	plug()
	cold.Fail = func(op, name string) error {
		if op == "Commit" {
			got = append(got, name)
		}
		return nil
	}
	r.up.RetryNow()
	for range 12 {
		r.must(r.up.StartDue(t.Context(), 1))
	}
	if !slices.Equal(got, want) {
		t.Errorf("written in the order %v, want %v", got, want)
	}
}

// Two tiers that are written at the same time avoid each other's failure domain.
func TestLanesKeepCopiesApart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := copiesRig(t, "hot:1,warm:1,cold:1", map[string]int{"hot": 1})
		answers := make(chan struct{})
		for i, tier := range []string{"warm", "warm", "cold", "cold"} {
			d := blobtest.NewDrive(fsapi.DriveID(10+i)).With(tier, fmt.Sprint("shelf", i%2))
			d.Fail = func(op, _ string) error {
				if op == "Commit" {
					<-answers
				}
				return nil
			}
			r.must(r.set.Add(d))
		}
		r.writeFiles("f", 16)
		go func() { _ = r.up.Scan(t.Context()) }()
		synctest.Wait()
		close(answers)
		synctest.Wait()
		r.segments(func(s fsapi.Segment) {
			if len(s.Copies) != 3 || s.Copies[1].Drives[0]%2 == s.Copies[2].Drives[0]%2 {
				t.Errorf("copies: %+v", s.Copies)
			}
		})
	})
}

// D26: data that only a bucket has is downloaded once for all its new copies.
func TestLanesShareADownload(t *testing.T) {
	r := newBilledRig(t, "cold:1", 1)
	r.addDrive("warm")
	r.write("f", blob.Segment, random(1, 50*unit))
	r.want("hot:1,warm:1,cold:1")
	r.change(func(s *fsapi.Segment) { s.Want = r.vol.Policy.Copies })
	r.must(r.up.Scan(t.Context()))
	if s := r.segment(); !s.MatchesPolicy() || r.downloaded.Load() != s.Size {
		t.Errorf("%d bytes were downloaded for %+v", r.downloaded.Load(), s)
	}
}
