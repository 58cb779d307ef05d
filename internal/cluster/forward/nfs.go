package forward

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/stream"
)

// NFS needs client affinity: the sessions, opens and locks of an NFSv4 client exist only in the memory of one
// door. The proxy therefore binds each client address to a door for as long as that door accepts connections.
// When it has to choose another door, it closes the client's older connections, so a client never uses two
// doors at once.

// nfsSection is the section of the NFS door.
const nfsSection = "nfs"

const (
	// bindingLinger is how long a binding outlives its last connection, so that a client reconnects to its
	// door.
	bindingLinger = 10 * time.Second
	// hostWait is how long a client waits for the node that has its state. After an election, the new leader takes a few
	// heartbeats to list that node again.
	hostWait = 5 * time.Second
)

// nfsClient identifies an NFS client by its IP address.
type nfsClient struct {
	via     member.NodeID // the untrusted node that forwarded the client and reported its address; 0 if direct
	address string
}

func nfsClientAt(via member.NodeID, hostPort string) nfsClient {
	address, _, _ := net.SplitHostPort(hostPort) // all clients without an address share a binding
	return nfsClient{via, address}
}

// nfsDoor identifies one NFS door in the cluster. The zero value means unbound.
type nfsDoor struct {
	gate      *Gate // set for a door on this node
	forwarded bool  // set for a remote door, which host and leader identify as in proxiedConn
	host      member.NodeID
	leader    string
}

// binding ties one client and its connections to a door.
type binding struct {
	routeMu sync.Mutex // held while a connection is given to a door; taken before bindings.mu
	door    nfsDoor    // guarded by routing

	conns    []net.Conn // guarded by bindings.mu
	arriving int        // connections that have no door yet; guarded by bindings.mu
	used     time.Time  // when it was last seen with a connection; guarded by bindings.mu
}

// bindings is the table of a Proxy's NFS clients. The zero value is empty. It is safe for concurrent use.
type bindings struct {
	mu sync.Mutex
	m  map[nfsClient]*binding // guarded by mu
}

// hold returns the binding of a client, which is kept at least until release is called.
func (bs *bindings) hold(client nfsClient) (b *binding, release func()) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if bs.m == nil {
		bs.m = map[nfsClient]*binding{}
	}
	if b = bs.m[client]; b == nil {
		b = &binding{}
		bs.m[client] = b
	}
	b.arriving++
	return b, func() {
		bs.mu.Lock()
		defer bs.mu.Unlock()
		b.arriving--
		b.used = time.Now()
	}
}

// bind adds c to b. If door differs from the bound one, it closes the older connections. REQUIRES b.routeMu.
func (bs *bindings) bind(b *binding, door nfsDoor, c net.Conn) {
	var stale []net.Conn
	bs.mu.Lock()
	if b.door != door {
		stale, b.conns = b.conns, nil
		b.door = door
	}
	b.conns = append(b.conns, c)
	bs.mu.Unlock()
	for _, old := range stale {
		_ = old.Close()
	}
}

// sweep forgets closed connections, and clients that have had none for bindingLinger.
func (bs *bindings) sweep(now time.Time) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	for client, b := range bs.m {
		if len(b.conns) > 0 || b.arriving > 0 {
			b.conns = slices.DeleteFunc(b.conns, stream.IsClosed)
			b.used = now
		} else if now.Sub(b.used) > bindingLinger {
			delete(bs.m, client)
		}
	}
}

// handleNFS routes a new NFS connection. Time spent without a leader does not count towards hostWait.
func (x *Proxy) handleNFS(c net.Conn) {
	b, release := x.bindings.hold(nfsClientAt(0, c.RemoteAddr().String()))
	defer release()
	since := time.Now()
	x.connect(nfsSection, c, func(ctx context.Context) (*proxiedConn, error) {
		if at, _ := x.o.Leader(); len(at) == 0 { // no node serves during an election
			since = time.Now()
		}
		return x.routeNFS(ctx, b, c, time.Since(since) < x.hostWait)
	})
}

// routeNFS makes one attempt to route c: to its bound remote door, else to a local door, else to any remote
// one. It returns the upstream connection, or nil if a local door has accepted c. With waitForHost, an
// unreachable bound host yields fsapi.NoDevice, so that the caller retries instead of moving the client.
func (x *Proxy) routeNFS(ctx context.Context, b *binding, c net.Conn, waitForHost bool) (g *proxiedConn, err error) {
	b.routeMu.Lock()
	defer b.routeMu.Unlock()
	v := describeClient(x.o.Config.Now(), nfsSection, c)
	_, leader := x.o.Leader()
	if b.door.host != 0 {
		if g, err = x.dialHost(ctx, b.door.host, v); err != nil && waitForHost {
			return nil, fsapi.Errorf(fsapi.NoDevice, "%w", err)
		}
	} else if b.door.forwarded && b.door.leader == leader {
		g, _ = x.dialLeader(ctx, v) // on an error, try the other doors
	}
	if g == nil {
		if x.passNFS(b, c) {
			return nil, nil // nothing is left to do
		}
		if g, err = x.dialDoor(ctx, v); err != nil {
			return nil, err
		}
	}
	x.bindings.bind(b, nfsDoor{forwarded: true, host: g.host, leader: g.leader}, c)
	return g, nil
}

// passNFS hands c to a local door. It prefers the bound door, then the Host's, which outlives a leader term,
// and then the leader's. REQUIRES b.routeMu.
func (x *Proxy) passNFS(b *binding, c net.Conn) bool {
	var gates []*Gate
	leads := x.Leads()
	if h := x.host.Load(); h != nil && h.Opened(nfsSection) {
		// A door without a lease, as during an election, delays requests instead of failing them.
		if g := h.gates.get(nfsSection); g == b.door.gate || leads || h.Serves(nfsSection) {
			gates = append(gates, g)
		}
	}
	if s := x.local.Load(); s != nil && leads {
		if g := s.gates.get(nfsSection); g == b.door.gate {
			gates = slices.Insert(gates, 0, g)
		} else {
			gates = append(gates, g)
		}
	}
	for _, g := range gates {
		if g.Pass(c) {
			x.bindings.bind(b, nfsDoor{gate: g}, c)
			return true
		}
	}
	return false
}

// acceptForwardedNFS routes a connection that an untrusted node has forwarded to the leader. It must respect
// the binding, since the client's other connections may have reached this node's Host before the node became
// leader.
func (x *Proxy) acceptForwardedNFS(client nfsClient, c net.Conn) {
	b, release := x.bindings.hold(client)
	defer release()
	b.routeMu.Lock()
	defer b.routeMu.Unlock()
	if !x.passNFS(b, c) {
		_ = c.Close()
	}
}
