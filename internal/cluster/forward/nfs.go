package forward

import (
	"context"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// An NFSv4 client has its sessions, opens and locks in the memory of one door, and loses them at any other. So all NFS
// connections from one address go to the door that has its others, for as long as that door takes them. When it does not,
// the older connections are closed, and the whole client moves.

// nfsSection is the section of the NFS door.
const nfsSection = "nfs"

const (
	// bindingLinger is how long a client without a connection keeps its door, so that it finds it when it reconnects.
	bindingLinger = 10 * time.Second
	// hostWait is how long a client waits for the node that has its state. After an election, the new leader takes a few
	// heartbeats to list that node again.
	hostWait = 5 * time.Second
)

// nfsClient names the client of a connection.
type nfsClient struct {
	via     member.NodeID // the node without keys that has brought it, and vouches for the address; 0: it came here
	address string
}

func nfsClientAt(via member.NodeID, hostPort string) nfsClient {
	address, _, _ := net.SplitHostPort(hostPort) // clients without one count as one
	return nfsClient{via, address}
}

// nfsDoor names one NFS door of the cluster. The zero value is none.
type nfsDoor struct {
	gate      *Gate // of a door on this node
	forwarded bool  // else: the door that a proxiedConn with these fields leads to
	host      member.NodeID
	leader    string
}

// binding is the door of one client, with the connections that lead there.
type binding struct {
	routing sync.Mutex // held while a connection is given to a door; taken before bindings.mu
	door    nfsDoor    // guarded by routing

	conns    []net.Conn // guarded by bindings.mu
	arriving int        // connections that have no door yet; guarded by bindings.mu
	used     time.Time  // when it was last seen with a connection; guarded by bindings.mu
}

// bindings has the NFS clients of a Proxy. The zero value is empty. Safe for concurrent use.
type bindings struct {
	mu sync.Mutex
	m  map[nfsClient]*binding // guarded by mu
}

// hold returns the binding of a client, which is kept at least until release is called.
func (bs *bindings) hold(who nfsClient) (b *binding, release func()) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if bs.m == nil {
		bs.m = map[nfsClient]*binding{}
	}
	if b = bs.m[who]; b == nil {
		b = &binding{}
		bs.m[who] = b
	}
	b.arriving++
	return b, func() {
		bs.mu.Lock()
		defer bs.mu.Unlock()
		b.arriving--
		b.used = time.Now()
	}
}

// bind records that c leads to a door, and closes the client's connections to another. REQUIRES b.routing.
func (bs *bindings) bind(b *binding, door nfsDoor, c net.Conn) {
	var stale []net.Conn
	bs.mu.Lock()
	if b.door != door {
		stale, b.conns, b.door = b.conns, nil, door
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
	for who, b := range bs.m {
		if len(b.conns) > 0 || b.arriving > 0 {
			b.conns, b.used = slices.DeleteFunc(b.conns, isClosed), now
		} else if now.Sub(b.used) > bindingLinger {
			delete(bs.m, who)
		}
	}
}

// isClosed reports whether this end has closed a connection. Doors need the socket itself, so no wrapper can tell.
func isClosed(c net.Conn) bool {
	switch c := c.(type) {
	case interface{ Closed() bool }:
		return c.Closed()
	case syscall.Conn:
		raw, err := c.SyscallConn()
		return err != nil || raw.Control(func(uintptr) {}) != nil
	}
	return true
}

// handleNFS is handle for a client of the NFS port.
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

// routeNFS makes one attempt to find the door for c. g is the connection to it; nil if a door on this node has taken c. A
// patient client gets fsapi.NoDevice rather than another node than its own.
func (x *Proxy) routeNFS(ctx context.Context, b *binding, c net.Conn, patient bool) (g *proxiedConn, err error) {
	b.routing.Lock()
	defer b.routing.Unlock()
	v := visitOf(x.o.Config.Now(), nfsSection, c)
	if _, leader := x.o.Leader(); b.door.host != 0 {
		if g, err = x.dialHost(ctx, b.door.host, v); err != nil && patient {
			return nil, fsapi.Errorf(fsapi.NoDevice, "%w", err)
		}
	} else if b.door.forwarded && b.door.leader == leader {
		g, _ = x.dialLeader(ctx, v) // another door may do
	}
	if g == nil {
		if x.passNFS(b, c) {
			return nil, nil //nolint:nilnil // nothing is left to do
		}
		if g, err = x.dialDoor(ctx, v); err != nil {
			return nil, err
		}
	}
	x.bindings.bind(b, nfsDoor{forwarded: true, host: g.host, leader: g.leader}, c)
	return g, nil
}

// passNFS hands c to a door on this node: the one that has the client, else the node's own, which outlasts the term, else
// the leader's. REQUIRES b.routing.
func (x *Proxy) passNFS(b *binding, c net.Conn) bool {
	var gates []*Gate
	leads := x.Leads()
	if h := x.host.Load(); h != nil && h.Opened(nfsSection) {
		// Without a lease, as during an election, the door has requests wait.
		if g := h.gates.get(nfsSection); g == b.door.gate || leads || h.Serves(nfsSection) {
			gates = append(gates, g)
		}
	}
	if s := x.local.Load(); s != nil && leads {
		if gates = append(gates, s.gates.get(nfsSection)); gates[len(gates)-1] == b.door.gate {
			slices.Reverse(gates)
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

// enterNFS takes a client that a node without keys has brought to the leader. That node may have brought the client's other
// connections to this node's own door, before it led.
func (x *Proxy) enterNFS(who nfsClient, c net.Conn) {
	b, release := x.bindings.hold(who)
	defer release()
	b.routing.Lock()
	defer b.routing.Unlock()
	if !x.passNFS(b, c) {
		_ = c.Close()
	}
}
