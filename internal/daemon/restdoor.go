package daemon

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"sync/atomic"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/door/thumbnail"
	"github.com/strakefs/strake/internal/ops/admin"
	"github.com/strakefs/strake/internal/store/datadir"
	"github.com/strakefs/strake/internal/store/volumes"
	"github.com/strakefs/strake/internal/transport/discovery"
	"github.com/strakefs/strake/internal/transport/stream"
)

// restSocket is the REST door on the socket in the data directory. No setting closes it.
type restSocket struct {
	*rest.Server
	path string
}

func openRestSocket(_ context.Context, s *server, _ *config.Config) (door, error) {
	s.pages.links = &admin.SignInLinks{Settings: s.live, Clock: s.store.Clock, Listen: s.restAddress, URLs: s.restURLs}
	s.pages.thumbnails = s.newThumbnails()
	history := &admin.History{Local: volumes.History{Volumes: s.store.Volumes}, Routes: s.stack.routes}
	s.rest = rest.New(rest.Options{
		Console: &s.pages,
		Volumes: s.store.Volumes, Tokens: s.store.Tokens, Users: s.store.Users, Access: s.store.Access,
		Feed: s.store.Volumes.Feed().Durable(), Groups: &s.stack.routes.Feeds,
		Endpoints: append(s.endpoints(), s.store.RefuseChanges([]rest.Endpoint{history.Endpoint()})...),
		Tiers:     s.store.Volumes.Tiers, Snapshots: history, UpstreamOf: s.stack.routes.Elsewhere, Thumbnails: s.pages.thumbnails,
		Metrics: s.store.Metrics.Handler(), Ready: s.mayServe, Log: s.log, Version: api.Version(), Audit: s.audit,
		Publish: s.leases.Publish, StoreID: s.store.Owner().Store.String(), BeginCommand: s.commands.Begin,
		SteppingDown: func() bool { return s.term != nil && s.served.Load() && (!s.ready.Load() || s.term.Over()) },
	})
	s.background("binding of links", s.store.Shares.BindAll)
	s.background("links that follow saves", s.store.Shares.FollowSaves)
	s.background("links in further groups", s.store.Shares.FollowGroups(&s.stack.routes.Feeds))
	own, err := s.listenSocket()
	if err != nil {
		return nil, err
	}
	return &restSocket{s.rest.Serve(s.gates.Add(forward.SocketPort, own), true, nil), s.store.Dir.Socket()}, nil
}

func (s *server) newThumbnails() *thumbnail.Maker {
	c := &s.store.Config
	return thumbnail.New(thumbnail.Options{
		Dir:   filepath.Join(cmp.Or(c.DiskCache.Dir, s.store.Dir.Cache()), "thumbnails", fmt.Sprint(c.Group)),
		Space: int64(c.DiskCache.Thumbnails), Memory: c.Buffer(160<<20, 32<<20), Key: s.store.Keys.StoreKey(), Clock: s.store.Clock, Log: s.log,
	})
}

func (d *restSocket) Announce(p *banner.Printer) {
	p.Line("socket  %s (for strake on this machine)", d.path)
}

// openNodeRest serves files, and mounts of further groups, on a node. All other requests go to the leader.
func openNodeRest(_ context.Context, h *doorHost) (door, error) {
	l, secure, _, err := h.listenWeb("rest", h.cfg.Rest.TLSCert, h.cfg.Rest.TLSKey)
	if l == nil {
		return nil, err
	}
	mount := func(_ context.Context, conn net.Conn, who *access.Principal, readOnly bool) {
		go h.node.ServeMount(conn, session.Client{ReadOnly: readOnly, Principal: who})
	}
	d := rest.New(rest.Options{
		Volumes: h.volumes, Tokens: h.tokens, Users: h.users, Access: h.access, Log: h.log, Version: api.Version(), Audit: h.audit, Ready: h.node.Ready,
		StoreID: datadir.StoreID(h.storeKey).String(), Endpoints: append(tokenMountEndpoints(h.tokens, mount), userUpgrades(h.users, mount)...),
	})
	return webDoor{d.Serve(l, false, secure)}, nil
}

// listenSocket returns the listener for the administrative socket in the data directory.
func (s *server) listenSocket() (*forward.Gate, error) {
	if s.term != nil { // the agent owns the socket, and forwards its connections
		return forward.NewForwardedGate(&net.UnixAddr{Net: "unix", Name: s.store.Dir.Socket()}), nil
	}
	l, err := stream.ListenSocket(s.store.Dir.Socket())
	if err != nil {
		return nil, err
	}
	return forward.NewGate(l), nil
}

// restDoor is the REST door on the network.
type restDoor struct {
	*rest.Server
	scheme, listen string
	url            string // when it was opened
	console        bool
}

func openRest(_ context.Context, s *server, c *config.Config) (door, error) {
	tcp, secure, urls, err := s.host(c).listenWeb("rest", c.Rest.TLSCert, c.Rest.TLSKey)
	if tcp == nil {
		return nil, err
	}
	d := &restDoor{scheme: "http", listen: tcp.Addr().String(), url: urls()[0], console: c.Console.Enabled}
	switch {
	case secure != nil:
		d.scheme = "https"
	case discovery.IsNonLoopback(d.listen):
		s.log.Warn("the REST door listens beyond this machine without TLS: eavesdroppers can read tokens and data (tls.mode)", "listen", d.listen)
	}
	if s.pages.console.Load() == nil || s.pages.cfg != c.Console {
		s.pages.cfg = c.Console
		s.pages.console.Store(s.newConsole(&c.Console))
	}
	d.Server = s.rest.Serve(tcp, false, secure)
	return d, nil
}

func (d *restDoor) Announce(p *banner.Printer) {
	if d.console {
		p.Line("console %s/ ('strake console' prints a link that signs in)", d.url)
	}
	p.Line("rest    %s/v1 (described at /v1/openapi.json, metrics at /metrics)", d.url)
}

// restAddress returns the scheme and address of the REST door's TCP listener, or empty strings without one.
func (s *server) restAddress() (scheme, listen string) {
	for _, d := range s.doors.list() {
		if d, ok := d.(*restDoor); ok && s.gates.HasPort("rest") {
			return d.scheme, d.listen
		}
	}
	return "", ""
}

// restURLs returns where clients reach the REST door now, the best first; nil while it is not on the network.
func (s *server) restURLs() []string {
	scheme, listen := s.restAddress()
	if listen == "" {
		return nil
	}
	return discovery.URLs(scheme, listen, s.certs.Names("rest")...)
}

// pages implements rest.Console by delegating to the current web console, which a change of settings replaces.
type pages struct {
	console atomic.Pointer[admin.Console] // nil: the door was never on the network
	cfg     config.Console                // the console's settings; used only by openRest
	links   *admin.SignInLinks

	thumbnails *thumbnail.Maker
}

// Routes implements rest.Console.
func (p *pages) Routes() map[string]http.Handler { return p.console.Load().Routes() }

// Principal implements rest.Console.
func (p *pages) Principal(r *http.Request) (*access.Principal, bool, error) {
	if c := p.console.Load(); c != nil {
		return c.Principal(r)
	}
	return nil, false, nil
}
