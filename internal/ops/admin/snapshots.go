package admin

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/door/nbd"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
)

// snapshotAdmin handles snapshots, clones and retention.
type snapshotAdmin struct {
	meta    *meta.Store
	users   *iam.Table
	volumes *volumes.Table
	routes  *route.Table
}

func apiSnapshot(s *vfs.Snapshot) api.Snapshot {
	return api.Snapshot{ID: uint32(s.ID), Name: s.Name, Created: s.Created, Until: s.Until, Auto: s.Auto, Deleting: s.Deleting, PinnedBytes: s.Held}
}

func (h *snapshotAdmin) listSnapshots(ctx context.Context, req api.VolumeReq) (api.Snapshots, error) {
	out := api.Snapshots{Snapshots: []api.Snapshot{}}
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return out, err
	}
	list, err := v.Local.Snapshots(ctx)
	for i := range list {
		out.Snapshots = append(out.Snapshots, apiSnapshot(&list[i]))
	}
	return out, err
}

func (h *snapshotAdmin) showSnapshot(ctx context.Context, req api.SnapshotReq) (api.Snapshot, error) {
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return api.Snapshot{}, err
	}
	s, err := v.Local.Snapshot(ctx, req.Name)
	return apiSnapshot(&s), err
}

func (h *snapshotAdmin) createSnapshot(ctx context.Context, req api.SnapshotCreate) (api.Snapshot, error) {
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return api.Snapshot{}, err
	}
	if err := h.volumes.CheckSnapshotName(ctx, v, req.Name); err != nil {
		return api.Snapshot{}, err
	}
	if req.Until, err = h.lockEnd(req.Until, req.For); err != nil {
		return api.Snapshot{}, err
	}
	s, err := v.Local.CreateSnapshot(ctx, volumes.Admin, vfs.Snapshot{Name: req.Name, Until: req.Until, Period: req.For})
	return apiSnapshot(&s), err
}

// lockEnd returns the end date to store for a lock: the later of until and the end of the period, because either the
// client's date or the server's may be behind.
func (h *snapshotAdmin) lockEnd(until time.Time, period time.Duration) (time.Time, error) {
	if period == 0 {
		return until, nil
	}
	if end := h.meta.RetentionNow().Add(period); end.After(until) {
		until = end
	}
	if period < 0 || until.Year() >= 2242 { // as in policy.ParseRetained
		return until, fsapi.Errorf(fsapi.Invalid, "a lock cannot last for %v: give a positive time that ends before 2242", period)
	}
	return until, nil
}

func (h *snapshotAdmin) deleteSnapshot(ctx context.Context, req api.SnapshotReq) (api.Empty, error) {
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return api.Empty{}, err
	}
	if err := h.volumes.CheckSnapshotName(ctx, v, req.Name); err != nil {
		return api.Empty{}, err
	}
	return api.Empty{}, v.Local.DeleteSnapshot(ctx, volumes.Admin, req.Name)
}

func diffFailed(err error) api.Difference { return api.Difference{End: true, Error: err.Error()} }

func (h *snapshotAdmin) diffSnapshots(ctx context.Context, req api.SnapshotDiff, emit func(api.Difference) error) error {
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return err
	}
	err = v.Local.DiffSnapshots(ctx, req.From, req.To, func(d local.Difference) error {
		return emit(api.Difference{
			Kind: string(d.Kind), Path: d.Path, RawPath: api.RawIfNotUTF8(d.Path), From: d.From, RawFrom: api.RawIfNotUTF8(d.From),
			Type: api.TypeName(d.Type), Ino: d.Ino.Serial(),
		})
	})
	if err != nil {
		return err
	}
	return emit(api.Difference{End: true})
}

func copyEvent(p *local.CopyProgress) api.CopyEvent {
	return api.CopyEvent{Examined: p.Visited, Changed: p.Changed, Removed: p.Removed, Skipped: p.RetainedPaths}
}

// follow streams progress to the caller, and cancels the work when the caller stops listening.
func follow(ctx context.Context, emit func(api.CopyEvent) error) (context.Context, context.CancelFunc, func(local.CopyProgress)) {
	ctx, cancel := context.WithCancel(ctx)
	last := time.Now()
	return ctx, cancel, func(p local.CopyProgress) {
		if time.Since(last) < 200*time.Millisecond {
			return
		}
		last = time.Now()
		p.RetainedPaths = nil
		if emit(copyEvent(&p)) != nil {
			cancel()
		}
	}
}

