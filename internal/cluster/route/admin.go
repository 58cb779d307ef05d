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

// How long a group may take to answer a change, and a query.
const (
	ChangeTimeout = 30 * time.Second
	queryTimeout  = 2 * time.Second
)

// formerNames is how many earlier names a route remembers.
const formerNames = 4

// store writes a route's record. from is its name so far. REQUIRES groupClient.changing.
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

// forget removes a route and its record. REQUIRES groupClient.changing.
func (t *Table) forget(ctx context.Context, rt *Route) error {
	rec := rt.Record()
	if err := t.o.Meta.RemoveRemoteVolume(ctx, rec.Name, settingOf(rec.ID)); err != nil {
		return err
	}
	t.drop(rt)
	return rt.fs.Close(ctx, fsapi.Errorf(fsapi.NotExist, "volume %s was deleted", rec.Name))
}

// ask makes one request to a group's leader.
func ask[Req, Resp any](ctx context.Context, g *groupClient, timeout time.Duration, r apiv1.JSON[Req, Resp], req Req) (Resp, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return client.Invoke(ctx, g.api, r, req)
}

// ping returns an error unless the group's leader answers.
func (g *groupClient) ping(ctx context.Context) error {
	_, err := ask(ctx, g, queryTimeout, apiv1.ShowVolume, api.Named{}) // the default one
	return volumes.IgnoreNotExist(err)
}

// Create creates a volume in a further group. The record is written first, so that repair can finish after a crash.
func (t *Table) Create(ctx context.Context, number uint32, req api.VolumeCreate) (err error) {
	here, _, err := t.Groups(ctx)
	if err != nil {
		return err
	}
	if !slices.Contains(here, number) {
		return fsapi.Errorf(fsapi.NotExist, "there is no group %d that can take a volume now: 'strake cluster group list' shows them", number)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ChangeTimeout) // a cancelled request must leave nothing half done
	defer cancel()
	g := t.group(number)
	if err := g.ping(ctx); err != nil {
		return fsapi.Errorf(fsapi.NoDevice, "group %d does not answer: choose another with --group, or try again later (%w)", number, err)
	}
	g.changing.Lock()
	defer g.changing.Unlock()
	var rec Record
	_, err = t.o.Meta.AddRemoteVolume(ctx, req.Name, func(id fsapi.VolumeID) (string, []byte, error) {
		rec = Record{ID: id, Name: req.Name, Group: number, There: remoteName(req.Name, id), Created: t.o.Clock.Now(), Encrypted: req.Cipher != "none", State: stateCreating}
		return rec.encode()
	})
	if err != nil {
		return err
	}
	rt := t.put(rec)
	there := req
	there.Name, there.Group = rec.There, nil
	v, err := client.Invoke(ctx, g.api, apiv1.CreateVolume, there)
	if Refused(err) {
		return errors.Join(err, t.forget(ctx, rt))
	}
	if err != nil {
		return fsapi.Errorf(fsapi.TimedOut, "group %d did not say whether it made volume %s: 'strake volume list' will show it within a minute if it did (%w)", number, req.Name, err)
	}
	if here, _, err = t.Groups(ctx); err != nil {
		return fsapi.Errorf(fsapi.KindOf(err), "volume %s is not ready yet: 'strake volume list' will show it when it is (%w)", req.Name, err)
	}
	if !slices.Contains(here, number) { // its removal may have counted the volumes before this one existed
		return fsapi.Errorf(fsapi.Busy, "group %d is being removed: if it stays, 'strake volume list' shows volume %s within a minute", number, req.Name)
	}
	rec.Encrypted, rec.State = v.Encrypted, stateReady
	return t.store(ctx, rec.Name, rec)
}

