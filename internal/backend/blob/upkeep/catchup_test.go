package upkeep_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const homeLayout = "hot:1:evictable,warm:1:evictable,cold:1"

// homeRig has a large disk, a NAS of hotBytes and a bucket.
type homeRig struct {
	*tierRig
	nas        *counted
	bucket     *blobtest.Drive
	downloaded atomic.Int64
}

func newHomeRig(t *testing.T, copies string, spindown bool) *homeRig {
	r := &homeRig{tierRig: &tierRig{rig: copiesRig(t, copies, nil)}, bucket: blobtest.NewDrive(3).With("cold", "cloud").OfKind("bucket")}
	r.hot = r.join(drive.Info{ID: 1, Name: "ssd", Tier: "hot"}, 1<<30)
	r.nas = r.join(drive.Info{ID: 2, Name: "nas", Tier: "warm", Spindown: spindown}, hotBytes)
	r.bucket.OnRead = func(n int) { r.downloaded.Add(int64(n)) }
	r.must(r.set.Add(r.bucket))
	return r
}

// miss writes n files of 20 kB while the NAS is off.
func (r *homeRig) miss(n int) {
	r.must(r.set.SetState(2, drive.Offline))
	for range n {
		r.clock.Advance(time.Second)
		r.writeFiles(fmt.Sprint(len(r.files), "f"), 1)
	}
	r.fulfil()
	r.must(r.set.SetState(2, drive.Online))
}

func (r *homeRig) backlog() upkeep.Backlog {
	r.t.Helper()
	b, err := r.up.BacklogNow(r.t.Context())
	r.must(err)
	return b
}

// catchUp expects that the backlog announces just the copies that are then written, and returns their number.
func (r *homeRig) catchUp() int {
	r.t.Helper()
	due, had := r.backlog().Segments, len(r.nas.Names())
	r.must(r.up.CatchUp(r.t.Context()))
	if n := len(r.nas.Names()) - had; n != due || r.backlog().Segments != 0 {
		r.t.Errorf("%d copies were announced, and %d written; left: %+v", due, n, r.backlog())
	}
	return due
}

func (r *homeRig) evictAll(tier string) {
	r.t.Helper()
	r.segments(func(s fsapi.Segment) { r.must(r.up.Evict(r.t.Context(), s.ID, tier)) })
}

func TestNASCatchesUp(t *testing.T) {
	for _, copies := range []string{homeLayout, "hot:1,warm:1:evictable,cold:1"} {
		r := newHomeRig(t, copies, false)
		r.miss(5)
		r.must(r.set.SetState(2, drive.Offline))
		if b := r.backlog(); b.Segments != 0 || b.BehindBytes < 5*20_000 || !strings.Contains(b.BehindReason, "nas is offline") {
			t.Errorf("while it is off: %+v", b)
		}
		r.must(r.set.SetState(2, drive.Online))
		r.rig.open() // as after an upgrade
		if n := r.catchUp(); n != 5 || r.downloaded.Load() != 0 || r.backlog().BehindBytes != 0 {
			t.Errorf("%s: %d of 5 segments, %d bytes downloaded, %+v", copies, n, r.downloaded.Load(), r.backlog())
		}
		r.check()
	}
}

// A rewrite uploads its segment before it records it, so the warm copy is never pending.
func TestNASCatchesUpAfterARewrite(t *testing.T) {
	r := newHomeRig(t, homeLayout, false)
	r.miss(1)
	r.catchUp()
	old := r.segment().ID
	if emptied, err := r.up.Vacate(t.Context(), old); !emptied {
		t.Fatal(err)
	}
	if n := r.catchUp(); n != 1 {
		t.Errorf("%d copies", n)
	}
	r.check()
}

// New data fills the NAS and displaces old data, which then stays away until there is plenty of room.
func TestCatchingUpDoesNotUndoEviction(t *testing.T) {
	r := newHomeRig(t, homeLayout, false)
	r.miss(60)
	r.catchUp()
	r.clock.Advance(time.Hour)
	if r.tier().Evicted == 0 {
		t.Fatal("the NAS was not filled")
	}
	for range 3 {
		r.clock.Advance(time.Hour)
		if n, rep := r.catchUp(), r.tier(); n+rep.Evicted > 0 || r.backlog().BehindBytes > 0 {
			t.Fatalf("%d copies, then %+v, %+v", n, rep, r.backlog())
		}
		r.rig.open()
	}
	r.segments(func(s fsapi.Segment) { _ = r.up.Evict(t.Context(), s.ID, "warm") })
	r.catchUp()
	if c, _ := r.nas.Capacity(t.Context()); c.Avail < hotBytes/4 || c.Avail > hotBytes*3/10 || !r.on("warm")["59f0"] || r.downloaded.Load() != 0 {
		t.Errorf("after a refill: %+v, %d bytes downloaded, it has %v", c, r.downloaded.Load(), r.on("warm"))
	}
}

func TestExpiredAndRequestedEvictionsLast(t *testing.T) {
	r := newHomeRig(t, "hot:1:evictable,warm:1:evictable=48h,cold:1", false)
	r.miss(1)
	r.clock.Advance(49 * time.Hour)
	r.miss(2)
	s := r.segmentOf("1f0")
	upkeep.KeepEvicted(t.Context(), r.up, &s, "warm")
	r.rig.open()
	r.catchUp()
	if r.evictAll("hot"); len(r.nas.Names()) != 1 || !r.on("warm")["2f0"] {
		t.Errorf("the NAS has %v", r.on("warm"))
	}
	if r.catchUp(); len(r.hot.Names()) != 0 {
		t.Error("the hot tier has caught up")
	}
	r.remove("1f0")
	r.gc(upkeep.GCOptions{SkipDelay: true})
	r.clock.Advance(25 * time.Hour)
	r.catchUp()
	r.must(r.meta.Settings(t.Context(), "tiering/", func(name string, _ []byte) bool { t.Errorf("%s is left", name); return true }))
}

