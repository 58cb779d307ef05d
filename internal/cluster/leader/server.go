package leader

import (
	"context"
	"errors"
	"net"
	"sync"

	"github.com/strakefs/strake/internal/cluster/forward"
	"github.com/strakefs/strake/internal/cluster/locate"
	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/cluster/peer"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/banner"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/discovery"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// Server is the leader's end of the cluster port: other nodes join, register and forward clients through
// it. Without a cluster it does not listen until Create. Safe for concurrent use.
type Server struct {
	ns       *Nodes
	admin    *Admin
	receiver *forward.Receiver

	mu     sync.Mutex
	server *member.Server // nil: there is no cluster, or the port is the agent's; guarded by mu
	end    func()         // withdraws the leader's services from the agent's port; guarded by mu
	listen string         // guarded by mu
	ended  bool           // guarded by mu
}

// NewServer returns a Server that does not listen yet.
func NewServer(a *Admin, r *forward.Receiver) *Server {
	return &Server{ns: a.ns, admin: a, receiver: r}
}

// Start begins to answer other nodes, if there is a cluster.
func (d *Server) Start() error {
	if d.ns.Table.Identity() == nil {
		return nil
	}
	if d.ns.o.Term != nil {
		d.ns.server.Store(d.ns.o.Term.Server())
		d.end = d.ns.o.Term.Server().Lead(d.options())
		return nil
	}
	if d.ns.o.Member != nil {
		d.server = member.NewServer(d.options())
		d.ns.server.Store(d.server)
		return nil
	}
	l, err := forward.ListenTCP("cluster.listen", d.ns.n.Config.Cluster.Listen, "give another")
	if err != nil {
		return err
	}
	d.serve(l)
	return nil
}

// options returns the services that the leader offers.
func (d *Server) options() member.ServerOptions {
	t := d.ns.Table
	return member.ServerOptions{
		Identity: t.Identity(), Port: d.ns.o.Port, Admit: t.Admit, AcceptForwarded: d.receive, AllowedForwarders: member.MembersOnly, Log: d.ns.n.Log,
		Addresses:        func(c member.Caller) []string { return []string{d.ns.Member(c.NodeID).Address} },
		MaxInFlightBytes: int(d.ns.n.Config.NodeBuffer(member.DefaultMaxInFlightBytes, 16<<20)),
		Services: []member.Service{
			locateService(d.ns),
			d.ns.o.Part.Census(d.ns.n.Config.Group, func() locate.Holding { // without voters; otherwise the agent answers
				self, _ := t.Leader()
				return locate.Holding{Term: t.Term(), Voters: []string{self.Name}, Lineage: new(t.Lineage()), Led: true}
			}),
			t.JoinService(d.ns.replacer.joined, d.ns.replacer.running),
			member.Stateless(peer.MemberService, member.MembersOnly, d.answer),
		},
	}
}

// receive takes a client that another node forwards.
func (d *Server) receive(from member.Caller, v *member.ForwardedClient) (enter func(net.Conn), err error) {
	m := d.ns.Member(from.NodeID)
	return d.receiver.Receive(from, m.Trusted(), v)
}

// serve answers other nodes on l.
func (d *Server) serve(l net.Listener) {
	server := member.NewServer(d.options())
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.ended {
		_ = l.Close()
		return
	}
	d.server, d.listen = server, l.Addr().String()
	d.ns.server.Store(server)
	server.Serve(l)
}

// Shutdown stops answering other nodes. The port stays open for further groups until Close.
func (d *Server) Shutdown(ctx context.Context) error {
	d.mu.Lock()
	server, end := d.server, d.end
	d.end, d.ended = nil, true
	d.mu.Unlock()
	if end != nil {
		d.ns.server.Store(nil)
		end()
	}
	if server == nil {
		return nil
	}
	return server.Withdraw(ctx)
}

// Close closes the port, after Shutdown. d may be nil.
func (d *Server) Close() {
	if d != nil && d.server != nil {
		ctx, cancel := context.WithTimeout(context.Background(), heartbeatTimeout)
		defer cancel()
		_ = d.server.Shutdown(ctx) // Shutdown has reported the calls that hang
	}
}

// Announce prints the cluster port, unless that is the agent's.
func (d *Server) Announce(p *banner.Printer) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if self, ok := d.ns.Table.Leader(); ok && d.end == nil {
		p.Line("cluster %s is its leader, and listens at %s (strake cluster status)", self.Name, discovery.Address(d.listen))
	}
}

