package route

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/problem"
	"github.com/strakefs/strake/internal/store/volumes"
)

// Timeouts for a request that modifies a group, and for one that only queries it.
const (
	ChangeTimeout = 30 * time.Second
	queryTimeout  = 2 * time.Second
)

// maxFormerNames is the number of earlier names that a route remembers.
const maxFormerNames = 4

// store durably updates a route's record, and then the table. from is the volume's current name, which differs
// from rec.Name in a rename. REQUIRES groupClient.changeMu.
func (t *Table) store(ctx context.Context, from string, rec Record) error {
	setting, b, err := rec.encode()
	if err != nil {
		return err
	}
	if err := t.o.Meta.RenameRemoteVolume(ctx, rec.ID, from, rec.Name, setting, b); err != nil {
		return err
	}
	t.put(rec)
	return nil
}

// remove deletes a route and its record, and closes its session. REQUIRES groupClient.changeMu.
func (t *Table) remove(ctx context.Context, rt *Route) error {
	rec := rt.Record()
	if err := t.o.Meta.RemoveRemoteVolume(ctx, rec.Name, settingOf(rec.ID)); err != nil {
		return err
	}
	t.drop(rt)
	return rt.fs.Close(ctx, fsapi.Errorf(fsapi.NotExist, "volume %s was deleted", rec.Name))
}

// callGroup makes one request to a group's leader.
func callGroup[Req, Resp any](ctx context.Context, g *groupClient, timeout time.Duration, r apiv1.JSON[Req, Resp], req Req) (Resp, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return client.Invoke(ctx, g.api, r, req)
}

// ping returns an error unless the group's leader answers.
func (g *groupClient) ping(ctx context.Context) error {
	_, err := callGroup(ctx, g, queryTimeout, apiv1.ShowVolume, api.Named{}) // the default one
	return volumes.IgnoreNotExist(err)
}

// Create creates a volume in a further group. It records the route in stateCreating first, so that repair can
// complete or undo the creation after a crash or a lost reply. fsapi.TimedOut means that the outcome is
// unknown.
func (t *Table) Create(ctx context.Context, number uint32, req api.VolumeCreate) (err error) {
	eligible, _, err := t.Groups(ctx)
	if err != nil {
		return err
	}
	if !slices.Contains(eligible, number) {
		return fsapi.Errorf(fsapi.NotExist, "there is no group %d that can take a volume now: 'strake cluster group list' shows them",
			number)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ChangeTimeout) // a cancelled request must leave nothing half done
	defer cancel()
	g := t.group(number)
	if err := g.ping(ctx); err != nil {
		return fsapi.Errorf(fsapi.NoDevice, "group %d does not answer: choose another with --group, or try again later (%w)", number, err)
	}
	g.changeMu.Lock()
	defer g.changeMu.Unlock()
	var rec Record
	_, err = t.o.Meta.AddRemoteVolume(ctx, req.Name, func(id fsapi.VolumeID) (string, []byte, error) {
		rec = Record{
			ID: id, Name: req.Name, Group: number, There: remoteName(req.Name, id), Created: t.o.Clock.Now(),
			Encrypted: req.Cipher != "none", State: stateCreating,
		}
		return rec.encode()
	})
	if err != nil {
		return err
	}
	rt := t.put(rec)
	remote := req
	remote.Name, remote.Group = rec.There, nil
	v, err := client.Invoke(ctx, g.api, apiv1.CreateVolume, remote)
	if Refused(err) {
		return errors.Join(err, t.remove(ctx, rt))
	}
	if err != nil {
		return fsapi.Errorf(fsapi.TimedOut, "group %d did not say whether it made volume %s: "+
			"'strake volume list' will show it within a minute if it did (%w)", number, req.Name, err)
	}
	if eligible, _, err = t.Groups(ctx); err != nil {
		return fsapi.Errorf(fsapi.KindOf(err), "volume %s is not ready yet: 'strake volume list' will show it when it is (%w)",
			req.Name, err)
	}
	if !slices.Contains(eligible, number) { // the group's removal may have checked for volumes before this one existed
		return fsapi.Errorf(fsapi.Busy, "group %d is being removed: if it stays, 'strake volume list' shows volume %s within a minute",
			number, req.Name)
	}
	rec.Encrypted, rec.State = v.Encrypted, stateReady
	return t.store(ctx, rec.Name, rec)
}

