package daemon

import (
	"context"
	"errors"
	"net"

	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/door/rest"
	"github.com/strakefs/strake/internal/transport/discovery"
	"github.com/strakefs/strake/internal/transport/stream"
)

// restDoor is the REST door on the socket in the data directory, and on the network.
type restDoor struct {
	s       *server
	servers []*rest.Server
}

func openRest(_ context.Context, s *server) (door, error) {
	d := &restDoor{s: s}
	return d, d.open()
}

// Shutdown implements door.
func (d *restDoor) Shutdown(ctx context.Context) error {
	var errs []error
	for _, r := range d.servers {
		errs = append(errs, r.Shutdown(ctx))
	}
	return errors.Join(errs...)
}

func (d *restDoor) Announce(p *banner.Printer) {
	if d.s.listen != "" {
		if d.s.cfg.Console.Enabled {
			p.Line("console %s://%s/ (sign in with the token, or a user)", d.s.scheme, d.s.listen)
		}
		p.Line("rest    %s://%s/v1 (described at /v1/openapi.json, metrics at /metrics)", d.s.scheme, d.s.listen)
	}
	p.Line("socket  %s (for strake on this machine)", d.s.store.Dir.Socket())
}

func (d *restDoor) open() error {
	s := d.s
	door := rest.New(rest.Options{
		Pages:   s.newConsole(),
		Volumes: s.store.Volumes, Tokens: s.store.Tokens, Access: s.store.Access, Feed: s.store.Volumes.Feed(), Endpoints: s.endpoints(),
		Tiers: s.store.Volumes.Tiers, Elsewhere: s.stack.routes.Elsewhere,
		Metrics: s.store.Metrics.Handler(), Ready: s.mayServe, Log: s.log, Version: api.Version(), Audit: s.audit,
		Publish: s.leases.Publish, Store: s.store.Owner().Store.String(),
	})
	s.background("binding of links", s.store.Shares.BindAll)
	own, err := s.listenOwn()
	if err != nil {
		return err
	}
	d.servers = append(d.servers, door.Serve(s.gates.Add(forward.SocketPort, own), true, nil))
	addr := s.cfg.Rest.Listen
	if addr == "off" || addr == "" {
		return nil
	}
	secure, err := s.certs.ForDoor("rest", s.cfg.Rest.TLSCert, s.cfg.Rest.TLSKey)
	if err != nil {
		return err
	}
	tcp, err := s.listenFor("rest")
	if err != nil {
		return err
	}
	s.listen, s.scheme = tcp.Addr().String(), "http"
	switch {
	case secure != nil:
		s.scheme = "https"
	case discovery.Beyond(s.listen):
		s.log.Warn("the REST door listens beyond this machine without TLS: whoever is on the way can read tokens and data (tls.mode)", "listen", s.listen)
	}
	d.servers = append(d.servers, door.Serve(tcp, false, secure))
	return nil
}

// openNodeRest serves files on a node. All other requests go to the leader.
func openNodeRest(_ context.Context, h *doorHost) (door, error) {
	l, secure, _, err := h.listenWeb("rest", h.cfg.Rest.TLSCert, h.cfg.Rest.TLSKey)
	if l == nil {
		return nil, err
	}
	d := rest.New(rest.Options{Volumes: h.volumes, Tokens: h.tokens, Access: h.access, Log: h.log, Version: api.Version(), Audit: h.audit})
	return webDoor{d.Serve(l, false, secure)}, nil
}

// listenOwn is where this machine's administrator comes.
func (s *server) listenOwn() (*forward.Gate, error) {
	if s.term != nil { // the node listens
		return forward.NewForwardedGate(&net.UnixAddr{Net: "unix", Name: s.store.Dir.Socket()}), nil
	}
	l, err := stream.ListenSocket(s.store.Dir.Socket())
	if err != nil {
		return nil, err
	}
	return forward.NewGate(l), nil
}