// Refused reports whether an error proves that a group did not carry out a request.
func Refused(err error) bool {
	switch fsapi.KindOf(err) {
	case fsapi.Invalid, fsapi.NotSupported, fsapi.NoSpace, fsapi.Quota, fsapi.Busy, fsapi.Immutable, fsapi.Access, fsapi.NotPermitted, fsapi.ReadOnly:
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
		there := req
		there.Name, there.Rename = rec.There, nil
		v, err := ask(ctx, g, ChangeTimeout, apiv1.SetVolume, there)
		if err != nil || req.Rename == nil {
			return rec.localize(v), err
		}
		warned = v.Warned
	}
	if req.Rename != nil && *req.Rename != rec.Name {
		g.changing.Lock()
		from := rec.Name
		rec.Before = append(slices.Clone(rec.Before[max(0, len(rec.Before)-formerNames+1):]), from)
		rec.Name = *req.Rename
		err := t.store(ctx, from, rec)
		g.changing.Unlock()
		if err != nil {
			return api.Volume{}, err
		}
	}
	v, err := t.Show(ctx, rt)
	v.Warned = warned
	return v, err
}

// localize gives a group's description of a volume the name and number that it has here.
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
	v, err := ask(ctx, t.group(rec.Group), queryTimeout, apiv1.ShowVolume, api.Named{Name: rec.There})
	if err != nil {
		return rec.placeholder(err), nil //nolint:nilerr // the answer carries the error
	}
	return rec.localize(v), nil
}

// List returns the routed volumes for which may returns nil. Those of an unreachable group are listed with an error.
func (t *Table) List(ctx context.Context, req api.VolumesReq, may func(volume string) error) []api.Volume {
	recs := map[uint32][]Record{}
	for _, rec := range t.all() {
		if rec.State != stateCreating && may(rec.Name) == nil {
			recs[rec.Group] = append(recs[rec.Group], rec)
		}
	}
	out := slices.Concat(peer.Gather(slices.Collect(maps.Keys(recs)), func(number uint32) (list []api.Volume) {
		there, err := t.group(number).volumes(ctx, req)
		for _, rec := range recs[number] {
			switch v, ok := there[rec.There]; {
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

// errMissing says that a group lacks a volume.
func errMissing(rec *Record) error {
	return fsapi.Errorf(fsapi.NotExist, "group %d has no such volume (%s): it was deleted there, or the group was restored from an older backup", rec.Group, rec.There)
}

// volumes returns the group's volumes, by their names there.
func (g *groupClient) volumes(ctx context.Context, req api.VolumesReq) (map[string]api.Volume, error) {
	if err := g.ping(ctx); err != nil {
		return nil, err
	}
	list, err := ask(ctx, g, ChangeTimeout, apiv1.ListVolumes, req) // there may be thousands
	if err != nil {
		return nil, err
	}
	there := make(map[string]api.Volume, len(list.Volumes))
	for _, v := range list.Volumes {
		if there[v.Name].Name == "" || !v.Deleting { // one that is being deleted may have a successor
			there[v.Name] = v
		}
	}
	return there, nil
}

// Delete deletes a volume in its group, and then its name.
func (t *Table) Delete(ctx context.Context, rt *Route) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), ChangeTimeout)
	defer cancel()
	rec := rt.Record()
	if t.groupRemoved(ctx, rec.Group) {
		return t.forgetIn(ctx, rec.Group, rec.ID)
	}
	g := t.group(rec.Group)
	if err := g.ping(ctx); err != nil {
		return fsapi.Errorf(fsapi.NoDevice, "group %d, which keeps volume %s, does not answer: try again when it does (%w)", rec.Group, rec.Name, err)
	}
	g.changing.Lock()
	defer g.changing.Unlock()
	rec.State = stateDeleting
	if err := t.store(ctx, rec.Name, rec); err != nil {
		return err
	}
	return t.finishDelete(ctx, rt)
}

// How often, and how far apart, a busy volume's deletion is tried.
const (
	deleteTries = 10
	deletePause = 100 * time.Millisecond
)

// finishDelete deletes a volume whose route is in stateDeleting. REQUIRES groupClient.changing.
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
		return t.forget(ctx, rt)
	case Refused(err): // a file under retention, say
		rec.State = stateReady
		return errors.Join(err, t.store(ctx, rec.Name, rec))
	}
	return err
}