// Refused reports whether an error proves that a group did not carry out a request.
func Refused(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.Invalid, fsapi.NotSupported, fsapi.NoSpace, fsapi.Quota, fsapi.Busy, fsapi.Immutable, fsapi.Access, fsapi.NotPermitted,
		fsapi.ReadOnly:
		return true
	}
	return false
}

// Set changes a routed volume. A rename changes only the route.
func (t *Table) Set(ctx context.Context, rt *Route, req api.VolumeSet) (api.Volume, error) {
	rec := rt.Record()
	g := t.group(rec.Group)
	var warned api.Warned
	if req.Policy != nil || req.QuotaBytes != nil || req.QuotaInodes != nil || req.Normalization != nil { // first: the group may refuse
		remote := req
		remote.Name, remote.Rename = rec.There, nil
		v, err := callGroup(ctx, g, ChangeTimeout, apiv1.SetVolume, remote)
		if err != nil || req.Rename == nil {
			return rec.localize(v), err
		}
		warned = v.Warned
	}
	if req.Rename != nil && *req.Rename != rec.Name {
		if err := rt.rename(ctx, rec, *req.Rename); err != nil {
			return api.Volume{}, err
		}
	}
	v, err := t.Show(ctx, rt)
	v.Warned = warned
	return v, err
}

// rename gives a route a new name. rec is its record as the caller has read it.
func (rt *Route) rename(ctx context.Context, rec Record, name string) error {
	defer rt.table.Hold(rec.Group)()
	rec, err := rt.reread(rec)
	if err != nil {
		return err
	}
	from := rec.Name
	rec.Before = append(slices.Clone(rec.Before[max(0, len(rec.Before)-maxFormerNames+1):]), from)
	rec.Name = name
	return rt.table.store(ctx, from, rec)
}

// reread returns the current record of a route whose record old was read without the lock. It fails if the volume
// has been deleted, renamed or moved since, which storing old would undo. REQUIRES changeMu of old.Group.
func (rt *Route) reread(old Record) (Record, error) {
	rec := rt.Record()
	if rt.table.anyByID(rt.id) != rt {
		return rec, fsapi.Errorf(fsapi.NotExist, "volume %s was deleted or moved meanwhile: see 'strake volume list'", old.Name)
	}
	if rec.Name != old.Name || rec.Group != old.Group {
		return rec, fsapi.Errorf(fsapi.Busy, "volume %s was renamed or moved meanwhile: see 'strake volume list'", old.Name)
	}
	return rec, nil
}

// localize rewrites a group's description of a volume with the name and ID that clients know.
func (rec *Record) localize(v api.Volume) api.Volume {
	v.ID, v.Name, v.Group, v.NameInGroup = uint32(rec.ID), rec.Name, rec.Group, rec.There
	return v
}

// placeholder describes a volume from its record alone.
func (rec *Record) placeholder(err error) api.Volume {
	v := api.Volume{Created: rec.Created, Encrypted: rec.Encrypted, Deleting: rec.State == stateDeleting}
	if err != nil {
		v.Error = problem.OneLine(err)
	}
	return rec.localize(v)
}

// Show describes a routed volume. If its group does not answer, the description says so and the error is nil.
func (t *Table) Show(ctx context.Context, rt *Route) (api.Volume, error) {
	rec := rt.Record()
	v, err := callGroup(ctx, t.group(rec.Group), queryTimeout, apiv1.ShowVolume, api.Named{Name: rec.There})
	if err != nil {
		return rec.placeholder(err), nil // the answer carries the error
	}
	return rec.localize(v), nil
}

