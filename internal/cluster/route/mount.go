package route

import (
	"context"
	"errors"
	"net"
	"slices"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// routeOfMount returns the route for a mount's handshake, or nil if the volume is not routed. A reconnecting
// mount sends the volume's ID. An older release sends only the name at mount time, which is resolved by the
// session if possible, then by current names, and finally by former names.
func (t *Table) routeOfMount(ctx context.Context, hello *message.Hello) *Route {
	if hello.VolumeID != 0 {
		return t.visibleByID(t.o.Volumes.Numbers.Current(hello.VolumeID))
	}
	if hello.Session == 0 {
		return t.Named(hello.Volume)
	}
	if rt, local := t.sessionOwner(ctx, hello); rt != nil || local { // another volume may have the name by now
		return rt
	}
	if rt := t.Named(hello.Volume); rt != nil {
		return rt
	}
	if _, err := t.o.Volumes.Get(hello.Volume); err == nil {
		return nil
	}
	if former := t.withName(hello.Volume); len(former) > 0 {
		return former[0]
	}
	return nil
}

// withName returns the routes that have or had a name.
func (t *Table) withName(name string) []*Route {
	return t.matching(func(rt *Route) bool {
		return rt.rec.State != stateCreating && (rt.rec.Name == name || slices.Contains(rt.rec.Before, name))
	})
}

// ForwardMount forwards a mount to the group of its volume, and returns nil when the connection has ended. For a volume
// of this group it returns the connection, for the caller to serve.
func (t *Table) ForwardMount(conn net.Conn, c session.Client) (own net.Conn) {
	if t.Empty() {
		return conn
	}
	g, err := rpc.ReadHello(conn)
	if err != nil {
		_ = conn.Close()
		return nil
	}
	var hello message.Hello
	if message.Unmarshal(g.Message, &hello) != nil {
		return g.Replay()
	}
	ctx, cancel := context.WithTimeout(t.o.Background(), forward.MountTimeout)
	defer cancel()
	rt := t.routeOfMount(ctx, &hello)
	if rt == nil {
		return g.Replay()
	}
	rec := rt.Record()
	group := t.group(rec.Group)
	m := forward.Mount{
		Conn: conn, Greeting: g, Hello: hello, Client: c, Access: t.o.Access, Clock: t.o.Clock,
		ID: rec.ID, Name: func() string { return rt.Record().Name }, Group: group.api,
		Dial: func(ctx context.Context) (remote.RoutedConn, error) {
			c, err := group.session(ctx, c.ReadOnly)
			return remote.RoutedConn{Conn: c, Volume: rec.There}, err
		},
		NameOf: func(inGroup string) string { return t.Names()[RemoteName{rec.Group, inGroup}] },
	}
	if err := m.Forward(t.o.Background()); err != nil && !errors.Is(err, net.ErrClosed) {
		t.o.Log.Debug("cannot forward a mount to its group", "volume", rec.Name, "err", err)
	}
	return nil
}

// sessionOwner finds the volume of a reconnecting mount if several volumes have or had its name. local reports
// that the first group has the session. Both results are zero if the name is unambiguous or the session is
// unknown.
func (t *Table) sessionOwner(ctx context.Context, hello *message.Hello) (rt *Route, local bool) {
	if srv := t.o.Sessions(); srv != nil && srv.HasSession(hello.Session) {
		return nil, true
	}
	candidates := t.withName(hello.Volume)
	if _, err := t.o.Volumes.Get(hello.Volume); len(candidates) == 0 || len(candidates) == 1 && err != nil {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	for _, rt := range candidates {
		inGroup, _ := client.Invoke(ctx, t.group(rt.Record().Group).api, apiv1.ListClients, api.Empty{})
		for i := range inGroup.Clients {
			if c := &inGroup.Clients[i]; c.ID == hello.Session.String() && c.Volume == rt.Record().There {
				return rt, false
			}
		}
	}
	return nil, false
}