func (h *snapshotAdmin) restoreSnapshot(ctx context.Context, req api.SnapshotRestore, emit func(api.CopyEvent) error) error {
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return err
	}
	unlock := func() {}
	if req.To == "" {
		if unlock, err = nbd.LockForRestore(ctx, v.Local, req.Path); err != nil {
			return err
		}
	}
	ctx, cancel, progress := follow(ctx, emit)
	defer cancel()
	restore := local.RestoreRequest{Snapshot: req.Name, Path: req.Path, To: req.To, RemoveMissing: req.RemoveMissing}
	done, err := v.Local.RestoreSnapshot(ctx, volumes.Admin, restore, progress)
	unlock()
	v.Served.Publish(ctx, volumes.Admin.Door.Name)
	if s, err := v.Local.Snapshot(ctx, req.Name); err == nil {
		h.volumes.NoteRestore(ctx, s.Created)
	}
	if err != nil && done.SafetySnapshot != "" {
		return fsapi.Errorf(fsapi.KindOf(err), "%w; the restore may be incomplete, and snapshot %s has the state before it", err, done.SafetySnapshot)
	}
	if err != nil {
		return err
	}
	e := copyEvent(&done.CopyProgress)
	e.UndoSnapshot, e.WasMissing, e.End = done.SafetySnapshot, done.WasMissing, true
	return emit(e)
}

func (h *snapshotAdmin) clone(ctx context.Context, req api.Clone, emit func(api.CopyEvent) error) error {
	v, err := h.volumes.Get(req.Volume)
	if err != nil {
		return err
	}
	ctx, cancel, progress := follow(ctx, emit)
	defer cancel()
	done, err := v.Local.Clone(ctx, volumes.Admin, api.TextOrRaw(req.From, req.RawFrom), api.TextOrRaw(req.To, req.RawTo), progress)
	v.Served.Publish(ctx, volumes.Admin.Door.Name)
	if dir, _, gone := vfs.WalkParent(ctx, v.Local, volumes.Admin, api.TextOrRaw(req.To, req.RawTo)); err == nil && gone == nil {
		err = vfs.SyncDir(ctx, v.Local, volumes.Admin, dir.Ino) // for ack=remote
	}
	if err != nil {
		return err
	}
	e := copyEvent(&done)
	e.End = true
	return emit(e)
}

func (h *snapshotAdmin) showRetention(ctx context.Context, req api.PathReq) (api.Retention, error) {
	p, err := find(ctx, h.volumes, req)
	if err != nil {
		return api.Retention{}, err
	}
	r, err := p.v.Local.Retention(ctx, p.attr.Ino)
	return api.Retention{Path: p.path, Mode: string(r.Mode), Until: r.Until, Hold: r.Hold, Active: r.Active(h.meta.Ages().Earliest())}, err
}

func (h *snapshotAdmin) setRetention(ctx context.Context, req api.RetentionSet) (api.Retention, error) {
	at := api.PathReq{Volume: req.Volume, Path: req.Path}
	p, err := find(ctx, h.volumes, at)
	if err != nil {
		return api.Retention{}, err
	}
	r, err := p.v.Local.Retention(ctx, p.attr.Ino)
	if err != nil {
		return api.Retention{}, err
	}
	if req.Until, err = h.lockEnd(req.Until, req.For); err != nil {
		return api.Retention{}, err
	}
	if req.For != 0 {
		req.Until = req.Until.Truncate(time.Second)
	}
	was := r
	switch mode := policy.RetentionMode(req.Mode); {
	case mode == policy.Governance || mode == policy.Compliance:
		if req.Until.IsZero() {
			return api.Retention{}, fsapi.Errorf(fsapi.Invalid, "say until when %s is to be retained", p.path)
		}
		if now := h.meta.RetentionNow(); !req.Until.After(now) {
			return api.Retention{}, fsapi.Errorf(fsapi.Invalid, "retention of %s until %s would hold nothing: the store's clock says %s",
				p.path, req.Until.UTC().Format(time.RFC3339), now.Format(time.RFC3339))
		}
		r.Mode, r.Until, r.Period = mode, req.Until.UTC(), req.For
	case mode == "none":
		r.Mode, r.Until = "", time.Time{}
	case mode != "" || !req.Until.IsZero():
		return api.Retention{}, fsapi.Errorf(fsapi.Invalid, "retention mode %q: want governance, compliance or none", req.Mode)
	default:
		r.SameEnd = r.Mode != ""
	}
	if req.Hold != nil {
		r.Hold = *req.Hold
	}
	if _, err := policy.ParseRetained(r.String()); err != nil {
		return api.Retention{}, err
	}
	if err := rest.Confirm(ctx, retentionLosses(p.path, was, r, req.Override, h.meta.Ages().Earliest())...); err != nil {
		return api.Retention{}, err
	}
	override := policy.Override{Governance: req.Override, Hold: req.Hold != nil}
	if err := p.v.Local.SetRetention(ctx, volumes.Admin, p.attr.Ino, r, override); err != nil {
		return api.Retention{}, err
	}
	return h.showRetention(ctx, at)
}

func (h *snapshotAdmin) listSchedules(ctx context.Context, _ api.Empty) (api.Schedules, error) {
	out := api.Schedules{Schedules: []api.Schedule{}}
	for _, v := range h.volumes.All() {
		s, err := h.volumes.Schedule(ctx, v.ID)
		if err != nil {
			return out, err
		}
		if !s.IsZero() {
			out.Schedules = append(out.Schedules, volumes.ScheduleOf(v, s))
		}
	}
	routed, _ := h.routes.Schedules(ctx) // status names a group that does not answer
	out.Schedules = append(out.Schedules, routed...)
	return out, nil
}