// D26: a quarter of the budget of scrubs, also across a restart.
func TestCatchingUpKeepsToTheDownloadBudget(t *testing.T) {
	r := newHomeRig(t, homeLayout, false)
	r.miss(5)
	r.must(r.set.SetState(2, drive.Offline))
	r.evictAll("hot")
	r.must(r.set.SetState(2, drive.Online))
	size := r.segmentOf("0f0").Size
	r.budget.Download = 4 * (2*size + 100)
	for i, want := range []int{2, 0, 2} {
		r.clock.Advance(15 * 24 * time.Hour)
		r.rig.open()
		r.downloaded.Store(0)
		n, b := r.catchUp(), r.backlog()
		if n != want || r.downloaded.Load() > int64(n)*(size+50) || !strings.Contains(b.BehindReason, "budget") {
			t.Errorf("round %d: %d copies for %d bytes: %+v", i, n, r.downloaded.Load(), b)
		}
	}
}

func TestCatchingUpLetsDisksSleep(t *testing.T) {
	r := newHomeRig(t, homeLayout, true)
	r.clock.Advance(time.Hour)
	r.miss(2)
	if n := r.catchUp(); n != 0 || !strings.Contains(r.backlog().BehindReason, "next batch") {
		t.Errorf("%d copies at once: %+v", n, r.backlog())
	}
	r.clock.Advance(time.Hour)
	if n := r.catchUp(); n != 2 {
		t.Errorf("%d copies after an hour", n)
	}

	r = newHomeRig(t, "warm:1:evictable,cold:1", false)
	_, err := r.set.Remove(3)
	r.must(err)
	archive := r.join(drive.Info{ID: 4, Name: "archive", Tier: "cold", Spindown: true}, 1<<30)
	r.miss(2)
	r.clock.Advance(48 * time.Hour)
	if n := r.catchUp(); n != 0 || archive.calls["read"] > 0 || !strings.Contains(r.backlog().BehindReason, "asleep") {
		t.Errorf("%d copies from a sleeping disk: %+v", n, r.backlog())
	}
}

// A copy that fails keeps nobody waiting, and is tried again.
func TestCatchingUpReportsFailures(t *testing.T) {
	r := newHomeRig(t, homeLayout, false)
	r.miss(1)
	name := blob.SegmentName(r.segment().ID)
	r.must(r.nas.Replace(t.Context(), name, []byte("in the way")))
	r.must(r.up.CatchUp(t.Context()))
	if b := r.backlog(); b.Segments != 0 || !strings.Contains(b.BehindReason, "failed") {
		t.Errorf("%+v", b)
	}
	r.must(r.nas.Delete(t.Context(), name))
	if r.clock.Advance(time.Minute); r.catchUp() != 1 {
		t.Error("it was not tried again")
	}
}

// D5: the nearest remaining copy is read back, and the bucket's before the last local one goes.
func TestEvictReadsTheNearestCopy(t *testing.T) {
	for _, order := range [][2]string{{"hot", "warm"}, {"warm", "hot"}} {
		r := newHomeRig(t, homeLayout, false)
		r.miss(1)
		r.catchUp()
		s := r.segment()
		upkeep.KeepEvicted(t.Context(), r.up, &s, "warm")
		if r.evictAll(order[0]); r.downloaded.Load() != 0 {
			t.Errorf("leaving tier %s cost a download", order[0])
		}
		r.bucket.Damage(blob.SegmentName(s.ID), func(b []byte) []byte { b[500] ^= 1; return b })
		if err := r.up.Evict(t.Context(), s.ID, order[1]); !fsapi.IsDamage(err) {
			t.Errorf("the last good copy, on tier %s: %v", order[1], err)
		}
		r.check()
	}
}

// D5: a copy on the NAS excuses neither a pinned copy that is missing, nor its own damage.
func TestEvictNeedsMoreThanTheNAS(t *testing.T) {
	for name, harm := range map[string]func(r *homeRig, name string){
		"the bucket is unreachable": func(r *homeRig, _ string) { r.must(r.set.SetState(3, drive.Offline)) },
		"the bucket has lost it":    func(r *homeRig, name string) { r.bucket.Remove(name) },
		"both have rotted": func(r *homeRig, name string) {
			r.bucket.Damage(name, func(b []byte) []byte { b[500] ^= 1; return b })
			r.must(r.nas.Replace(t.Context(), name, r.bucket.Bytes(name)))
		},
	} {
		r := newHomeRig(t, homeLayout, false)
		r.miss(1)
		r.catchUp()
		harm(r, blob.SegmentName(r.segment().ID))
		if err := r.up.Evict(t.Context(), r.segment().ID, "hot"); err == nil || len(r.hot.Names()) != 1 {
			t.Errorf("%s, and the hot copy is evicted: %v", name, err)
		}
	}
}

// Whoever evicts from the disk first gives the NAS the copy that it has missed.
func TestEvictHandsDataToTheNAS(t *testing.T) {
	r := newHomeRig(t, homeLayout, false)
	r.miss(1)
	if r.evictAll("hot"); len(r.nas.Names()) != 1 || r.downloaded.Load() != 0 {
		t.Errorf("the NAS has %v, and %d bytes were downloaded", r.nas.Names(), r.downloaded.Load())
	}
}
