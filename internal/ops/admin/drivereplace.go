package admin

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
)

// replaceDrive puts a new drive in the place of another.
func (h *Drives) replaceDrive(ctx context.Context, req api.DriveReplace) (api.DriveReplaced, error) {
	out := api.DriveReplaced{}
	id := h.drives.ByName(req.Name)
	if id == 0 {
		return out, fsapi.Errorf(fsapi.NotExist, "there is no drive named %q", req.Name)
	}
	if err := h.tally.Wait(ctx); err != nil {
		return out, err
	}
	s, err := h.tally.Summary(ctx)
	if err != nil {
		return out, err
	}
	if err := h.confirmReplacement(ctx, id, &req); err != nil {
		return out, err
	}
	by, err := h.manager.Replace(ctx, id, req, s.Drives[id].Parts.Bytes)
	if err != nil {
		return out, err
	}
	// Jobs of a kind run in the order they were started. The data of a dead drive goes first: it has fewer
	// copies than data that can still be read.
	dead := !h.drives.Set.State(id).Readable()
	if !dead {
		err = h.redirectReplacements(ctx, id, by)
	}
	if err != nil {
		return out, err
	}
	j, err := h.upkeep.Runner.Start(ctx, upkeep.JobReplace, []string{id.String(), by.String()}, false)
	if err == nil && dead {
		err = h.redirectReplacements(ctx, id, by)
	}
	if err != nil {
		return out, err
	}
	out.Job = h.jobs.Describe(ctx, j)
	if out.Drive, err = h.describeDrive(ctx, by); err != nil {
		return out, err
	}
	out.Drive.Note = problem.Lines(h.drives.MemoryWarning(by), out.Drive.Note, h.manager.ConfigNote(by))
	if h.drives.Recorded(id) { // the job may have ended
		out.Old, err = h.describeDrive(ctx, id)
	}
	return out, err
}

// redirectReplacements handles a replacement disk that itself needs replacing. It redirects the unfinished
// replacements whose target was id to the drive by.
func (h *Drives) redirectReplacements(ctx context.Context, id, by fsapi.DriveID) error {
	jobs, err := h.upkeep.Runner.Jobs(ctx)
	if err != nil {
		return err
	}
	started := map[fsapi.DriveID]bool{}
	for _, j := range jobs {
		if j.Kind != upkeep.JobReplace || j.Args[1] != id.String() {
			continue
		}
		first, err := fsapi.ParseDriveID(j.Args[0])
		// A drive that was added again since, or whose replacement was undone, is not leaving.
		if rec, ok := h.drives.Record(first); err != nil || !ok || !h.drives.Wanted(rec).Leaving() || started[first] {
			continue
		}
		started[first] = true
		if !j.State.Ended() {
			if _, err := h.upkeep.Runner.Cancel(ctx, j.ID); err != nil && !errors.Is(err, fsapi.Invalid) { // it has ended
				return err
			}
		}
		if err := h.drives.SetSuccessor(ctx, first, by); err != nil {
			return err
		}
		if _, err := h.upkeep.Runner.Start(ctx, upkeep.JobReplace, []string{first.String(), by.String()}, false); err != nil {
			return err
		}
	}
	return nil
}
