package daemon

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/blob/upkeep/job"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/ops/health"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/test/harness"
)

// unplug moves a drive's directory away until plug is called.
func (r *threeDrives) unplug(name string) (plug func()) {
	dir := filepath.Join(r.root, name)
	r.must(os.Rename(dir, dir+".away"))
	return func() { r.must(os.Rename(dir+".away", dir)) }
}

func TestAbsentDrivesAreNotFull(t *testing.T) {
	t.Parallel()
	root, copies := t.TempDir(), []policy.Copy{{Tier: "hot", K: 2, M: 1}}
	wantFull := func(r *threeDrives, want int) {
		r.t.Helper()
		harness.Until(r.t, "no space is promised", func() bool {
			free, err := r.store.Drives.Available(r.t.Context(), copies)
			return err == nil && free.AllCopies == 0
		})
		if got := health.FullVolumes(r.t.Context(), r.store.Drives, r.store.Volumes, r.store.Upkeep, 1<<20, false); len(got) != want {
			r.t.Errorf("got %+v, want %d problems", got, want)
		}
	}
	t.Run("pulled", func(t *testing.T) {
		r := openThreeDrives(t, root)
		v, err := r.store.Volumes.Get("main")
		r.must(err)
		r.must(v.Local.SetPolicy(t.Context(), fsapi.Root, fsapi.RootIno, policy.Policy{Copies: copies}))
		r.write("f", false)
		r.unplug("b")
		r.unplug("c")
		wantFull(r, 0)
	})
	t.Run("absent at the start", func(t *testing.T) {
		r := openThreeDrives(t, root)
		wantFull(r, 0)
		// Their return would not help if the remaining drive is full.
		r.must(r.store.DriveManager.Change(t.Context(), r.record("a").ID, api.DriveSet{DriveSettings: api.DriveSettings{Quota: new(int64(1))}}))
		wantFull(r, 1)
	})
}

func TestEvacuationResumesWhenItsDriveReturns(t *testing.T) {
	t.Parallel()
	r := openThreeDrives(t, t.TempDir())
	r.setReplicas(1, 1)
	id, m := r.write("f", false).Copies[0].Drives[0], r.store.DriveManager
	plug := r.unplug(r.store.Drives.Get(id).Name)
	r.must(m.SetState(t.Context(), id, drive.Draining))

	ctx, cancel := context.WithCancel(t.Context())
	var loops sync.WaitGroup
	defer loops.Wait()
	defer cancel()
	loops.Go(func() { _ = m.Run(ctx) })
	r.must(drives.AwaitHealth(ctx, m, false)) // so that no retry is requested after the job has started
	loops.Go(func() { r.store.Upkeep.Run(ctx) })
	evacuation := func(st job.State) func() bool {
		return func() bool {
			jobs, err := r.store.Upkeep.Runner.Jobs(ctx)
			return err == nil && slices.ContainsFunc(jobs, func(j job.Job) bool { return j.Kind == upkeep.JobEvacuate && j.State == st })
		}
	}
	harness.Until(t, "the evacuation fails", evacuation(job.Failed))
	r.must(drives.AwaitHealth(ctx, m, false))
	plug()
	r.must(drives.AwaitHealth(ctx, m, true))
	harness.Until(t, "the evacuation is done", evacuation(job.Done))
}
