package upkeep_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/blob/blobtest"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// growing is a store whose drives are unevenly filled from the start.
type growing struct {
	*rig
	full *blobtest.Drive
}

func newGrowing(t *testing.T) *growing {
	g := &growing{rig: copiesRig(t, "hot:1", nil)}
	g.full = g.add("dir")
	for i := range 10 {
		g.write(fmt.Sprint(i), blob.Segment, random(uint64(i), 60_000))
	}
	g.full.SetAvail(1 << 38)
	g.add("dir").SetAvail(1 << 39)
	g.wantJobs(0, "for the drives that a store had")
	return g
}

func (g *growing) add(kind string) *blobtest.Drive {
	d := blobtest.NewDrive(fsapi.DriveID(len(g.drives) + 1)).OfKind(kind)
	d.Now = g.clock.Now
	d.SetAvail(1 << 41)
	g.drives = append(g.drives, d)
	_ = g.set.Add(d)
	if err := g.meta.PutDrive(g.t.Context(), meta.DriveRecord{ID: d.Info().ID, Name: d.Info().Name, Kind: kind, Where: "/" + d.Info().Name, Tier: "hot", State: "online"}); err != nil {
		g.t.Fatal(err)
	}
	return d
}

// wantJobs lets some minutes pass, and returns the rebalance jobs, the newest first.
func (g *growing) wantJobs(n int, why string) (list []job.Job) {
	g.t.Helper()
	for range 3 {
		if err := g.up.Attend(g.t.Context()); err != nil {
			g.t.Fatal(err)
		}
		g.clock.Advance(time.Minute)
	}
	jobs, _ := g.up.Runner.Jobs(g.t.Context())
	for _, j := range jobs {
		if j.Kind == upkeep.JobRebalance {
			list = append(list, j)
		}
	}
	if len(list) != n {
		g.t.Fatalf("%d jobs %s, want %d: %+v", len(list), why, n, list)
	}
	return list
}

func TestNewDrivesGetTheirShareOnce(t *testing.T) {
	g := newGrowing(t)
	bucket := g.add("bucket")
	g.wantJobs(0, "for a bucket")
	fresh := g.add("dir")
	g.open() // it was added to the configuration
	g.wantJobs(1, "for a new drive")
	g.open()
	g.mustJob(upkeep.JobRebalance, "hot", "auto")
	if g.on(fresh) == 0 || g.on(bucket) != 0 {
		t.Errorf("%d parts on the new drive, %d in the bucket", g.on(fresh), g.on(bucket))
	}
	g.wantJobs(1, "while the drives stay uneven")
	g.whole()
	g.check()
}

func TestRebalanceWaitsForDrivesAndPeople(t *testing.T) {
	g := newGrowing(t)
	fresh := g.add("dir")
	g.state(fresh, drive.Offline)
	g.wantJobs(0, "while the new drive is away")
	g.state(fresh, drive.Online)
	if _, err := g.up.Runner.Cancel(t.Context(), g.wantJobs(1, "when it is back")[0].ID); err != nil {
		t.Fatal(err)
	}
	g.wantJobs(1, "after a person has cancelled it")
	g.state(fresh, drive.Offline)
	g.wantJobs(1, "during an ordinary absence")
	g.state(fresh, drive.Online)
	g.wantJobs(1, "after an ordinary absence")
	g.state(fresh, drive.Draining)
	g.wantJobs(1, "during a drain")
	g.state(fresh, drive.Online)
	g.wantJobs(2, "after a drain")
}

// A drain that has ended says that the drive can be switched off.
func TestRebalanceLeavesOutDrivesThatClosedMeanwhile(t *testing.T) {
	for _, st := range []drive.State{drive.Draining, drive.ReadOnly} {
		g := newGrowing(t)
		fresh := g.add("dir")
		fresh.Fail = func(op, _ string) error {
			if op == "Create" {
				g.set.SetState(fresh.Info().ID, st)
			}
			return nil
		}
		g.mustJob(upkeep.JobRebalance, "hot", "auto")
		if n := g.on(fresh); n != 1 {
			t.Errorf("a drive that became %v while it got its first part has %d", st, n)
		}
	}
}
