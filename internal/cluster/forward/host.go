package forward

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/tls"
	"encoding/binary"
	"net"
	"slices"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// NodeGate is the name prefix of the leader's gates that only trusted nodes may use. NodeGate plus the section
// of an HTTP door names the gate for requests that the same door on another node forwards.
const NodeGate = "node/"

// Host represents the doors that a node runs itself, independently of leadership. They serve while the node
// holds a lease from the leader.
type Host interface {
	// Serves reports whether the door of a section takes new clients now.
	Serves(section string) bool
	// Opened reports whether the door is running, even if the node has no lease.
	Opened(section string) bool
	// Admit rejects a caller that is not a cluster member, and reports whether it is trusted with the keys.
	Admit(member.Caller) (trusted bool, err error)
}

// hosted is a Host with the gates of its doors.
type hosted struct {
	Host
	gates *Gates
}

// Host starts to hand clients to doors on this node, until end is called. Those doors must listen through the
// returned Gates.
func (x *Proxy) Host(h Host) (gates *Gates, end func()) {
	gates = &Gates{proxy: x, hosted: true}
	x.host.Store(&hosted{h, gates})
	return gates, func() { x.host.Store(nil) }
}

// Leads reports whether this node is the leader.
func (x *Proxy) Leads() bool {
	s := x.local.Load()
	if s == nil {
		return false
	}
	return !chans.IsClosed(s.over) // with a hung disk, a deposed leader takes long to stop
}

// passHost hands a connection to this node's Host, and reports whether it was accepted. On the leader it
// declines HTTP, which the leader's doors serve without the overhead of a session. Other protocols have
// long-lived connections, which survive a change of leader only at the Host.
func (x *Proxy) passHost(section string, c net.Conn) bool {
	h := x.host.Load()
	if h == nil || isHTTP(section) && x.Leads() || !h.Serves(section) {
		return false
	}
	return h.gates.get(section).Pass(c)
}

// Receive is the member.ServerOptions.AcceptForwarded of a node that does not lead. It checks its callers itself.
func (x *Proxy) Receive(from member.Caller, v *member.ForwardedClient) (accept func(net.Conn), err error) {
	if from.IsLeader {
		return ReceiveCallback(from, v)
	}
	h := x.host.Load()
	if h == nil {
		return nil, fsapi.Errorf(fsapi.NoDevice, "this node is not the leader")
	}
	trusted, err := h.Admit(from)
	if err != nil {
		return nil, err
	}
	r := Receiver{
		Gates: h.gates, Config: x.o.Config, Ready: func() bool { return h.Serves(v.Door) },
		OwnTLS: func() (*tls.Config, error) { return nil, fsapi.Errorf(fsapi.NoDevice, "only the leader adds TLS") },
	}
	return r.Receive(from, trusted, v)
}

// Spread sets the hosts over which a node without keys balances its clients. Without hosts, they go to the
// leader.
func (x *Proxy) Spread(hosts []member.DoorHost) { x.hosts.Store(&hosts) }

// dialDoor connects to a host that serves the client's door, and falls back to the leader. HTTP connections are
// balanced round-robin. For other protocols, each client sticks to the host that has its mounts and locks.
func (x *Proxy) dialDoor(ctx context.Context, v member.ForwardedClient) (*proxiedConn, error) {
	hosts := x.hostsOf(v.Door)
	if len(hosts) == 0 {
		return x.dialLeader(ctx, v)
	}
	var to member.DoorHost
	if isHTTP(v.Door) {
		to = hosts[x.nextHost.Add(1)%uint32(len(hosts))]
	} else {
		client, _, _ := net.SplitHostPort(v.ClientAddress)
		to = hostFor(client, hosts)
	}
	if upstream, err := x.dialHost(ctx, to.NodeID, v); err == nil {
		return upstream, nil
	}
	return x.dialLeader(ctx, v)
}

// hostsOf returns the nodes that serve the door of a section.
func (x *Proxy) hostsOf(section string) []member.DoorHost {
	return slices.DeleteFunc(slices.Clone(*x.hosts.Load()), func(h member.DoorHost) bool { return !slices.Contains(h.Doors, section) })
}

// hostFor picks a host by rendezvous hashing. Every node makes the same choice, and adding or removing a host
// moves only that host's clients.
func hostFor(client string, hosts []member.DoorHost) member.DoorHost {
	weight := func(h member.DoorHost) uint64 {
		sum := sha256.Sum256(binary.BigEndian.AppendUint32([]byte(client), uint32(h.NodeID)))
		return binary.BigEndian.Uint64(sum[:])
	}
	return slices.MaxFunc(hosts, func(a, b member.DoorHost) int { return cmp.Compare(weight(a), weight(b)) })
}

// dialHost connects to a door on node n. It returns fsapi.NoDevice unless Spread has listed that door.
func (x *Proxy) dialHost(ctx context.Context, n member.NodeID, v member.ForwardedClient) (*proxiedConn, error) {
	hosts := x.hostsOf(v.Door)
	i := slices.IndexFunc(hosts, func(h member.DoorHost) bool { return h.NodeID == n })
	if i < 0 {
		return nil, fsapi.Errorf(fsapi.NoDevice, "node %d does not serve %s now", n, v.Door)
	}
	door, err := x.o.Member.Forward(ctx, []string{hosts[i].Address}, n, v)
	if err != nil {
		return nil, err
	}
	return x.track(&proxiedConn{Conn: door, proxy: x, host: n}), nil
}
