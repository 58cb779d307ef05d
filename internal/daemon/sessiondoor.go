package daemon

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/cluster/leader"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/apiv1"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/store/tokens"
	"github.com/strakefs/strake/internal/vfs"
)

// failoverGrace is session.Options.ReclaimTimeout after a failover: clients may still wait for the old
// leader, which no longer answers.
const failoverGrace = 2 * session.ReclaimTimeout

// openSessions creates the session server for remote mounts, and loads the sessions from before the restart.
func (s *server) openSessions(ctx context.Context) error {
	n := s.store
	key := hmac.New(sha256.New, n.Keys.StoreKey())
	key.Write([]byte("tickets of sessions"))
	o := session.Options{
		Volume: n.Volumes.ForSession, VolumeByID: n.Volumes.ForSessionOf, Records: n.Meta, Key: key.Sum(nil),
		Version: api.Version(), OnGraceEnd: n.Volumes.EndGrace,
		VolumeName: n.Volumes.NameOf, Access: n.Access, Yield: s.stack.writers.Yield, MemoryScale: n.Config.Scale(), Clock: n.Clock, Log: n.Log,
	}
	if s.term != nil {
		o.ConfirmLeadership, o.ReclaimTimeout, o.Staging = s.term.Engine.BeginRequest, failoverGrace, s.stack.staging
		o.ConfirmRead = s.term.Engine.BeginRead
		o.Unreachable = func(node string) bool { return leader.IsUnreachable(s.stack.nodes, node) }
	}
	srv, err := session.New(ctx, o)
	if err != nil {
		return err
	}
	n.Sessions.Store(srv)
	return nil
}

// sessionDoor serves the mounts of 'strake mount --server'. Their connections are HTTP upgrades at the REST door.
type sessionDoor struct {
	s   *server
	srv *session.Server
}

// openSessionDoor lets clients reclaim their sessions. It runs before the other file protocols open.
func openSessionDoor(_ context.Context, s *server, _ *config.Config) (door, error) {
	srv := s.store.Sessions.Load()
	if srv == nil {
		return nil, nil // a read-only follower has no sessions
	}
	srv.Begin()
	return &sessionDoor{s, srv}, nil
}

// Shutdown implements door. Clients wait for the next server.
func (d *sessionDoor) Shutdown(ctx context.Context) error {
	d.srv.Shutdown(ctx)
	return nil
}

func (d *sessionDoor) Announce(*banner.Printer) {}

// State implements health.DoorReporter.
func (d *sessionDoor) State() api.Door {
	_, listen := d.s.restAddress()
	out := api.Door{Name: "remote", Listen: listen, Socket: d.s.store.Dir.Socket()}
	for _, c := range d.srv.Mounts() {
		if c.SilentFor == 0 {
			out.Connections++
		}
		out.Mounts = append(out.Mounts, api.DoorMount{Client: c.Host, Path: c.Volume, Dir: c.Dir})
	}
	return out
}

// Holder implements admin.Locker.
func (d *sessionDoor) Holder(o vfs.LockOwner) string { return d.srv.LockHolder(o) }

// FreeLocks implements admin.Locker: the client loses its session.
func (d *sessionDoor) FreeLocks(client string) (int, bool) {
	host, _, _ := strings.Cut(client, ":")
	locks := 0
	for _, v := range d.s.store.Volumes.All() {
		for _, held := range v.Local.Locks().Held() {
			for i := range held {
				if h, _, _ := strings.Cut(d.srv.LockHolder(held[i].Owner), ":"); h == host && h != "" {
					locks++
				}
			}
		}
	}
	return locks, d.srv.Disconnect(host) > 0
}

// sessionEndpoints returns the routes that open and list mount sessions.
func (s *server) sessionEndpoints() []rest.Endpoint {
	list := rest.JSON(apiv1.ListClients, rest.RoleRead, s.listClients)
	return slices.Concat(tokenMountEndpoints(s.store.Tokens, s.serveMount), []rest.Endpoint{list},
		userMountEndpoints(s.store.Users, func() (api.Cluster, error) { return s.stack.nodes.Describe() }, s.serveMount))
}

