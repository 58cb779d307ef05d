package upkeep_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// laggingCopies implements upkeep.MetadataCopies. Each look at the metadata finds a new batch.
type laggingCopies struct {
	last, copied uint64
	stuck        fsapi.DriveID // takes nothing
	why          fsapi.Kind
	updates      int
}

func (c *laggingCopies) LastSeq() uint64 { c.last++; return c.last }

func (*laggingCopies) Epoch() uint64 { return 0 }

func (*laggingCopies) Restores(context.Context, fsapi.DriveID, uint64, kv.Seq) error {
	return fsapi.NotSupported
}

func (c *laggingCopies) Update(context.Context) error {
	c.copied = c.last
	c.updates++
	return nil
}

func (c *laggingCopies) Lacks(id fsapi.DriveID, seq uint64) error {
	if id == c.stuck {
		return fsapi.Errorf(c.why, "stuck")
	}
	if seq > c.copied {
		return fsapi.Errorf(fsapi.Busy, "behind")
	}
	return nil
}

// lateCopies are current on every drive but one, until that has arrived. Safe for concurrent use.
type lateCopies struct {
	laggingCopies
	arrived atomic.Bool
}

func (*lateCopies) LastSeq() uint64              { return 1 }
func (*lateCopies) Update(context.Context) error { return nil }

func (c *lateCopies) Lacks(id fsapi.DriveID, _ uint64) error {
	if id == c.stuck && !c.arrived.Load() {
		return fsapi.Errorf(fsapi.Busy, "behind")
	}
	return nil
}

// D34: when a replacement is done, the store can be recovered from the new drive, even if another had the metadata all along.
func TestReplaceWaitsForTheMetadata(t *testing.T) {
	r := copiesRig(t, "hot:2", map[string]int{"hot": 2})
	r.write("a", blob.Segment, random(1, 50_000))
	dead, fresh := r.drives[0], r.addDrive("hot")
	copies := &lateCopies{laggingCopies: laggingCopies{stuck: fresh.Info().ID}}
	r.up.SetMetadataCopies(copies)
	r.by = map[fsapi.DriveID]fsapi.DriveID{dead.Info().ID: fresh.Info().ID}
	r.state(dead, drive.Offline)
	r.waitsFor(func() { copies.arrived.Store(true) }, new(int), upkeep.JobReplace, dead.Info().ID.String(), fresh.Info().ID.String())
}

// D2, D4: a bucket keeps the dead segments that its copy of the metadata needs, and keeps no other drive from freeing them.
func TestLaggingCopyKeepsItsSegments(t *testing.T) {
	for name, c := range map[string]struct {
		copies string
		ack    policy.Ack
		why    fsapi.Kind
		keeps  bool
	}{
		"slow":                {"hot:1,cold:1", policy.AckLocal, fsapi.Busy, true},
		"only copy":           {"cold:1", policy.AckRemote, fsapi.IO, true},
		"full":                {"hot:1,cold:1", policy.AckLocal, fsapi.NoSpace, false},
		"full, and relied on": {"hot:1,cold:1", policy.AckRemote, fsapi.NoSpace, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newBilledRig(t, c.copies, 1)
			r.bucket.Now = r.clock.Now
			copies := &laggingCopies{stuck: 99, why: c.why}
			r.up.SetMetadataCopies(copies)
			r.setAck("", c.ack)
			for range 3 {
				r.put(40)
			}
			r.fulfil()
			for name := range r.files {
				r.remove(name)
			}
			check := func(when string, keeps bool, o upkeep.GCOptions) {
				t.Helper()
				r.gc(o)
				if n := len(r.bucket.Names()); r.blobs() > 0 || keeps && n != 3 || !keeps && n != 0 {
					t.Fatalf("%s: %d blobs on the disk, %d in the bucket", when, r.blobs(), n)
				}
			}
			check("at once", c.keeps, upkeep.GCOptions{SkipDelay: true})
			if copies.updates > 2 { // GC has two passes
				t.Errorf("the copies were updated %d times", copies.updates)
			}
			r.clock.Advance(48 * time.Hour)
			r.restart()
			r.up.SetMetadataCopies(copies)
			check("after a restart", c.keeps, upkeep.GCOptions{})
			copies.stuck = 0
			check("when it has caught up", false, upkeep.GCOptions{})
		})
	}
}
