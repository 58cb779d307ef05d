package route

import (
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/store/volumes"
)

// askAll sends a request to all groups that have volumes, in parallel. It skips those that fail or time out: 'strake
// status' reports them, and so does the error. Calls of take do not overlap.
func askAll[Resp any](ctx context.Context, t *Table, method, path string, req any, take func(g *groupClient, r Resp)) error {
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	ask := func(_ uint32, c *client.Client) (Resp, error) { return client.Call[Resp](ctx, c, method, path, req) }
	answers := each(t, slices.Sorted(maps.Keys(t.counts())), ask)
	for _, a := range answers {
		if a.Err == nil {
			take(t.group(a.Group), a.Value)
		}
	}
	return Failures(answers)
}

// RemoteName identifies a volume by its group and its name there.
type RemoteName struct {
	Group uint32
	Name  string
}

// Names maps the remote name of each routed volume to its name here.
func (t *Table) Names() map[RemoteName]string {
	names := map[RemoteName]string{}
	for _, rec := range t.all() {
		if rec.State != stateCreating {
			names[RemoteName{rec.Group, rec.There}] = rec.Name
		}
	}
	return names
}

// Schedules returns the snapshot schedules of routed volumes. With an error, those of some groups are missing.
func (t *Table) Schedules(ctx context.Context) (list []api.Schedule, err error) {
	names := t.Names()
	err = askAll(ctx, t, http.MethodGet, "/v1/admin/snapshots/schedules", api.Empty{}, func(g *groupClient, r api.Schedules) {
		for _, s := range r.Schedules {
			if s.Volume = names[RemoteName{g.number, s.Volume}]; s.Volume != "" {
				list = append(list, s)
			}
		}
	})
	return list, err
}

// Clients returns the mounts of routed volumes, without the sessions of this leader's doors.
func (t *Table) Clients(ctx context.Context) (list []api.Client) {
	names := t.Names()
	_ = askAll(ctx, t, http.MethodGet, "/v1/devices", api.Empty{}, func(g *groupClient, r api.Clients) {
		for _, c := range r.Clients {
			if c.Volume = names[RemoteName{g.number, c.Volume}]; c.Volume != "" && !strings.HasPrefix(c.Host, volumes.DoorsHost) {
				list = append(list, c)
			}
		}
	})
	return list
}

// Locks returns the file locks in one routed volume, or in all if volume is "".
func (t *Table) Locks(ctx context.Context, volume string) (list []api.Lock) {
	names := t.Names()
	_ = askAll(ctx, t, http.MethodGet, "/v1/admin/locks", api.Empty{}, func(g *groupClient, r api.Locks) {
		for _, rt := range r.Locks {
			if rt.Volume = names[RemoteName{g.number, rt.Volume}]; rt.Volume != "" && (volume == "" || rt.Volume == volume) {
				list = append(list, rt)
			}
		}
	})
	return list
}

// FreeLocks releases the locks that a client holds directly in further groups. known reports whether a group knew it.
func (t *Table) FreeLocks(ctx context.Context, name string) (freed int, known bool) {
	_ = askAll(ctx, t, http.MethodPost, "/v1/admin/locks/free", api.Named{Name: name}, func(_ *groupClient, r api.LocksFreed) {
		freed, known = freed+r.Freed, true
	})
	return freed, known
}

// Devices returns the disks in routed volumes. With an error, those of some groups are missing.
func Devices(ctx context.Context, t *Table) (list []api.Device, err error) {
	names := t.Names()
	err = askAll(ctx, t, http.MethodGet, "/v1/admin/devices", nil, func(g *groupClient, r api.Devices) {
		for _, d := range r.Devices {
			if d.Volume = names[RemoteName{g.number, d.Volume}]; d.Volume != "" {
				d.Export = d.Volume + "/" + d.Name
				list = append(list, d)
			}
		}
	})
	return list, err
}
