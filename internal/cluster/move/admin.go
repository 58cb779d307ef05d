package move

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/cluster/route"
	"github.com/strakefs/strake/internal/cluster/site"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/rest"
)

// Endpoints returns the administrator's commands, and the internal calls that transfer sessions between groups.
// refuseMounted returns an error while the server itself has mounted the volume.
func (mv *Mover) Endpoints(refuseMounted func(volume string) error) []rest.Endpoint {
	return append(sessionMover{&mv.o, refuseMounted}.endpoints(),
		rest.JSON(apiv1.LocateVolume, rest.RoleRead, mv.o.Volumes.Place),
		rest.JSON(apiv1.ListVolumeMoves, rest.RoleRead, mv.list),
		rest.JSON(apiv1.MoveVolume, rest.RoleAdmin, mv.begin),
		rest.JSON(apiv1.CancelVolumeMove, rest.RoleAdmin, mv.cancel),
	)
}

// newRecord returns the record that a requested move would have.
func (mv *Mover) newRecord(req *api.VolumeMove) (rec record, err error) {
	o := &mv.o
	rec = record{To: req.Group, Begun: o.Clock.Now(), State: api.MoveCopying, WithoutHistory: req.WithoutHistory}
	rec.History = !req.WithoutHistory
	if l := o.Routes.Named(req.Name); l != nil {
		now := l.Record()
		rec.ID, rec.From, rec.Source = now.ID, now.Group, now.There
	} else {
		v, err := o.Volumes.Get(req.Name)
		if err != nil {
			return rec, err
		}
		rec.ID, rec.Source = v.ID, v.Name()
	}
	rec.Target = route.MovedName(req.Name, rec.ID, rec.Begun)
	return rec, nil
}

// begin starts a move, and returns without waiting for the copy. Repeating the request is harmless.
func (mv *Mover) begin(ctx context.Context, req api.VolumeMove) (api.Moving, error) {
	mv.beginMu.Lock()
	defer mv.beginMu.Unlock()
	rec, err := mv.newRecord(&req)
	if err != nil {
		return api.Moving{}, err
	}
	if m := mv.get(rec.ID); m != nil {
		return m.repeat(ctx, &req)
	}
	if err := mv.checkMove(ctx, &req, &rec); err != nil {
		return api.Moving{}, err
	}
	ctx = context.WithoutCancel(ctx) // a cancelled request must leave nothing half done
	m := mv.add(rec)
	err = m.create(ctx)
	mv.start(m) // even after an error, to clean up
	return m.status(), err
}

// create stores the record and creates the replica. If the target group refuses, the move ends.
func (m *move) create(ctx context.Context) error {
	m.step.Lock()
	defer m.step.Unlock()
	if err := m.change(ctx, func(*record) {}); err != nil {
		m.drop()
		return err
	}
	_, err := m.copy(ctx)
	if !route.Refused(err) {
		return nil // run retries
	}
	if cerr := m.change(ctx, func(r *record) { r.State = api.MoveCancelling }); cerr != nil {
		return errors.Join(err, cerr)
	}
	rec := m.record()
	if uerr := m.deleteTarget(ctx, &rec); uerr != nil {
		m.mover.o.Log.Warn("cannot clean up a refused move yet; retrying", "volume", rec.Source, "to", rec.To, "err", uerr)
	}
	return err
}

// repeat answers a request for a move that is already in progress.
func (m *move) repeat(ctx context.Context, req *api.VolumeMove) (api.Moving, error) {
	m.step.Lock()
	defer m.step.Unlock()
	if m.record().State == api.MoveCancelling {
		return api.Moving{}, fsapi.Errorf(fsapi.Busy,
			"an earlier move of volume %s is being ended: try again when 'strake volume list' does not show it any more", req.Name)
	}
	if to := m.record().To; to != req.Group {
		return api.Moving{}, fsapi.Errorf(fsapi.Busy, "volume %s is moving to group %d: end that first with %s",
			req.Name, to, shell.Inline("strake volume move %s --cancel", req.Name))
	}
	if req.WithoutHistory {
		if err := m.change(ctx, func(r *record) { r.WithoutHistory = true }); err != nil {
			return api.Moving{}, err
		}
		m.wake()
	}
	return m.status(), nil
}

// cancel abandons a move. It fails once the route may point to the target.
func (mv *Mover) cancel(ctx context.Context, req api.Named) (api.Empty, error) {
	id, err := mv.o.Volumes.Number(req.Name)
	if err != nil {
		return api.Empty{}, err
	}
	m := mv.get(id)
	if m == nil {
		return api.Empty{}, fsapi.Errorf(fsapi.NotExist, "volume %s is not moving", req.Name)
	}
	m.step.Lock()
	defer m.step.Unlock()
	rec := m.record()
	if rec.State == api.MoveLeaving || mv.get(id) != m || m.decided || mv.o.Routes.Arrived(rec.route()) {
		return api.Empty{}, fsapi.Errorf(fsapi.Invalid, "volume %s is in group %d already: nothing is left to cancel", req.Name, rec.To)
	}
	if err := m.change(ctx, func(r *record) { r.State = api.MoveCancelling }); err != nil {
		return api.Empty{}, err
	}
	m.wake()
	return api.Empty{}, nil
}

