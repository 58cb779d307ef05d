package daemon

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/auth/audit"
	"github.com/strakefs/strake/internal/auth/certs"
	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/cluster/agent"
	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/gateway"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/telemetry"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/ops/health"
	"github.com/strakefs/strake/internal/store/tokens"
	"github.com/strakefs/strake/internal/transport/discovery"
	"github.com/strakefs/strake/internal/transport/stream"
)

// doorHost holds the dependencies of a door, so that the leader and other nodes open doors with the same code.
type doorHost struct {
	cfg      *config.Config // the configuration at the time of opening
	live     *config.Live
	log      *slog.Logger
	clock    clock.Clock
	storeKey []byte
	volumes  doorVolumes
	users    *iam.Table
	tokens   *tokens.Table
	access   *access.Checker
	audit    *audit.Log    // nil: off
	node     *gateway.Node // nil: the volumes are local

	certs *certs.Set
	// ports opens the port of a door. It returns nil if the door is off.
	ports func(section string, c *config.Config) (net.Listener, error)
}

// listen opens the port of a door; nil if it is off.
func (h *doorHost) listen(section string) (net.Listener, error) { return h.ports(section, h.cfg) }

// doorVolumes is volumes.Table or gateway.Volumes.
type doorVolumes interface {
	tokens.Volumes
	Names() []string
}

func (s *server) host(c *config.Config) *doorHost {
	st := s.store
	return &doorHost{
		cfg: c, live: s.live, log: s.log, clock: st.Clock, storeKey: st.Keys.StoreKey(), volumes: st.Volumes,
		users: st.Users, tokens: st.Tokens, access: st.Access, audit: s.audit, ports: s.listenFor, certs: s.certs,
	}
}

// listenWeb opens the port of an HTTP door; l is nil if the door is off. urls returns the door's current base
// URLs, the preferred one first.
func (h *doorHost) listenWeb(section, certFile, keyFile string) (l net.Listener, secure *tls.Config, urls func() []string, err error) {
	if l, err = h.listen(section); l == nil || err != nil {
		h.certs.Forget(section)
		return nil, nil, nil, err
	}
	if secure, err = h.certs.ForDoor(section, certFile, keyFile); err != nil {
		return nil, nil, nil, errors.Join(err, l.Close())
	}
	return l, secure, func() []string {
		if secure == nil {
			return discovery.URLs("http", l.Addr().String())
		}
		return discovery.URLs("https", l.Addr().String(), h.certs.Names(section)...)
	}, nil
}

// nodeOpener opens the door of a section on a node.
type nodeOpener struct {
	section string
	open    func(context.Context, *doorHost) (door, error)
}

// nodeOpeners lists the doors of every trusted node. If one fails to open, its clients are proxied to the leader.
func nodeOpeners() []nodeOpener {
	return []nodeOpener{
		{"rest", openNodeRest}, {"s3", openNodeS3}, {"webdav", openNodeWebDAV},
		{"nbd", openNodeNBD}, {"nfs", openNodeNFS}, {"ninep", openNodeNineP},
	}
}

// serveNode runs the doors of a node until ctx ends.
func serveNode(ctx context.Context, l *agent.Agent) {
	gateway.Run(ctx, gateway.Options{
		Number: l.Number(), Name: l.Name(), Config: l.Settings.Live.Now, Dir: l.Dir, Proxy: l.Proxy(), Reads: l.Reads, Ready: l.Ready,
		Trusted: l.Trusted, StoreKey: l.StoreKey, DialSession: l.DialSession, NoTimeout: mustWaitForLeader, Clock: l.Clock, Log: l.Log,
		Open: func(ctx context.Context, n *gateway.Node) gateway.Doors { return openNodeDoors(ctx, l, n) },
	})
}

func openNodeDoors(ctx context.Context, l *agent.Agent, n *gateway.Node) gateway.Doors {
	doors := &doorSet{log: l.Log}
	for _, o := range nodeOpeners() {
		doors.add(o.section, func(ctx context.Context, c *config.Config) (door, error) {
			d, err := o.open(ctx, &doorHost{
				cfg: c, live: l.Settings.Live, log: l.Log, clock: l.Clock, storeKey: n.StoreKey, volumes: n.Volumes,
				users: n.Users, tokens: n.Tokens, access: n.Access, audit: n.Audit, node: n, ports: n.Listen, certs: l.Settings.Certificates,
			})
			if err == nil || c.Shares(o.section) && !errors.Is(err, fsapi.NotSupported) { // doorSet reports and retries this error
				return d, err
			}
			l.Log.Warn("this node forwards the clients of a door to the leader", "door", o.section, "err", err)
			return d, nil
		})
	}
	_ = doors.open(ctx, l.Settings.Live) // only errors of shared settings are left, and it tolerates those
	return gateway.Doors{
		Shut: func() error { return errors.Join(doors.shut(stream.ShutdownGrace, doorGrace)...) },
		States: func() (list []api.Door) {
			for _, d := range doors.list() {
				if d, ok := d.(health.DoorReporter); ok {
					list = append(list, d.State())
				}
			}
			return list
		},
	}
}

// webDoor is an HTTP server that has nothing to announce.
type webDoor struct{ *httpdoor.Server }

func (webDoor) Announce(*banner.Printer) {}

// newLeases starts tracking the nodes that serve clients. The stack's loops must be running.
func (s *server) newLeases() {
	if s.term == nil {
		return
	}
	st := s.store
	s.leases = gateway.NewLeases(gateway.LeaderOptions{
		Config: s.live.Now, Settings: st.Meta, Users: st.Users, Tokens: st.Tokens, Volumes: st.Volumes.Entries,
		Members: s.stack.nodes.Table.Members, Confirm: s.term.Engine.Confirm, Started: st.Sessions.Load().NodeStarted,
		Locked: s.dav.Locked, Audit: s.audit, Clock: st.Clock,
	})
	st.Access.AfterRevoke(s.leases.Revoked)
	st.Metrics.Register(telemetry.Samples(s.leases.Samples))
	s.stack.nodes.Serving.Set(s.leases.Serving)
}

// openCatalog opens the endpoint at which other nodes obtain their leases to serve clients.
func openCatalog(_ context.Context, s *server, _ *config.Config) (door, error) {
	if s.leases == nil {
		return nil, nil // the door is off
	}
	return webDoor{s.leases.Serve(s.gates.Add(gateway.Gate, forward.NewForwardedGate(&net.TCPAddr{})), s.log)}, nil
}
