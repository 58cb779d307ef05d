package route

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/client/mount"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/vfs/ondemand"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// groupClient reaches the leader of a further group through the socket of the group's local member.
type groupClient struct {
	number uint32
	dir    string
	http   *http.Transport
	api    *client.Client

	changeMu sync.Mutex // serializes changes to the group's volumes and their routes

	takeoverMu sync.Mutex // held while the sessions of earlier leaders are ended
	tookOver   bool       // takeOver has succeeded; guarded by takeoverMu

	failure error    // of the last repair, unless package group reports the outage; guarded by Table.mu
	missing []string // routed volumes that the group lacks; guarded by Table.mu
}

// group returns the client of a group, which it creates on first use.
func (t *Table) group(number uint32) *groupClient {
	t.mu.Lock()
	defer t.mu.Unlock()
	g := t.groups[number]
	if g == nil {
		dir := t.o.Dir.Group(number).Path
		g = &groupClient{number: number, dir: dir, api: client.Dial("", "", dir)}
		g.http = &http.Transport{DialContext: g.dial, DisableCompression: true, IdleConnTimeout: 10 * time.Second}
		t.groups[number] = g
	}
	return g
}

// Groups returns the further groups that have a member on this node and accept new volumes. managed marks the
// groups that have a group.Record, whose outages package group reports.
func (t *Table) Groups(ctx context.Context) (list []uint32, managed map[uint32]bool, err error) {
	records, err := t.o.Groups(ctx)
	if err != nil {
		return nil, nil, fsapi.Wrap(fsapi.KindOf(err), err, "list the metadata groups")
	}
	managed = map[uint32]bool{}
	unfit := map[uint32]bool{}
	for _, r := range records {
		managed[r.Number] = true
		unfit[r.Number] = !r.Settled || r.Removed || r.Ended
	}
	list, err = datadir.GroupNumbers(t.o.Dir.Groups())
	return slices.DeleteFunc(list, func(number uint32) bool { return unfit[number] }), managed, err
}

// dial connects to the socket of the group's local member, and retries while that is down, as after a crash.
func (g *groupClient) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	return forward.AwaitLeader(ctx, func(ctx context.Context) (net.Conn, error) {
		c, err := (&net.Dialer{}).DialContext(ctx, "unix", client.Socket(g.dir))
		return c, g.unreachable(err)
	})
}

// unreachable gives the error of a connection the kind fsapi.NoDevice; nil stays nil.
func (g *groupClient) unreachable(err error) error {
	return fsapi.Wrap(fsapi.NoDevice, err, fmt.Sprintf("group %d is unreachable", g.number))
}

// Elsewhere implements rest.Options.UpstreamOf. It waits while a move switches the volume.
func (t *Table) Elsewhere(volume string) *rest.Upstream {
	if rt := t.Named(volume); rt != nil {
		t.o.Await(rt.id)
	}
	rt := t.Named(volume)
	if rt == nil {
		return nil
	}
	rec := rt.Record()
	return &rest.Upstream{Volume: rec.There, Transport: t.group(rec.Group).http}
}

// Client returns a client of a further group's leader.
func (t *Table) Client(group uint32) *client.Client { return t.group(group).api }

// Ping returns an error unless a further group's leader answers within two seconds.
func (t *Table) Ping(ctx context.Context, group uint32) error { return t.group(group).ping(ctx) }

// Host returns the client name under which this leader's doors hold sessions in further groups.
func (t *Table) Host() string { return t.host }

// newDoorsHost returns a value for Host that is unique to this start of the server.
func newDoorsHost(started time.Time) string {
	return fmt.Sprintf("%s%s since %d", volumes.DoorsHost, datadir.Hostname(), started.UnixNano())
}

// open implements ondemand.Options.Open.
func (rt *Route) open(ctx context.Context) (ondemand.Volume, error) {
	rec, o := rt.Record(), &rt.table.o
	if rec.State == stateDeleting {
		return nil, fsapi.Errorf(fsapi.NotExist, "volume %s is being deleted", rec.Name)
	}
	if err := rt.table.group(rec.Group).takeOver(ctx, rt.table.host); err != nil {
		return nil, err
	}
	return remote.Open(ctx, remote.Options{
		Dial:        rt.dial,
		IdleTimeout: func() time.Duration { return mount.FailoverTimeout }, Volume: rec.There, Host: rt.table.host, Dir: rec.Name,
		Version: api.Version(),
		Yield:   o.Yield, ReplayBudget: rt.table.replayBudget, MemoryScale: o.Scale, Timeout: forward.LeaderWait, SinceBoot: host.Uptime,
		Clock: o.Clock, Log: o.Log.With("volume", rec.Name),
	})
}

// dial connects to the group that has the volume now.
func (rt *Route) dial(ctx context.Context) (net.Conn, error) {
	rec := rt.Record()
	c, err := rt.table.group(rec.Group).session(ctx, false)
	if err != nil {
		return nil, err
	}
	return remote.RoutedConn{Conn: c, Volume: rec.There}, nil
}

// session opens a connection for the mount protocol to the group's leader.
func (g *groupClient) session(ctx context.Context, readOnly bool) (net.Conn, error) {
	c, err := forward.Dial(ctx, g.dir, readOnly)
	return c, g.unreachable(err)
}

// takeOver ends the sessions of earlier leaders' doors, so that their clients can reclaim their locks through this one.
func (g *groupClient) takeOver(ctx context.Context, host string) error {
	g.takeoverMu.Lock()
	defer g.takeoverMu.Unlock()
	if g.tookOver {
		return nil
	}
	list, err := client.Invoke(ctx, g.api, apiv1.ListClients, api.Empty{})
	if err != nil {
		return g.unreachable(err)
	}
	done := map[string]bool{host: true}
	for _, c := range list.Clients {
		if done[c.Host] || !strings.HasPrefix(c.Host, volumes.DoorsHost) {
			continue
		}
		done[c.Host] = true
		_, err := client.Invoke(ctx, g.api, apiv1.FreeLocks, api.Named{Name: c.Host})
		if err != nil && !errors.Is(err, fsapi.NotExist) {
			return err
		}
	}
	g.tookOver = true
	return nil
}
