package admin

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/survival"
	"github.com/strakefs/strake/internal/vfs"
)

// Status does not wait for the first count of segments, and must not call a drive empty before it (D16).
func TestNoDriveNoteBeforeCount(t *testing.T) {
	if note, err := new(Drives).driveNote(t.Context(), 1, &redundancy.Summary{}, 0); note != "" || err != nil {
		t.Errorf("got %q, %v", note, err)
	}
}

// The call that retires a drive announces the rebuild, even if a job has failed by then. Later calls report the failure.
func TestRemoveReportsFailureOnlyOnceRetired(t *testing.T) {
	ok := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	cfg := config.Default()
	cfg.Volume.Policy = "copies=hot:2"
	n := openStore(t, cfg, t.TempDir(), "a", "b")
	h := &Drives{meta: n.Meta, drives: n.Drives, manager: n.DriveManager, upkeep: n.Upkeep, tally: n.Tally, volumes: n.Volumes, log: n.Log}
	h.nodes = &leader.Nodes{}
	h.Policies = func(context.Context) ([]survival.Policy, error) { return nil, nil }
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	running.Go(func() { n.Upkeep.Runner.Run(ctx) }) // without the scheduler, only the test starts jobs

	_, f, err := n.Volumes.All()[0].Local.Create(ctx, fsapi.Root, fsapi.RootIno, "f", vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
	ok(err)
	data := make([]byte, 1<<20) // too large for the journal
	rand.Read(data)
	_, err = f.WriteAt(ctx, data, 0)
	ok(errors.Join(err, f.Sync(ctx, false), f.Close()))

	for _, step := range []struct{ failing, want string }{
		{upkeep.JobEvacuate, "are being rebuilt"},
		{upkeep.JobRepair, "cannot be rebuilt"},
	} {
		j, err := n.Upkeep.Runner.Start(ctx, step.failing, []string{n.Drives.ByName("b").String()}, false)
		ok(err)
		j, err = n.Upkeep.Runner.Wait(ctx, j.ID)
		ok(err)
		if j.State != job.Failed {
			t.Fatalf("the %s job is %v, want failed", j.Kind, j.State)
		}
		d, err := h.removeDrive(ctx, api.DriveRemove{Name: "b"})
		ok(err)
		if !strings.Contains(d.Error, step.want) {
			t.Errorf("after a failed %s job: got %q, want %q", j.Kind, d.Error, step.want)
		}
	}
}
