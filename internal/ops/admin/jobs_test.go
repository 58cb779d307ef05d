package admin

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/vfs/local"
)

// noNodes is the cluster of a store on a single machine.
type noNodes struct{ drives.Nodes }

func (noNodes) AdminState(*meta.DriveRecord) drive.State { return drive.Online }
func (noNodes) Within(*meta.DriveRecord) [redundancy.UnitCount]string {
	return [redundancy.UnitCount]string{}
}

// openStore creates a store with the named hot drives below root. None of its background loops run.
func openStore(t *testing.T, cfg config.Config, root string, names ...string) *store.Store {
	t.Helper()
	cfg.Data.Dir = filepath.Join(root, "data")
	for _, name := range names {
		cfg.Drives = append(cfg.Drives, config.Drive{Name: name, Path: filepath.Join(root, name), Tier: "hot"})
	}
	n := store.New(store.Options{
		Config: cfg, Log: slog.New(slog.DiscardHandler), Repaired: func(string) {},
		OnOpen: func(context.Context, *local.Options) error { return nil },
	})
	openData := func(ctx context.Context, mode datadir.Mode) error { return n.OpenData(ctx, mode, noNodes{}) }
	for _, open := range []func(context.Context, datadir.Mode) error{n.OpenMeta, openData, n.OpenVolumes} {
		if err := open(t.Context(), datadir.OpenOrCreate); err != nil {
			t.Fatal(err)
		}
	}
	t.Cleanup(func() {
		if err := n.Close(context.Background()); err != nil { // that of the test has ended
			t.Error(err)
		}
	})
	return n
}

// A failed job is reported as long as its work is still needed.
func TestFailedJobsThatStillMatter(t *testing.T) {
	root := t.TempDir()
	n := openStore(t, config.Default(), root, "there", "away", "leaving", "replaced", "new")
	jobs := &Jobs{drives: n.Drives, volumes: n.Volumes, upkeep: n.Upkeep, tally: n.Tally}
	id := func(name string) string { return n.Drives.ByName(name).String() }
	for _, name := range []string{"leaving", "replaced"} {
		if err := n.DriveManager.SetState(t.Context(), n.Drives.ByName(name), drive.Draining); err != nil {
			t.Fatal(err)
		}
	}
	if err := n.Drives.SetSuccessor(t.Context(), n.Drives.ByName("replaced"), n.Drives.ByName("new")); err != nil {
		t.Fatal(err)
	}
	matters := func(what string, want bool, kind string, ended time.Duration, args ...string) {
		t.Helper()
		if got := jobs.stillMatters(job.Job{Kind: kind, Args: args, Ended: n.Clock.Now().Add(-ended)}); got != want {
			t.Errorf("%s: it matters: %t, want %t", what, got, want)
		}
	}
	for range 2 {
		if _, err := n.Keys.NewVersion(1); err != nil {
			t.Fatal(err)
		}
	}
	matters("data with an old key", true, upkeep.JobReencrypt, 0, "1", "3")
	if err := n.Upkeep.Reencrypt(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	matters("all data is re-encrypted", false, upkeep.JobReencrypt, 0, "1", "3")
	matters("the key was rotated again", false, upkeep.JobReencrypt, 0, "1", "2")
	matters("a volume that was deleted", false, upkeep.JobReencrypt, 0, "9", "2")
	if name := jobs.Name(job.Job{Kind: upkeep.JobReencrypt, Args: []string{"1", "3"}}); name != "reencrypt main" {
		t.Errorf("status would advise 'strake job start %s'", name)
	}
	gone := drives.NewID().String()
	matters("all drives are there", false, upkeep.JobRescue, 0)
	if err := os.Rename(filepath.Join(root, "away"), filepath.Join(root, "unmounted")); err != nil {
		t.Fatal(err)
	}
	if _, err := n.Drives.Capacity(t.Context(), n.Drives.ByName("away")); err == nil { // which notices the loss
		t.Fatal("the drive still answers")
	}
	matters("a drive is away", true, upkeep.JobRescue, 0)
	matters("a drive that is away, and held nothing", false, upkeep.JobRepair, 0, id("away"))
	matters("a drive that is back", false, upkeep.JobRepair, 0, id("there"))
	matters("a drive that was removed", false, upkeep.JobRepair, 0, gone)
	matters("a drive that is leaving", true, upkeep.JobEvacuate, 2*time.Hour, id("leaving"))
	matters("an evacuation that was taken back lately", false, upkeep.JobEvacuate, 0, id("there"))
	matters("and long ago", false, upkeep.JobEvacuate, 2*time.Hour, id("there"))
	matters("a replacement", true, upkeep.JobReplace, 0, id("replaced"), id("new"))
	matters("a replacement by a disk that was replaced itself", false, upkeep.JobReplace, 0, id("replaced"), gone)
	matters("a replacement that was undone", false, upkeep.JobReplace, 0, id("there"), id("new"))
	matters("what is for no drive", true, upkeep.JobOrphans, 0)
}

// endlessScan is metadata whose segments take for ever to count.
type endlessScan struct{ redundancy.Meta }

func (endlessScan) WatchSegments(func(meta.SegmentChange)) {}
func (endlessScan) EachSegmentState(ctx context.Context, _ func(kv.Seq), _ func(*meta.SegmentState) error) error {
	<-ctx.Done()
	return ctx.Err()
}

// A failed repair must stay in the status during the first count after a start.
func TestUncountedDriveMayHoldData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tally := redundancy.New(redundancy.Options{Meta: endlessScan{}, Drives: func() map[fsapi.DriveID]redundancy.DriveStatus { return nil }})
		go func() { _ = tally.Run(t.Context()) }()
		synctest.Wait()
		if jobs := (&Jobs{tally: tally}); !jobs.holds(drives.NewID()) {
			t.Error("a drive that was not counted yet is taken for empty")
		}
	})
}
