package route

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
)

// Every remote mount connects to the leader of the first group. For a routed volume the leader rewrites the greeting,
// and then only copies bytes to and from the leader of the volume's group.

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
func (t *Table) withName(name string) (list []*Route) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, rt := range t.byID {
		if rt.rec.State != stateCreating && (rt.rec.Name == name || slices.Contains(rt.rec.Before, name)) {
			list = append(list, rt)
		}
	}
	return list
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
	m := forwardedMount{conn: conn, greeting: g, client: c}
	if message.Unmarshal(g.Message, &m.hello) != nil {
		return g.Replay()
	}
	ctx, cancel := context.WithTimeout(t.o.Background(), connectTimeout)
	defer cancel()
	if m.route = t.routeOfMount(ctx, &m.hello); m.route == nil {
		return g.Replay()
	}
	m.rec = m.route.Record()
	if err := m.forward(); err != nil && !errors.Is(err, net.ErrClosed) {
		t.o.Log.Debug("cannot forward a mount to its group", "volume", m.rec.Name, "err", err)
	}
	return nil
}

// forwardedMount is a mount's connection to a further group. That group knows no users or tokens, so it is told the
// client's rights, and the connection is cut when they change.
type forwardedMount struct {
	conn     net.Conn
	greeting *rpc.Hello
	hello    message.Hello
	client   session.Client
	route    *Route
	rec      Record
	grant    *access.Grant   // nil: the client came by the local socket
	session  fsapi.SessionID // 0 until the group has answered
}

// forward carries the connection until either end is gone, or the client's rights change.
func (m *forwardedMount) forward() (err error) {
	o, who := &m.route.table.o, m.client.Principal
	if who == nil {
		return m.introduce(o.Background())
	}
	if m.grant, err = who.Credential(); err == nil && m.grant.Within != nil {
		err = m.grant.Within(m.rec.Name)
	}
	if err != nil {
		m.greeting.Refuse(err)
		return err
	}
	m.hello.ForwardedRights, m.hello.RightsPreserved = access.Delegate(who, m.grant, m.rec.Name), false
	held, done := o.Access.HoldAsIs(o.Background(), who, m.grant, m.rec.Name, func() string { return m.route.Record().Name })
	defer done()
	err = m.introduce(held)
	why := access.Revoked(held)
	if why == nil || m.session == 0 {
		return err
	}
	leases := o.Clock.After(session.CacheLeaseDuration)
	if errors.Is(why, fsapi.Unauthorized) {
		ctx, cancel := context.WithTimeout(o.Background(), connectTimeout)
		defer cancel()
		// If this fails, the session expires, and loses its locks when others want them.
		_, err = client.Call[api.LocksFreed](ctx, m.route.table.group(m.rec.Group).api, http.MethodPost, "/v1/admin/locks/free", api.Named{Name: m.session.String()})
	}
	<-leases
	return err
}

// introduce connects the mount to the group, until either end is gone or until ends.
func (m *forwardedMount) introduce(until context.Context) error {
	ctx, cancel := context.WithTimeout(until, connectTimeout)
	defer cancel()
	upstream, err := m.route.table.group(m.rec.Group).session(ctx, m.client.ReadOnly)
	if err != nil {
		m.greeting.Refuse(err) // the mount retries, as during a failover
		return err
	}
	cut := func() { _, _ = m.conn.Close(), upstream.Close() }
	defer cut()
	defer context.AfterFunc(until, cut)()
	m.hello.Volume, m.hello.VolumeID = m.rec.There, 0
	m.greeting.Message = message.Marshal(&m.hello)
	var refused error
	err = m.greeting.Forward(upstream, func(welcome []byte) []byte {
		var w message.Welcome
		if refused = message.Unmarshal(welcome, &w); refused == nil {
			refused = m.translateWelcome(&w)
		}
		if refused != nil {
			m.greeting.Refuse(refused)
		}
		return message.Marshal(&w)
	})
	if err = cmp.Or(refused, err); err == nil {
		forward.Splice(m.conn, upstream)
	}
	return err
}

// translateWelcome translates the group's welcome into this group's names. Its volume is that of the session that the mount
// named, which may differ from the one it asked for: fsapi.Access if the client may not use it.
func (m *forwardedMount) translateWelcome(w *message.Welcome) error {
	confined := m.grant != nil && m.grant.Confined()
	if confined && !w.Confined {
		return fsapi.Errorf(fsapi.NotSupported, "group %d, which has volume %s, runs a version that cannot limit a mount to a user or a directory: upgrade its nodes", m.rec.Group, m.rec.Name)
	}
	name := m.rec.Name
	if w.Volume != m.rec.There {
		if name = m.route.table.Names()[RemoteName{m.rec.Group, w.Volume}]; name == "" || confined {
			return fsapi.Errorf(fsapi.Access, "the session is of another volume than %s", m.rec.Name)
		}
		if m.grant != nil && m.grant.Within != nil {
			if err := m.grant.Within(name); err != nil {
				return err
			}
		}
	}
	m.session, w.Volume, w.VolumeID, w.Forwarded = w.Session, name, m.rec.ID, true
	return nil
}

// connectTimeout limits connecting a mount to a group's leader.
const connectTimeout = 10 * time.Second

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
		there, _ := client.Call[api.Clients](ctx, t.group(rt.Record().Group).api, "GET", "/v1/devices", nil)
		for i := range there.Clients {
			if c := &there.Clients[i]; c.ID == hello.Session.String() && c.Volume == rt.Record().There {
				return rt, false
			}
		}
	}
	return nil, false
}