// Create makes a cluster with this server as its leader, and starts to listen.
func (d *Server) Create(ctx context.Context) error {
	n := d.ns.n
	if n.Config.Engine.TiKV() {
		return fsapi.Errorf(fsapi.NotSupported, "the metadata of this store is in TiKV, from where any machine can take it over: "+
			"it needs no cluster of Strake. See docs/cluster/groups.md")
	}
	if n.Config.Engine.Bucket() {
		return fsapi.Errorf(fsapi.NotSupported,
			"all of this store is in a bucket, which any machine can take over: it needs no cluster. See docs/guides/buckets.md")
	}
	if self, ok := d.ns.Table.Leader(); ok {
		return fsapi.Errorf(fsapi.Exist, "this server is the leader of a cluster already, as %s: 'strake cluster invite' lets other machines join", self.Name)
	}
	l, err := forward.ListenTCP("cluster.listen", n.Config.Cluster.Listen, "give another in the configuration, and restart the server")
	if err != nil {
		return err
	}
	c := &n.Config.Cluster
	err = d.ns.Table.Create(ctx, member.Member{Name: forward.NodeName(c), Address: d.ns.addresses()[0], Site: c.Site, Rack: c.Rack})
	if err == nil {
		err = d.ns.BeginTerm(ctx, 0)
	}
	if err != nil {
		return errors.Join(err, l.Close())
	}
	d.serve(l)
	return nil
}

// answer answers a call of peer.MemberService.
func (d *Server) answer(ctx context.Context, from member.Caller, c *rpc.Call) (rpc.Reply, error) {
	// A node that has moved registers even so: it decides on the history when the heartbeats reach it.
	if from.Claim != nil && c.Op != peer.OpRegister {
		if err := d.ns.Table.Identity().CheckHistory(&from.Claim.History); err != nil {
			return rpc.Reply{}, err
		}
	}
	switch c.Op {
	case peer.OpRegister:
		return peer.Acknowledge(c, func(q *peer.Registration) error { return d.ns.register(ctx, from, *q) })
	case peer.OpKeys, peer.OpDuplicates, peer.OpSuspect, peer.OpBarrier:
		return d.ns.answerTrusted(ctx, from, c)
	case peer.OpHealth:
		return peer.Answer(c, func(q *peer.HealthRequest) (peer.Health, error) { return d.health(ctx, from, q) })
	case peer.OpFetchSettings:
		return peer.EncodeReply(d.ns.settings.fetch(from.NodeID))
	case peer.OpAuthority:
		if node := d.ns.Member(from.NodeID); !node.Trusted() {
			return rpc.Reply{}, fsapi.Errorf(fsapi.Unauthorized, "only a node that is trusted with the keys may sign certificates")
		}
		return peer.EncodeReply(d.admin.o.Authority(ctx))
	case peer.OpReady:
		return peer.EncodeReply(api.Empty{}, d.admin.o.MayServe(ctx))
	case peer.OpLeave:
		return peer.EncodeReply(d.admin.decommission(ctx, d.ns.Member(from.NodeID)))
	}
	return rpc.Reply{}, fsapi.Errorf(fsapi.NotSupported,
		"the leader runs an older version of strake, which does not know call %d: install the same on all nodes", c.Op)
}

// health answers peer.OpHealth.
func (d *Server) health(ctx context.Context, from member.Caller, q *peer.HealthRequest) (peer.Health, error) {
	switch {
	case q.Nodes:
		v, err := d.admin.show(ctx, api.Empty{})
		return peer.Health{Nodes: &v}, err
	case q.Leave:
		node := d.ns.Member(from.NodeID)
		if err := d.admin.awaitSpareFor(ctx, node); err != nil {
			return peer.Health{}, err
		}
		return peer.Health{Losses: d.admin.lossesWithout(ctx, node, true)}, nil
	case q.Check:
		v, err := d.admin.check(ctx, api.Empty{})
		return peer.Health{Check: &v}, err
	}
	v, err := d.admin.o.Status(ctx, api.Empty{})
	return peer.Health{
		Surplus: v.Surplus, Buckets: v.Buckets, Health: v.Health, Problems: v.Problems, Redundancy: v.Redundancy, Survival: v.Survival,
		Count: v.Nodes, Kit: v.Kit, Reminders: v.Reminders, Advice: v.Advice,
	}, err
}
