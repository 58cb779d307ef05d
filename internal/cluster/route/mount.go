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

// routeOfMount returns the route that a mount asks for; nil if this group has the volume. A reconnecting mount sends the
// volume's number. One of an older release sends the name that the volume had when it was mounted.
func (t *Table) routeOfMount(ctx context.Context, hello *message.Hello) *Route {
	if hello.VolumeID != 0 {
		return t.numbered(t.o.Volumes.Numbers.Current(hello.VolumeID))
	}
	if hello.Session == 0 {
		return t.Named(hello.Volume)
	}
	if rt, here := t.sessionOwner(ctx, hello); rt != nil || here { // another volume may have the name by now
		return rt
	}
	if rt := t.Named(hello.Volume); rt != nil {
		return rt
	}
	if _, err := t.o.Volumes.Get(hello.Volume); err == nil {
		return nil
	}
	for _, rt := range t.withName(hello.Volume) {
		return rt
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
		NameOf: func(there string) string { return t.Names()[RemoteName{rec.Group, there}] },
	}
	if err := m.Forward(t.o.Background()); err != nil && !errors.Is(err, net.ErrClosed) {
		t.o.Log.Debug("cannot forward a mount to its group", "volume", rec.Name, "err", err)
	}
	return nil
}

// sessionOwner finds the volume of a reconnecting mount when several have or had its name. here means that this group
// has the session. If both results are zero, the session was not found.
func (t *Table) sessionOwner(ctx context.Context, hello *message.Hello) (rt *Route, here bool) {
	if srv := t.o.Sessions(); srv != nil && srv.HasSession(hello.Session) {
		return nil, true
	}
	may := t.withName(hello.Volume)
	if _, err := t.o.Volumes.Get(hello.Volume); len(may) == 0 || len(may) == 1 && err != nil {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()
	for _, rt := range may {
		there, _ := client.Invoke(ctx, t.group(rt.Record().Group).api, apiv1.ListClients, api.Empty{})
		for i := range there.Clients {
			if c := &there.Clients[i]; c.ID == hello.Session.String() && c.Volume == rt.Record().There {
				return rt, false
			}
		}
	}
	return nil, false
}