// List returns the routed volumes that authorize accepts, sorted by ID. Those of an unreachable group are
// listed with an error.
func (t *Table) List(ctx context.Context, req api.VolumesReq, authorize func(volume string) error) []api.Volume {
	recs := map[uint32][]Record{}
	for _, rec := range t.all() {
		if rec.State != stateCreating && authorize(rec.Name) == nil {
			recs[rec.Group] = append(recs[rec.Group], rec)
		}
	}
	out := slices.Concat(peer.Gather(slices.Collect(maps.Keys(recs)), func(number uint32) (list []api.Volume) {
		remote, err := t.group(number).volumes(ctx, req)
		for _, rec := range recs[number] {
			switch v, ok := remote[rec.There]; {
			case ok:
				list = append(list, rec.localize(v))
			case err == nil && rec.State != stateDeleting:
				list = append(list, rec.placeholder(errMissing(&rec)))
			default:
				list = append(list, rec.placeholder(err))
			}
		}
		return list
	})...)
	slices.SortFunc(out, func(a, b api.Volume) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// errMissing returns the error for a route whose group does not have the volume.
func errMissing(rec *Record) error {
	return fsapi.Errorf(fsapi.NotExist, "group %d has no such volume (%s): it was deleted there, "+
		"or the group was restored from an older backup", rec.Group, rec.There)
}

// volumes returns the group's volumes by remote name.
func (g *groupClient) volumes(ctx context.Context, req api.VolumesReq) (map[string]api.Volume, error) {
	if err := g.ping(ctx); err != nil {
		return nil, err
	}
	list, err := callGroup(ctx, g, ChangeTimeout, apiv1.ListVolumes, req) // there may be thousands
	if err != nil {
		return nil, err
	}
	remote := make(map[string]api.Volume, len(list.Volumes))
	for _, v := range list.Volumes {
		if remote[v.Name].Name == "" || !v.Deleting { // a new volume may reuse the name of one that is being deleted
			remote[v.Name] = v
		}
	}
	return remote, nil
}

// Delete deletes a volume in its group, and then its route. It records stateDeleting first, so that repair
// resumes an interrupted deletion.
func (t *Table) Delete(ctx context.Context, rt *Route) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ChangeTimeout)
	defer cancel()
	rec := rt.Record()
	if t.groupRemoved(ctx, rec.Group) {
		return t.lockAndRemove(ctx, rec.Group, rec.ID)
	}
	g := t.group(rec.Group)
	if err := g.ping(ctx); err != nil {
		return fsapi.Errorf(fsapi.NoDevice, "group %d, which keeps volume %s, does not answer: try again when it does (%w)",
			rec.Group, rec.Name, err)
	}
	g.changeMu.Lock()
	defer g.changeMu.Unlock()
	rec, err := rt.reread(rec)
	if err != nil {
		return err
	}
	rec.State = stateDeleting
	if err := t.store(ctx, rec.Name, rec); err != nil {
		return err
	}
	return t.finishDelete(ctx, rt)
}

// Retry policy for deleting a busy volume.
const (
	deleteTries = 10
	deletePause = 100 * time.Millisecond
)

// finishDelete deletes a volume whose route is in stateDeleting. If the group definitely refuses, the route
// returns to stateReady. REQUIRES groupClient.changeMu.
func (t *Table) finishDelete(ctx context.Context, rt *Route) error {
	rec := rt.Record()
	if err := rt.fs.Suspend(ctx); err != nil { // the doors' session would count as a mount
		return err
	}
	var err error
	for tries := 0; tries < deleteTries; tries++ { // a closed session lingers for a moment
		_, err = client.Invoke(ctx, t.group(rec.Group).api, apiv1.DeleteVolume, api.VolumeDelete{Name: rec.There, Confirm: rec.There})
		if !errors.Is(err, fsapi.Busy) {
			break
		}
		_ = clock.Sleep(ctx, t.o.Clock, deletePause)
	}
	switch {
	case err == nil || errors.Is(err, fsapi.NotExist):
		return t.remove(ctx, rt)
	case Refused(err): // for example, because a file is under retention
		rec.State = stateReady
		return errors.Join(err, t.store(ctx, rec.Name, rec))
	}
	return err
}
