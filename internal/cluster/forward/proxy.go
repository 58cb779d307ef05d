package forward

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/cluster/member"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/config"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
)

// Proxy owns a node's client ports, and routes each connection to a local door, another Host or the leader. The
// ports stay open during a failover. It is safe for concurrent use.
type Proxy struct {
	o        ProxyOptions
	local    atomic.Pointer[localLeader]       // nil: this node does not lead
	host     atomic.Pointer[hosted]            // nil: this node runs no doors of its own
	hosts    atomic.Pointer[[]member.DoorHost] // see Spread
	nextHost atomic.Uint32                     // round-robin counter for HTTP connections
	ctx      context.Context                   // ends when the proxy closes
	cancel   context.CancelFunc
	running  sync.WaitGroup // accept loops and clients

	applied atomic.Pointer[config.Config] // the last argument of applyConfig

	mu    sync.Mutex
	ports map[string]proxyPort  // by section of the configuration; guarded by mu
	conns map[*proxiedConn]bool // guarded by mu

	logged   sync.Map      // set of the errors that logOnce has logged
	bindings bindings      // of NFS clients
	hostWait time.Duration // the constant hostWait, except in tests

	nfsMu sync.Mutex
	nfs   *PortMapper // nil if the proxy is not publishing NFS; guarded by nfsMu
}

// ProxyOptions configure a Proxy.
type ProxyOptions struct {
	Config *config.Live
	Log    *slog.Logger
	Member *member.Membership
	// Leader returns the addresses of the leader, and an ID that changes at a failover. It returns neither
	// during an election, or while this node leads.
	Leader func() (addresses []string, id string)
	// Fallback takes a client of the administration socket while this node does not lead. It reports whether
	// it took the connection.
	Fallback func(net.Conn) bool
}

// localLeader is the server on this node during one term as leader.
type localLeader struct {
	gates *Gates
	over  <-chan struct{} // closed when the term has ended
}

// SocketPort names the gate behind the socket in the data directory, where every request is an
// administrator's. Only nodes with the keys may forward clients to it.
const SocketPort = "socket"

// proxiedConn is the upstream connection of one forwarded client.
type proxiedConn struct {
	net.Conn
	proxy  *Proxy
	leader string        // ID from ProxyOptions.Leader
	host   member.NodeID // the Host at the other end; 0 for the leader
}

// Close implements net.Conn.
func (upstream *proxiedConn) Close() error {
	upstream.proxy.mu.Lock()
	delete(upstream.proxy.conns, upstream)
	upstream.proxy.mu.Unlock()
	return upstream.Conn.Close()
}

// CloseWrite half-closes the connection.
func (upstream *proxiedConn) CloseWrite() error { return upstream.Conn.(*tls.Conn).CloseWrite() }

// Timing of the search for a leader.
const (
	LeaderWait  = 30 * time.Second       // how long a client waits for an election
	LeaderPoll  = 200 * time.Millisecond // pause between attempts to reach the leader
	dialTimeout = 2 * time.Second        // how long a single peer may take to answer
)

// AwaitLeader repeats try while it returns fsapi.NoDevice, for up to LeaderWait, and returns its last result.
func AwaitLeader[T any](ctx context.Context, try func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, LeaderWait)
	defer cancel()
	for {
		if v, err := try(ctx); fsapi.KindOf(err) != fsapi.NoDevice || clock.Sleep(ctx, clock.Real, LeaderPoll) != nil {
			return v, err
		}
	}
}

// NewProxy returns a Proxy with no port open.
func NewProxy(o ProxyOptions) *Proxy {
	x := &Proxy{o: o, ports: map[string]proxyPort{}, conns: map[*proxiedConn]bool{}, hostWait: hostWait}
	x.ctx, x.cancel = context.WithCancel(context.Background())
	x.Spread(nil)
	return x
}

// Context ends when the proxy closes.
func (x *Proxy) Context() context.Context { return x.ctx }

// Run serves the configured ports, following changes of the configuration, until ctx is done.
func (x *Proxy) Run(ctx context.Context) {
	unfollow := x.o.Config.Follow(x.applyConfig)
	for {
		pause := time.Second // less than it takes to replace a dead leader
		x.mu.Lock()
		if len(x.conns) > 0 {
			pause /= 4
		}
		x.mu.Unlock()
		select {
		case <-ctx.Done():
			unfollow()
			x.withdraw()
			x.close()
			return
		case now := <-clock.Aligned(clock.Real).After(pause):
			x.dropStale()
			x.bindings.sweep(now)
		}
	}
}

// Lead starts to pass clients to a server on this node, until StepDown is called or over is closed. That
// server's doors must listen through the returned Gates.
func (x *Proxy) Lead(over <-chan struct{}) *Gates {
	gates := &Gates{proxy: x}
	x.local.Store(&localLeader{gates, over})
	x.withdraw()
	return gates
}

