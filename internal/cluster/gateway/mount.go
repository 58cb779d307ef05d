package gateway

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/url"
	"strings"

	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/vfs/message"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// takesMount reports whether r opens a mount of a volume in a further metadata group, and this node has a part in
// that group. The node then connects the mount to the group directly.
func (n *Node) takesMount(section string, r *http.Request) bool {
	name, _ := url.PathUnescape(r.Header.Get(api.VolumeHeader))
	if section != "rest" || name == "" || r.Header.Get("Authorization") == "" || !strings.HasPrefix(r.URL.Path, apiv1.Session.Path) {
		return false
	}
	v, err := n.Volumes.named(name)
	if err != nil {
		return false
	}
	group := v.now.Load().Group
	return group != 0 && forward.HasPart(n.o.Dir.Group(group))
}

// ServeMount carries the connection of a mount to the group of its volume, and closes it when either end is gone, the
// client's rights change, or the node's lease ends.
func (n *Node) ServeMount(conn net.Conn, c session.Client) {
	defer func() { _ = conn.Close() }()
	g, err := rpc.ReadHello(conn)
	if err != nil {
		return
	}
	m := forward.Mount{Conn: conn, Greeting: g, Client: c, Access: n.Access, Clock: n.o.Clock, NameOf: func(string) string { return "" }}
	v, err := n.volumeOfMount(g, &m.Hello)
	if c.Principal == nil { // it would count as the administrator
		err = fsapi.Errorf(fsapi.Unauthorized, "a mount needs a token or a user")
	}
	if err != nil {
		g.Refuse(err)
		return
	}
	now, dir := v.now.Load(), n.o.Dir
	if now.Group != 0 {
		dir = dir.Group(now.Group)
	}
	m.ID, m.Name, m.Group = now.Numbers[0], v.name, client.Dial("", "", dir.Path)
	defer m.Group.CloseIdle()
	m.Dial = func(ctx context.Context) (remote.RoutedConn, error) { return v.dial(ctx, c.ReadOnly) }
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go func() { // without a lease the node misses revocations
		defer cancel()
		for left := n.lease.left(); left > 0 && clock.Sleep(ctx, clock.Real, min(left, leaseSlack)) == nil; {
			left = n.lease.left()
		}
	}()
	if err := m.Forward(ctx); err != nil && !errors.Is(err, net.ErrClosed) {
		n.o.Log.Debug("cannot forward a mount to its group", "volume", v.name(), "err", err)
	}
}

// volumeOfMount decodes a mount's handshake and finds its volume. After a rename, that may differ from the volume
// named in the HTTP request, and may even be in group 0.
func (n *Node) volumeOfMount(g *rpc.Hello, hello *message.Hello) (v *nodeVolume, err error) {
	if err := message.Unmarshal(g.Message, hello); err != nil {
		return nil, err
	}
	if hello.VolumeID != 0 {
		v = n.Volumes.numbered(hello.VolumeID)
	} else {
		v, _ = n.Volumes.named(hello.Volume)
	}
	switch {
	case v == nil:
		return nil, fsapi.Errorf(fsapi.NotExist, "the volume that was mounted was deleted")
	case v.name() == n.Volumes.defaultName: // delegated rights do not describe the buckets in it
		return nil, fsapi.Errorf(fsapi.Invalid, "only the leader serves mounts of the default volume")
	}
	return v, nil
}
