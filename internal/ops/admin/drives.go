package admin

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/strakefs/strake/internal/backend/blob/redundancy"
	"github.com/strakefs/strake/internal/backend/blob/upkeep"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/core/units"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/drives"
	"github.com/strakefs/strake/internal/store/survival"
	"github.com/strakefs/strake/internal/store/volumes"
)

// Drives adds, changes, lists and removes drives.
type Drives struct {
	// Policies returns the copies that the volumes ask for. It must be set before the first request.
	Policies func(context.Context) ([]survival.Policy, error)

	meta    *meta.Store
	drives  *drives.Table
	manager *drives.Manager
	upkeep  *upkeep.Upkeep
	tally   *redundancy.Tally
	volumes *volumes.Table
	nodes   *leader.Nodes
	jobs    *Jobs
	log     *slog.Logger

	firstDrive string // the path of the drive in the data directory
	gcDelay    time.Duration
}

func (h *Drives) addDrive(ctx context.Context, req api.DriveAdd) (api.Drive, error) {
	id, err := h.manager.Add(ctx, req)
	if err != nil {
		return api.Drive{}, drives.ReportFailure(req, err)
	}
	if h.drives.Kind(id) == drives.KindNode {
		if err := h.meta.DeleteSetting(ctx, leader.DeclinedSetting+id.String()); err != nil {
			return api.Drive{}, err
		}
	}
	d, err := h.describeDrive(ctx, id)
	d.Report = drives.ReportAdded(ctx, h.drives, id, req)
	d.Note = problem.Lines(h.drives.Get(id).CreationNote, h.drives.MemoryWarning(id), d.Note)
	if h.drives.Guard.Preserved(id) {
		return d, err
	}
	if err == nil && d.Error == "" && d.AvailBytes == 0 {
		d.Note = problem.Lines(d.Note, "nothing can be stored there: "+fullReason(&d))
	} else if err == nil && d.Segments == 0 && h.tierInUse(ctx, d.Tier) {
		d.Note = problem.Lines(d.Note, "new data goes there, too; "+h.upkeep.RebalanceNote(d.Kind))
	}
	return d, err
}

// addDriveConfirmed is addDrive for a typed path, whose disk may not be mounted. The set-up lists the disks itself.
func (h *AllGroups) addDriveConfirmed(ctx context.Context, req api.DriveAdd) (api.Drive, error) {
	if warning := h.drives.manager.UnmountedWarning(ctx, req.Path); warning != "" {
		if err := rest.Confirm(ctx, warning); err != nil {
			return api.Drive{}, err
		}
	}
	return h.addDrive(ctx, req)
}

// fullReason explains why a reachable drive has no free space.
func fullReason(d *api.Drive) string {
	reserve := d.ReserveBytes
	if reserve == 0 && d.Kind != drives.KindBucket {
		reserve = dir.DefaultReserve
	}
	if free := d.TotalBytes - d.UsedBytes; free > 0 && free <= reserve {
		return fmt.Sprintf("its disk has %s free, and %s are reserved. %s changes that",
			units.FormatSize(free), units.FormatSize(reserve), shell.Inline("strake drive set %s --reserve SIZE", d.Name))
	}
	return "it is full"
}

// tierInUse reports whether anything is stored on the drives of a tier.
func (h *Drives) tierInUse(ctx context.Context, tier string) bool {
	s, err := h.tally.Summary(ctx)
	if err != nil {
		return false
	}
	for _, rec := range h.drives.List() {
		if rec.Tier == tier && s.Drives[rec.ID].Parts.Segments > 0 {
			return true
		}
	}
	return false
}

func (h *Drives) listDrives(ctx context.Context, _ api.Empty) (api.Drives, error) {
	if err := h.tally.Wait(ctx); err != nil {
		return api.Drives{Drives: []api.Drive{}}, err
	}
	return h.List(ctx)
}

// List describes all drives, by name. It does not wait until their segments are counted.
func (h *Drives) List(ctx context.Context) (api.Drives, error) {
	out := api.Drives{Drives: []api.Drive{}}
	s, err := h.tally.Summary(ctx)
	if err != nil {
		return out, err
	}
	for _, rec := range h.drives.List() {
		id := rec.ID
		d := h.drives.Describe(ctx, id, s.Drives[id])
		d.QuarantinedBytes = h.quarantinedOn(ctx, id)
		if d.Note, err = h.driveNote(ctx, id, &s, d.QuarantinedBytes); err != nil {
			return out, err
		}
		out.Drives = append(out.Drives, d)
	}
	return out, nil
}

func (h *Drives) showDrive(ctx context.Context, req api.Named) (api.Drive, error) {
	id := h.drives.ByName(req.Name)
	if id == 0 {
		return api.Drive{}, fsapi.Errorf(fsapi.NotExist, "there is no drive named %q", req.Name)
	}
	h.manager.Retry(ctx, id)
	return h.describeDrive(ctx, id)
}

func (h *Drives) describeDrive(ctx context.Context, id fsapi.DriveID) (api.Drive, error) {
	if err := h.tally.Wait(ctx); err != nil {
		return api.Drive{}, err
	}
	s, err := h.tally.Summary(ctx)
	if err != nil {
		return api.Drive{}, err
	}
	d := h.drives.Describe(ctx, id, s.Drives[id])
	d.QuarantinedBytes = h.quarantinedOn(ctx, id)
	d.Note, err = h.driveNote(ctx, id, &s, d.QuarantinedBytes)
	return d, err
}

// setDrive changes a drive's record, and reopens the drive if the change requires it.
func (h *Drives) setDrive(ctx context.Context, req api.DriveSet) (api.Drive, error) {
	id := h.drives.ByName(req.Name)
	if id == 0 {
		return api.Drive{}, fsapi.Errorf(fsapi.NotExist, "there is no drive named %q", req.Name)
	}
	if g := h.drives.Guard; g.Hold() != nil {
		if err := g.SetHeld(ctx, id, req); err != nil {
			return api.Drive{}, err
		}
		return api.Drive{ID: id.String(), Name: req.Name, Restarting: true}, nil
	}
	rec, _ := h.drives.Record(id)
	if req.Tier != nil && *req.Tier != rec.Tier && fsapi.TierRank(*req.Tier) >= 0 || req.State != nil && *req.State == drive.ReadOnly.String() {
		if err := h.confirmWithout(ctx, req.Name); err != nil {
			return api.Drive{}, err
		}
	}
	if err := h.manager.Change(ctx, id, req); err != nil {
		return api.Drive{}, err
	}
	d, err := h.describeDrive(ctx, id)
	d.Note = problem.Lines(d.Note, h.manager.ConfigNote(id))
	return d, err
}
