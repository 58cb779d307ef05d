package route

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/store/volumes"
)

// queryAll sends a request to all groups that have volumes, in parallel. It skips those that fail or time out: 'strake
// status' reports them, and so does the error. Calls of collect do not overlap.
func queryAll[Req, Resp any](ctx context.Context, t *Table, r apiv1.JSON[Req, Resp], req Req, collect func(g *groupClient, r Resp)) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	call := func(_ uint32, c *client.Client) (Resp, error) { return client.Invoke(ctx, c, r, req) }
	answers := each(t, slices.Sorted(maps.Keys(t.counts())), call)
	for _, a := range answers {
		if a.Err == nil {
			collect(t.group(a.Group), a.Value)
		}
	}
	return Failures(answers)
}

// RemoteName identifies a volume by its group and its name there.
type RemoteName struct {
	Group uint32
	Name  string
}

// Names maps the remote name of each routed volume to the name that clients use.
func (t *Table) Names() map[RemoteName]string {
	names := map[RemoteName]string{}
	for _, rec := range t.all() {
		if rec.State != stateCreating {
			names[RemoteName{rec.Group, rec.There}] = rec.Name
		}
	}
	return names
}

// routed filters a group's list down to the entries of routed volumes, and translates their volume names.
// volume returns a pointer to the name in an entry.
func routed[T any](t *Table, g *groupClient, list []T, volume func(*T) *string) (out []T) {
	names := t.Names()
	for _, x := range list {
		if name := names[RemoteName{g.number, *volume(&x)}]; name != "" {
			*volume(&x) = name
			out = append(out, x)
		}
	}
	return out
}

// Schedules returns the snapshot schedules of routed volumes. With an error, those of some groups are missing.
func (t *Table) Schedules(ctx context.Context) (list []api.Schedule, err error) {
	err = queryAll(ctx, t, apiv1.ListSchedules, api.Empty{}, func(g *groupClient, r api.Schedules) {
		list = append(list, routed(t, g, r.Schedules, func(s *api.Schedule) *string { return &s.Volume })...)
	})
	return list, err
}

// Clients returns the mounts of routed volumes, without the sessions of this leader's doors.
func (t *Table) Clients(ctx context.Context) (list []api.Client) {
	_ = queryAll(ctx, t, apiv1.ListClients, api.Empty{}, func(g *groupClient, r api.Clients) {
		list = append(list, routed(t, g, r.Clients, func(c *api.Client) *string { return &c.Volume })...)
	})
	return slices.DeleteFunc(list, func(c api.Client) bool { return strings.HasPrefix(c.Host, volumes.DoorsHost) })
}

// Locks returns the file locks in one routed volume, or in all if volume is "".
func (t *Table) Locks(ctx context.Context, volume string) (list []api.Lock) {
	_ = queryAll(ctx, t, apiv1.ListLocks, api.Named{}, func(g *groupClient, r api.Locks) {
		list = append(list, routed(t, g, r.Locks, func(l *api.Lock) *string { return &l.Volume })...)
	})
	return slices.DeleteFunc(list, func(l api.Lock) bool { return volume != "" && l.Volume != volume })
}

// FreeLocks releases the locks that a client holds directly in further groups. known reports whether a group knew it.
func (t *Table) FreeLocks(ctx context.Context, name string) (freed int, known bool) {
	_ = queryAll(ctx, t, apiv1.FreeLocks, api.Named{Name: name}, func(_ *groupClient, r api.LocksFreed) {
		freed, known = freed+r.Freed, true
	})
	return freed, known
}

// Devices returns the disks in routed volumes. With an error, those of some groups are missing.
func Devices(ctx context.Context, t *Table) (list []api.Device, err error) {
	err = queryAll(ctx, t, apiv1.ListDevices, api.Named{}, func(g *groupClient, r api.Devices) {
		for _, d := range routed(t, g, r.Devices, func(d *api.Device) *string { return &d.Volume }) {
			d.Export = d.Volume + "/" + d.Name
			list = append(list, d)
		}
	})
	return list, err
}