// checkMove refuses a volume that cannot move, before anything changes.
func (mv *Mover) checkMove(ctx context.Context, req *api.VolumeMove, rec *record) error {
	o := &mv.o
	eligible, _, err := o.Routes.Groups(ctx)
	switch {
	case err != nil:
		return err
	case rec.ID != 0 && rec.From == rec.To:
		return fsapi.Errorf(fsapi.Exist, "group %d keeps volume %s already", rec.To, req.Name)
	case rec.From == 0 && rec.Source == o.DefaultVolume:
		return fsapi.Errorf(fsapi.NotSupported,
			"%s is the default volume, which stays in the first group: make another volume in group %d, and copy the files", rec.Source, rec.To)
	case rec.To != 0 && !slices.Contains(eligible, rec.To):
		return fsapi.Errorf(fsapi.NotExist, "there is no group %d that can take a volume now: 'strake cluster group list' shows them", rec.To)
	}
	if rec.To != 0 {
		if err := o.Routes.Ping(ctx, rec.To); err != nil {
			return fsapi.Errorf(fsapi.NoDevice, "group %d does not answer: try again later (%w)", rec.To, err)
		}
	}
	from, _ := mv.sides(rec)
	list, err := call(ctx, from, apiv1.ListReplicas, api.Empty{})
	if err != nil {
		return err
	}
	if slices.ContainsFunc(list.Replicas, func(r api.VolumeReplica) bool { return r.Volume == rec.Source }) {
		return fsapi.Errorf(fsapi.NotSupported, "volume %s is a replica, and stays in its group: make another replica in group %d", req.Name, rec.To)
	}
	if i := slices.IndexFunc(list.Standbys, func(s api.Standby) bool { return s.Volume == rec.Source }); i >= 0 {
		return fsapi.Errorf(fsapi.NotSupported,
			"replica %s follows volume %s, and would lose it: delete that replica first, and make it again after the move",
			list.Standbys[i].ReplicaName, req.Name)
	}
	if err := mv.checkSource(ctx, rec); err != nil && !errors.Is(err, fsapi.WouldBlock) { // a temporary obstacle only delays the switch
		return err
	}
	return nil
}

// checkSource returns an error if something in the volume, or one of its clients, cannot move. It runs again before the
// switch.
func (mv *Mover) checkSource(ctx context.Context, rec *record) error {
	name := mv.o.Volumes.NameOf(rec.ID)
	from, _ := mv.sides(rec)
	own, err := from.localState(ctx, true)
	if err != nil {
		return err
	}
	if own.Undeletable != "" {
		return fsapi.Errorf(fsapi.Immutable, "volume %s cannot move while files in it must be kept: %s", name, own.Undeletable)
	}
	if !rec.WithoutHistory && !rec.History {
		if err := from.refuseHistory(ctx, name, rec); err != nil {
			return err
		}
	}
	if rec.From == 0 || rec.To == 0 { // otherwise the doors keep their session
		if err := mv.o.RefuseAttached(ctx, name); err != nil {
			return err
		}
	}
	return do(ctx, from, apiv1.ReplicationUsers, api.ReplicationUsers{Volume: from.volume, To: rec.To})
}

// refuseHistory refuses a move that would lose snapshots or trash.
func (p side) refuseHistory(ctx context.Context, name string, rec *record) error {
	snaps, err := call(ctx, p, apiv1.ListSnapshots, api.VolumeReq{Volume: p.volume})
	if err != nil {
		return err
	}
	trash, err := call(ctx, p, apiv1.ListTrash, api.TrashList{Volume: p.volume, Limit: 1})
	if err != nil {
		return err
	}
	var what []string
	if slices.ContainsFunc(snaps.Snapshots, func(s api.Snapshot) bool { return !s.Deleting && !strings.HasPrefix(s.Name, "replica-"+site.MovingAs) }) {
		what = append(what, "snapshots")
	}
	if len(trash.Entries) > 0 {
		what = append(what, "deleted files in the trash")
	}
	if len(what) == 0 {
		return nil
	}
	return fsapi.Errorf(fsapi.NotEmpty,
		"volume %s has %s, which a move that an earlier release began leaves out: cancel it, and move the volume again. To give them up: %s",
		name, strings.Join(what, " and "), shell.Command("strake volume move %s --group %d --without-history", name, rec.To))
}