// StepDown forwards clients to other nodes again.
func (x *Proxy) StepDown() {
	x.local.Store(nil)
	x.publish()
}

// publish registers NFS with the port mapper, unless a leader on this node does.
func (x *Proxy) publish() {
	x.nfsMu.Lock()
	defer x.nfsMu.Unlock()
	x.mu.Lock()
	l, c := x.ports["nfs"].Listener, &x.o.Config.Now().NFS
	x.mu.Unlock()
	if l == nil || x.nfs != nil || x.local.Load() != nil || x.ctx.Err() != nil {
		return
	}
	if at := netip.MustParseAddrPort(l.Addr().String()); PublishesNFS(c, at) {
		x.nfs = NewPortMapper(c, x.o.Log)
		x.nfs.Publish(x.ctx, at, NFSServices(c, at), nil)
	}
}

func (x *Proxy) withdraw() {
	x.nfsMu.Lock()
	defer x.nfsMu.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), dialTimeout)
	defer cancel()
	if err := x.nfs.Close(ctx); err != nil {
		x.o.Log.Debug("the port mapper did not stop cleanly", "err", err)
	}
	x.nfs = nil
}

func (x *Proxy) close() {
	x.cancel()
	x.mu.Lock()
	for _, l := range x.ports {
		_ = l.Close()
	}
	for upstream := range x.conns {
		_ = upstream.Conn.Close() // its reader removes it from the map
	}
	x.mu.Unlock()
	x.running.Wait()
}

func (x *Proxy) accept(section string, l net.Listener) {
	for {
		c, err := l.Accept()
		switch {
		case err == nil:
			x.running.Go(func() { x.handle(section, c) })
			continue
		case x.ctx.Err() != nil || errors.Is(err, net.ErrClosed):
			return
		}
		x.o.Log.Warn("cannot accept a connection", "door", section, "err", err) // temporary, as with too many open files
		if clock.Sleep(x.ctx, clock.Real, time.Second) != nil {
			return
		}
	}
}

// handle passes a client to a door on this node, or forwards it. During an election the client waits for up to LeaderWait,
// unless it is a health check.
func (x *Proxy) handle(section string, c net.Conn) {
	if section == SocketPort { // the agent answers requests about the node itself, and forwards the rest
		if !x.passLocal(section, c) && !x.o.Fallback(c) {
			_ = c.Close()
		}
		return
	}
	if section == nfsSection {
		x.handleNFS(c)
		return
	}
	if x.passHost(section, c) || x.passLocal(section, c) {
		return
	}
	probe, size := peekProbe(x.o.Config.Now(), section, c)
	if probe == httpdoor.ProbeLive {
		answerProbe(c, probe, size)
		return
	}
	x.connect(section, c, func(ctx context.Context) (*proxiedConn, error) {
		if x.passHost(section, c) || x.passLocal(section, c) {
			return nil, nil
		}
		upstream, err := x.dialDoor(ctx, describeClient(x.o.Config.Now(), section, c))
		if fsapi.KindOf(err) != fsapi.NoDevice {
			return upstream, err
		}
		if probe != httpdoor.NoProbe {
			answerProbe(c, probe, size)
		} else if !x.passWithoutLease(section, c) {
			return nil, err
		}
		return nil, nil
	})
}

// connect retries route until it finds a door, and then proxies c to it. route returns a nil connection if it
// has handled c locally. If routing fails, connect closes c.
func (x *Proxy) connect(section string, c net.Conn, route func(context.Context) (*proxiedConn, error)) {
	switch upstream, err := AwaitLeader(x.ctx, route); {
	case err != nil:
		if fsapi.KindOf(err) != fsapi.NoDevice {
			x.logOnce("cannot forward a client to the leader", section, err)
		}
		_ = c.Close()
	case upstream != nil:
		level, _ := x.o.Config.Now().SecurityOf(section)
		x.forward(c, upstream, level > 0 && isHTTP(section))
	}
}

// forward splices c to its upstream, and closes both at the end. With onlyTLS it rejects a plaintext client.
func (x *Proxy) forward(c, leader net.Conn, onlyTLS bool) {
	if onlyTLS {
		stop := context.AfterFunc(x.ctx, func() { _ = c.Close() })
		in, ok := requireTLS(c)
		stop()
		if ok {
			_, err := leader.Write(in)
			ok = err == nil
		}
		if !ok {
			_, _ = c.Close(), leader.Close()
			return
		}
	}
	Splice(c, leader)
}

// passLocal hands a client to a door on this node, if the node leads and has the door.
func (x *Proxy) passLocal(section string, c net.Conn) bool {
	s := x.local.Load()
	return s != nil && x.Leads() && s.gates.get(section).Pass(c)
}

// ServeSocket accepts clients of the socket in the data directory. The proxy closes l.
func (x *Proxy) ServeSocket(l net.Listener) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.ports[SocketPort] = proxyPort{Listener: l}
	x.running.Go(func() { x.accept(SocketPort, l) })
}

