package drives

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/core/clock/clocktest"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Retries back off for a drive that refuses this store, but not for an unreachable one. Retry
// ignores the backoff.
func TestRefusedDriveBacksOff(t *testing.T) {
	ctx := t.Context()
	root := t.TempDir()
	cfg := config.Default()
	cfg.Data.Dir = filepath.Join(root, "data")
	nas, right := filepath.Join(root, "nas"), filepath.Join(root, "right")
	cfg.Drives = []config.Drive{{Name: "disk", Path: filepath.Join(root, "disk"), Tier: "hot"}, {Name: "nas", Path: nas, Tier: "cold"}}
	open := func() *rig {
		t.Helper()
		n, err := openRig(ctx, cfg)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	if err := open().Close(ctx); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(nas, right); err != nil {
		t.Fatal(err)
	}
	if err := dir.Init(osfs.OS{}, nas, dir.Identity{ID: NewID(), Created: time.Now()}); err != nil { // another disk
		t.Fatal(err)
	}
	n := open()
	clk := clocktest.NewManual(time.Now())
	n.n.Clock = clocktest.NoTimers(clk)
	defer func() {
		if err := n.Close(context.Background()); err != nil {
			t.Error(err)
		}
	}()
	id := n.Table.ByName("nas")
	last := map[fsapi.DriveID]drive.State{}
	asked := func() int { return n.Table.refused[id].Times }
	since := func() (asks int, longest time.Duration) {
		before, quiet := asked(), time.Duration(0)
		for range int(10 * time.Minute / HealthInterval) {
			clk.Advance(HealthInterval)
			was := asked()
			n.checkHealth(ctx, last)
			if quiet += HealthInterval; asked() > was {
				quiet = 0
			}
			longest = max(longest, quiet)
		}
		return asked() - before, longest
	}
	if asks, longest := since(); asks < 5 || asks > 50 || longest > time.Minute+HealthInterval {
		t.Errorf("in 10 minutes another disk was asked %d times, with %v between them", asks, longest)
	}

	// A user asks for the drive.
	if err := os.Rename(nas, filepath.Join(root, "other")); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(right, nas); err != nil {
		t.Fatal(err)
	}
	if d, err := n.show(ctx, "nas"); err != nil || d.State != "online" {
		t.Fatalf("after Retry with the right disk: it is %s: %s, %v", d.State, d.Error, err)
	}

	// An unreachable drive is retried at every check.
	if err := n.drop(id); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(nas, right); err != nil {
		t.Fatal(err)
	}
	recs, err := n.o.Meta.Drives(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for _, rec := range recs {
		if rec.ID == id && n.tryStart(ctx, rec, time.Second) == nil {
			t.Fatal("a drive without a place was opened")
		}
	}
	for range 10 {
		clk.Advance(HealthInterval)
		n.checkHealth(ctx, last)
	}
	if err := os.Rename(right, nas); err != nil {
		t.Fatal(err)
	}
	clk.Advance(HealthInterval)
	n.checkHealth(ctx, last)
	if _, err := n.Table.Set.Drive(id); err != nil {
		t.Errorf("the place came back and was not looked at: %v", err)
	}
}

// The health loop lists the drives to retry before it tries them, and a command may come between.
func TestRetryLeavesRemovedDrive(t *testing.T) {
	ctx, root := t.Context(), t.TempDir()
	cfg := config.Default()
	cfg.Data.Dir = filepath.Join(root, "data")
	cfg.Drives = []config.Drive{{Name: "a", Path: filepath.Join(root, "a"), Tier: "hot"}, {Name: "b", Path: filepath.Join(root, "b"), Tier: "hot"}}
	n, err := openRig(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close(context.Background())
	listed, _ := n.Table.Record(n.Table.ByName("b"))
	if _, err := n.Forget(ctx, listed.ID); err != nil {
		t.Fatal(err)
	}
	n.retryOpen(ctx, listed)
	if n.Table.Recorded(listed.ID) {
		t.Error("the retry has put the removed drive back")
	}
}
