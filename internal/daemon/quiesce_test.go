package daemon

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
)

// quiesce returns when the background work of s is at rest.
func quiesce(t *testing.T, s *stack) {
	t.Helper()
	if _, err := s.quiesce(t.Context(), apiv1.QuiesceRequest{}); err != nil {
		t.Fatal(err)
	}
}

func TestQuiesce(t *testing.T) {
	t.Parallel()
	ctx, r := t.Context(), openThreeDrives(t, t.TempDir())
	r.must(r.start(ctx))
	want := func(state string, failing int) {
		t.Helper()
		quiesce(t, r.stack)
		seq := r.store.Engine.LastSeq()
		journal, err := r.store.Meta.JournalBytes(ctx)
		r.must(err)
		backlog, err := r.store.Upkeep.BacklogNow(ctx)
		r.must(err)
		copies, err := r.admin.Copies.Redundancy(ctx)
		r.must(err)
		if journal != 0 || backlog.Segments != failing || backlog.Failing != failing || backlog.PendingPaths != 0 || copies.State != state {
			t.Fatalf("journal %d, backlog %+v, copies %+v; want %d failing and %s", journal, backlog, copies, failing, state)
		}
		if failing == 0 && r.store.Backups.Seq() != uint64(seq) {
			t.Fatalf("the drives have the metadata up to batch %d of %d", r.store.Backups.Seq(), seq)
		}
	}

	// Dirty data reaches the journal, a segment and a second drive.
	cold := filepath.Join(r.root, "cold")
	_, err := r.store.DriveManager.Add(ctx, api.DriveAdd{Name: "cold", Path: cold, Tier: "cold"})
	r.must(err)
	r.must(r.store.Volumes.Create(ctx, "v", "", "", "copies=hot:1,cold:1 compression=none", meta.Quota{}))
	v, err := r.store.Volumes.Get("v")
	r.must(err)
	dirty := func(name string) {
		_, f, err := v.Local.Create(ctx, volumes.Admin, fsapi.RootIno, name, vfs.NewNode{Mode: 0o644}, vfs.OpenWrite)
		r.must(err)
		t.Cleanup(func() { r.must(f.Close()) })
		_, err = f.WriteAt(ctx, []byte(strings.Repeat(name, 10_000)), 0)
		r.must(err)
	}
	dirty("first")
	want(api.RedundancyFull, 0)

	// A copy that cannot be written does not hold it, and neither does the backoff once it can.
	r.must(os.Rename(cold, cold+".away"))
	dirty("second")
	want(api.RedundancyReduced, 1)
	r.must(os.Rename(cold+".away", cold))
	want(api.RedundancyFull, 0)

	// A running job holds it, and is named. A paused one does not.
	r.write("large", false)
	r.must(r.store.Upkeep.SetRate(1))
	runner := r.store.Upkeep.Runner
	j, err := runner.Start(ctx, upkeep.JobScrub, []string{"deep"}, false)
	r.must(err)
	for timeout := 100 * time.Millisecond; err == nil || !strings.Contains(err.Error(), "(scrub) is running"); timeout *= 2 {
		if _, err = r.quiesce(ctx, apiv1.QuiesceRequest{Timeout: timeout}); !errors.Is(err, fsapi.TimedOut) || timeout > time.Minute {
			t.Fatalf("with a running job: %v", err)
		}
	}
	_, err = runner.Pause(ctx, j.ID)
	r.must(err)
	want(api.RedundancyFull, 0)
	r.must(r.store.Upkeep.SetRate(-1))
	_, err = runner.Resume(ctx, j.ID)
	r.must(err)
	want(api.RedundancyFull, 0)
	if j, err = runner.Job(ctx, j.ID); err != nil || j.State != job.Done {
		t.Errorf("the job is %v: %v", j.State, err)
	}
}