// Dial connects to SocketPort of the leader, which may be this node, or to another gate that only trusted nodes may use.
// During an election it waits for up to LeaderWait.
func (x *Proxy) Dial(ctx context.Context, gate string) (net.Conn, error) {
	return AwaitLeader(ctx, func(ctx context.Context) (net.Conn, error) {
		if near, far := net.Pipe(); x.passLocal(gate, far) {
			return near, nil
		}
		upstream, err := x.dialLeader(ctx, member.ForwardedClient{Door: gate})
		if err != nil {
			return nil, err
		}
		return upstream, nil
	})
}

// logOnce logs each error of a door once.
func (x *Proxy) logOnce(message, section string, err error) {
	if _, was := x.logged.LoadOrStore(section+err.Error(), true); !was {
		x.o.Log.Warn(message, "door", section, "err", err)
	}
}

// dialLeader connects to a door of the leader. It returns fsapi.NoDevice unless another node is the leader.
func (x *Proxy) dialLeader(ctx context.Context, v member.ForwardedClient) (*proxiedConn, error) {
	at, leader := x.o.Leader()
	if len(at) == 0 {
		return nil, fsapi.Errorf(fsapi.NoDevice, "the cluster has no leader now")
	}
	door, err := x.o.Member.Forward(ctx, at, 0, v)
	if err != nil {
		return nil, err
	}
	return x.track(&proxiedConn{Conn: door, proxy: x, leader: leader}), nil
}

// track registers an upstream connection, so that dropStale and close can close it.
func (x *Proxy) track(upstream *proxiedConn) *proxiedConn {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.conns[upstream] = true
	if x.ctx.Err() != nil { // close may have run already
		_ = upstream.Conn.Close()
	}
	return upstream
}

// dropStale closes the connections to a former leader, and to hosts that are no longer listed. If such a node
// is dead, its clients would otherwise wait for a TCP timeout.
func (x *Proxy) dropStale() {
	_, at := x.o.Leader()
	if at == "" && x.local.Load() == nil {
		return // an election is under way
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	for upstream := range x.conns {
		stale := upstream.leader != at
		if upstream.host != 0 {
			stale = !slices.ContainsFunc(*x.hosts.Load(), func(h member.DoorHost) bool { return h.NodeID == upstream.host })
		}
		if stale {
			_ = upstream.Conn.Close()
		}
	}
}

// Splice copies between two connections in both directions until both have ended, then closes them.
func Splice(a, b net.Conn) {
	var back sync.WaitGroup
	back.Go(func() { pipe(a, b) })
	pipe(b, a)
	back.Wait()
	_, _ = a.Close(), b.Close()
}

// pipeBytes is the size of the copy buffer.
const pipeBytes = 128 << 10

// pipe copies one direction, and propagates EOF as a half-close.
func pipe(to, from net.Conn) {
	_, err := io.CopyBuffer(struct{ io.Writer }{to}, struct{ io.Reader }{from}, make([]byte, pipeBytes))
	half, ok := to.(interface{ CloseWrite() error })
	if err == nil && ok {
		err = half.CloseWrite()
	} else if err == nil {
		err = errors.ErrUnsupported
	}
	if err != nil { // also unblocks the other direction
		_, _ = to.Close(), from.Close()
	}
}

// describeClient returns the header for a forwarded connection: its addresses, and the level of TLS that this
// node's configuration requires for it.
func describeClient(c *config.Config, section string, client net.Conn) member.ForwardedClient {
	level, key := c.SecurityOf(section)
	v := member.ForwardedClient{
		Door: section, ClientAddress: client.RemoteAddr().String(), LocalAddress: client.LocalAddr().String(),
		Security: uint8(level), UsesStoreCA: key == "tls.mode" && c.TLS.Mode == "own",
	}
	proxies := config.Networks(c.HTTP.TrustedProxies)
	if at, err := netip.ParseAddrPort(v.ClientAddress); err == nil && httpdoor.Trusts(proxies, at.Addr()) {
		v.Proxies = proxies
	}
	return v
}

// helloTimeout is how long a client may take to send its first byte.
const helloTimeout = 30 * time.Second

// requireTLS reads the first bytes of an HTTP connection, and returns them if they start a TLS handshake.
// Otherwise it replies with status 400. The proxy must check this, because a leader of an older release would
// serve plain HTTP.
func requireTLS(c net.Conn) (first []byte, ok bool) {
	const handshakeRecord = 0x16 // RFC 8446, 5.1
	first = make([]byte, 4<<10)
	_ = c.SetReadDeadline(time.Now().Add(helloTimeout))
	n, _ := c.Read(first)
	_ = c.SetReadDeadline(time.Time{})
	if n > 0 && first[0] != handshakeRecord {
		_, _ = io.WriteString(c, "HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n") // same as net/http
		return nil, false
	}
	return first[:n], n > 0
}