// tokenMountEndpoints returns the routes for mounts that use a token. take becomes the owner of each connection.
func tokenMountEndpoints(t *tokens.Table, take func(context.Context, net.Conn, *access.Principal, bool)) []rest.Endpoint {
	serve := func(readOnly bool) func(context.Context, net.Conn) error {
		return func(ctx context.Context, conn net.Conn) error {
			who, _ := ctx.Value(principalKey{}).(*access.Principal)
			take(ctx, conn, who, readOnly)
			return nil
		}
	}
	return []rest.Endpoint{
		rest.Upgrade(apiv1.Session, rest.RoleWrite, api.SessionProtocol, serve(false)).ChecksOwnVolumes().AllowConfined().WithAuth(mountToken(t)),
		rest.Upgrade(apiv1.ReadOnlySession, rest.RoleRead, api.SessionProtocol, serve(true)).ChecksOwnVolumes().AllowConfined().WithAuth(mountToken(t)),
	}
}

// serveMount takes over the connection of a mount, and returns at once. who is nil on the local socket.
func (s *server) serveMount(ctx context.Context, conn net.Conn, who *access.Principal, readOnly bool) {
	srv := s.store.Sessions.Load()
	if srv == nil {
		_ = conn.Close()
		return
	}
	client := session.Client{Address: vfs.CallerOf(ctx).Address, ReadOnly: readOnly, Principal: who}
	go func() { // it ends with the connection, and srv.Close waits for it
		if conn = s.stack.routes.ForwardMount(conn, client); conn == nil {
			return
		}
		if err := srv.Serve(conn, client); err != nil && !errors.Is(err, net.ErrClosed) {
			s.log.Debug("the connection of a client has ended", "address", client.Address, "err", err)
		}
	}()
}

// listClients lists the mounts of all doors and metadata groups.
func (s *server) listClients(ctx context.Context, _ api.Empty) (api.Clients, error) {
	out := api.Clients{Clients: []api.Client{}}
	if srv := s.store.Sessions.Load(); srv != nil {
		for _, c := range srv.Mounts() {
			since := c.Since
			out.Clients = append(out.Clients, api.Client{
				Door: "remote", Host: c.Host, Address: c.Address, Volume: c.Volume, Dir: c.Dir, ID: c.ID.String(), Device: c.AccessKeyID, Since: &since,
				Version: c.Release, ReadOnly: c.ReadOnly, OpenHandles: c.Files, SilentSeconds: int64((c.SilentFor + time.Second - 1) / time.Second),
			})
		}
	}
	out.Clients = append(out.Clients, s.stack.routes.Clients(ctx)...)
	for _, d := range s.doorHealth().States() {
		if d.Name == "remote" {
			continue
		}
		for _, m := range d.Mounts {
			c := api.Client{Door: d.Name, Address: m.Client, Path: m.Path, Dir: m.Dir}
			if d.Name == "fuse" {
				c.Volume, c.Path = m.Path, ""
			}
			out.Clients = append(out.Clients, c)
		}
	}
	return out, nil
}

// refuseConnected returns fsapi.Busy if a remote client has the volume mounted.
func (s *server) refuseConnected(ctx context.Context, volume string) error {
	srv := s.store.Sessions.Load()
	v, err := s.store.Volumes.Get(volume)
	if srv == nil || err != nil || v.Local.Migrating() {
		return nil // its clients are in another group, if there is such a volume
	}
	if list := slices.DeleteFunc(srv.MoveCandidates(ctx, v.ID), func(u session.MoveCandidate) bool { return u.IsNode }); len(list) > 0 {
		c := &list[0]
		return fsapi.Errorf(fsapi.Busy,
			"volume %s is mounted at %s of %s: unmount it there first. If that machine is gone for good, %s ends its session",
			volume, c.Dir, c.Host, shell.Inline("strake lock release %s", c.Host))
	}
	return nil
}

// mountToken returns a hook that stores the principal of an authorized request's token in the context. A request
// without a token has come through the local socket.
func mountToken(t *tokens.Table) func(*http.Request) (context.Context, error) {
	return func(r *http.Request) (context.Context, error) {
		ctx := r.Context()
		_, token, _ := strings.Cut(r.Header.Get("Authorization"), " ")
		if token == "" && len(r.Header["Cookie"]) == 0 { // a console cookie must not pass as the local socket
			return ctx, nil
		}
		c, err := t.Authenticate(ctx, strings.TrimSpace(token))
		return context.WithValue(ctx, principalKey{}, &access.Principal{Credential: c}), err
	}
}
