package upkeep_test

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// D2: while an fsync waits for a segment, compaction moves its data and GC removes it. The fsync must wait on.
func TestAwaitCopiesFollowsMovedData(t *testing.T) {
	for name, o := range map[string]upkeep.GCOptions{"condemned": {}, "deleted": {SkipDelay: true}} {
		t.Run(name, func(t *testing.T) {
			r := copiesRig(t, "hot:1,cold:1", map[string]int{"hot": 1, "cold": 1})
			r.fillSparse(false)
			r.setAck("", policy.AckRemote)
			mend := r.failing("cold", fsapi.NoSpace) // it has no copy yet that compaction would have to keep
			done := make(chan error, 1)
			go func() { done <- r.up.AwaitCopies(t.Context()) }()
			<-r.up.QueueWoken() // it has chosen its segments
			if rep := r.gc(o); rep.Compact.Segments != 12 {
				t.Fatalf("%+v", rep.Compact)
			}
			r.must(r.up.StartDue(t.Context(), 0)) // makes it look again
			select {
			case err := <-done:
				t.Fatalf("it returns %v while %d segments are pending", err, len(r.pending()))
			case <-time.After(100 * time.Millisecond):
			}
			mend()
			r.fulfil()
			for len(done) == 0 {
				r.must(r.up.StartDue(t.Context(), 0))
				time.Sleep(time.Millisecond)
			}
			r.must(<-done)
			r.liesOn("cold")
		})
	}
}

// D2: a segment is uploaded, and its fsync returns, just before a rewrite that began earlier moves its data.
func TestRewriteKeepsWhatRemoteAckPromised(t *testing.T) {
	for _, how := range []string{"compaction", "merge"} {
		t.Run(how, func(t *testing.T) {
			r := newBilledRig(t, "hot:1,cold:1", 1)
			r.setAck("", policy.AckRemote)
			var first fsapi.SegmentID
			for i := range 3 {
				if id := r.put(5).Segments[0].ID; i == 0 {
					first = id
				}
			}
			r.pass(0)
			r.meta.relocating = r.fulfil
			moved := r.always("hot", "cold")
			if how == "merge" {
				r.pass(time.Minute)
			} else if _, err := r.up.Vacate(t.Context(), first); err != nil {
				t.Fatal(err)
			}
			if r.inBucket(); *moved == 0 {
				t.Error("nothing was moved")
			}
		})
	}
}

// D2: a rewrite must not take data out of the bucket that ack=remote has relied on.
func TestFullBucketKeepsWhatRemoteAckPromised(t *testing.T) {
	for _, from := range []string{"segment", "journal"} {
		t.Run(from, func(t *testing.T) {
			r := newBilledRig(t, "hot:1,cold:1", 1)
			r.setAck("", policy.AckRemote)
			if from == "segment" {
				r.put(5)
			} else {
				r.write("small", blob.Auto, random(1, unit/4))
			}
			r.fulfil()
			r.must(r.up.AwaitCopies(t.Context()))
			well := r.bucket.Fail
			r.bucket.Fail = func(op, name string) error {
				if op == "Create" {
					return fsapi.Errorf(fsapi.NoSpace, "the quota is used up")
				}
				return well(op, name)
			}
			moved := r.always("hot", "cold")
			if r.rewriteAll(); *moved > 0 {
				t.Fatal("data was moved while the bucket was full")
			}
			r.bucket.Fail = well
			if r.rewriteAll(); *moved == 0 {
				t.Error("nothing was moved when the bucket had space")
			}
			r.inBucket()
		})
	}
}

// rewriteAll empties the live segments and the journal, as far as that is possible now.
func (r *billedRig) rewriteAll() {
	r.t.Helper()
	var live []fsapi.SegmentID
	r.must(r.meta.Segments(r.t.Context(), fsapi.SegmentID{}, func(s meta.SegmentUse) bool {
		if s.LiveBytes > 0 {
			live = append(live, s.ID)
		}
		return true
	}))
	for _, id := range live {
		if _, err := r.up.Vacate(r.t.Context(), id); !errors.Is(err, fsapi.Busy) {
			r.must(err)
		}
	}
	_, err := r.up.Pack(r.t.Context())
	r.must(err)
}

// D2: the class becomes remote, and an fsync begins, while a rewrite is under way. When both have ended, the bucket has the data.
func TestSwitchToRemoteAckDuringRewrite(t *testing.T) {
	for _, from := range []string{"segment", "journal", "segment that wanted no bucket"} {
		for _, when := range []string{"write", "commit"} {
			if when == "commit" && from == "segment that wanted no bucket" {
				continue // its copies cannot change during the commit
			}
			t.Run(from+" "+when, func(t *testing.T) {
				r := newBilledRig(t, "hot:1,cold:1", 1)
				both := r.vol.Policy.Copies
				if from == "segment that wanted no bucket" {
					r.vol.Policy.Copies = both[:1]
				}
				size := 5 * unit
				if from == "journal" {
					size = unit / 4
				}
				stored := r.write("f", blob.Auto, random(1, size))
				r.vol.Policy.Copies = both
				done := make(chan error, 1)
				fsync := sync.OnceFunc(func() {
					r.setAck("", policy.AckRemote)
					for _, s := range stored.Segments {
						_, err := r.meta.ChangeSegment(t.Context(), s.ID, func(s *fsapi.Segment) error { s.Want = both; return nil })
						r.must(err)
					}
					r.fulfil()
					go func() { done <- r.up.AwaitCopies(t.Context()) }()
					select { // gives it the time to return too early
					case err := <-done:
						done <- err
					case <-time.After(100 * time.Millisecond):
					}
				})
				if when == "commit" {
					r.meta.relocating = fsync
				} else {
					var begun atomic.Bool
					r.drives[0].Fail = func(op, _ string) error {
						if op == "Commit" && !begun.Swap(true) {
							fsync()
						}
						return nil
					}
				}
				r.rewriteAll()
				for len(done) == 0 {
					r.pass(0)
					r.must(r.up.StartDue(t.Context(), 0))
					time.Sleep(time.Millisecond)
				}
				r.must(<-done)
				r.liesOn("cold")
			})
		}
	}
}

// D2: data has left its segment in the bucket, which is too full for the new one. With ack=remote the old one stays.
func TestFullBucketKeepsSupersededSegment(t *testing.T) {
	r := newBilledRig(t, "hot:1,cold:1", 1)
	old := r.put(5).Segments[0].ID
	r.fulfil()
	r.bucket.Fail = func(op, _ string) error {
		if op == "Create" {
			return fsapi.Errorf(fsapi.NoSpace, "the quota is used up")
		}
		return nil
	}
	r.bucket.SetAvail(0)
	_, err := r.set.Capacity(t.Context(), 99) // it is measured again
	r.must(err)
	r.must(r.set.SetState(99, drive.Retired)) // so that the rewrite goes without that copy
	r.rewriteAll()
	r.must(r.set.SetState(99, drive.Online))
	r.setAck("", policy.AckRemote)
	if rep, err := r.up.Collect(t.Context(), upkeep.GCOptions{SkipDelay: true}); err != nil || rep.Deleted > 0 || rep.Waiting != 1 {
		t.Errorf("segment %v had the only copy in a bucket: %+v, %v", old, rep, err)
	}
}
