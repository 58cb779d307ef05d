package member

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/transport/stream"
)

// DefaultPort is the default port for connections between nodes.
const DefaultPort = 7425

// versions is the supported range of the node protocol, for the handshake and all services.
var versions = rpc.Versions{Min: 1, Max: 1}

const (
	handshakeTimeout = 10 * time.Second
	maxConnections   = 8192 // most may be forwarded clients
)

// hello is the handshake message in both directions, as JSON.
type hello struct {
	Service      string `json:"service"`
	Now          int64  `json:"now"`                     // its clock: milliseconds since the Unix epoch
	Release      string `json:"release,omitempty"`       // as api.Version; absent up to 0.17.0
	Leads        bool   `json:"leads,omitempty"`         // the caller claims to lead the further group that it has dialled
	Claim        *Claim `json:"claim,omitempty"`         // of the caller; absent up to 0.24.0
	ChecksClaims bool   `json:"checks_claims,omitempty"` // the server refuses leaders of other histories
}

// Callers selects which peers may use a service.
type Callers int

// The callers.
const (
	Anybody     Callers = iota // needs no certificate
	MembersOnly                // nodes of the cluster, as its table has them now
	LeaderOnly                 // the leader
)

// Service is a named RPC service. Each connection uses one.
type Service struct {
	Name           string
	AllowedCallers Callers
	// Open returns the handler for a connection. If that is an io.Closer, it is closed once the connection and all its
	// calls have ended.
	Open func(c Caller) (rpc.Handler, error)
}

// Stateless returns a service that has only calls, and keeps nothing for a connection.
func Stateless(name string, allowed Callers, call func(context.Context, Caller, *rpc.Call) (rpc.Reply, error)) Service {
	return Service{Name: name, AllowedCallers: allowed, Open: func(from Caller) (rpc.Handler, error) {
		return callFunc(func(ctx context.Context, c *rpc.Call) (rpc.Reply, error) { return call(ctx, from, c) }), nil
	}}
}

// callFunc is an rpc.Handler that ignores notices.
type callFunc func(context.Context, *rpc.Call) (rpc.Reply, error)

func (f callFunc) Call(ctx context.Context, c *rpc.Call) (rpc.Reply, error) { return f(ctx, c) }
func (callFunc) Notice(uint16, []byte)                                      {}

// ServerOptions configure NewServer.
type ServerOptions struct {
	Identity *Identity
	// Port lets the servers of a node's groups share one listener. It is required in a further group, else optional.
	Port *Port
	// Admit returns an error unless the caller is a current member. If it is nil, MembersOnly services are refused.
	Admit    func(Caller) error
	Services []Service
	// Addresses returns where a caller may listen, so that it can be asked for its release. nil: callers are not asked.
	Addresses func(Caller) []string
	// AcceptForwarded returns the function that hands a forwarded client to its door, and may modify v. It is nil on a
	// node without doors. AllowedForwarders selects the nodes that may forward.
	AcceptForwarded   func(from Caller, v *ForwardedClient) (enter func(net.Conn), err error)
	AllowedForwarders Callers
	MaxInFlightBytes  int // bytes of data in flight, of all accepted connections; 0: DefaultMaxInFlightBytes
	Log               *slog.Logger
}

// DefaultMaxInFlightBytes is the default of ServerOptions.MaxInFlightBytes.
const DefaultMaxInFlightBytes = 64 << 20

// Server accepts connections from other nodes, and authorizes each for one service before any call. Safe for concurrent use.
type Server struct {
	o       ServerOptions
	leader  atomic.Pointer[ServerOptions] // additional services while this node leads; otherwise nil
	tls     *tls.Config
	pool    *rpc.Pool
	clients *stream.Server[*serverConn] // the connections of all groups; nil in a further group

	mu    sync.Mutex
	conns map[*serverConn]struct{} // the connections of this group; nil after Withdraw; guarded by mu
}

// serverConn is an accepted connection.
type serverConn struct {
	s        *Server // the listening server until the TLS handshake, then the server of the dialled group
	raw      *stream.Conn
	ctx      context.Context        // ends with Serve
	caller   atomic.Pointer[Caller] // nil until the handshake
	servedBy atomic.Pointer[ServerOptions]
}

// limitedConn limits the bytes read from an unauthenticated peer, which needs only a join request. One goroutine reads it.
type limitedConn struct {
	net.Conn
	remaining     int  // bytes
	authenticated bool // lifts the limit
}

const maxAnonymousBytes = 64 << 10

// Read implements io.Reader.
func (c *limitedConn) Read(p []byte) (int, error) {
	if c.authenticated {
		return c.Conn.Read(p)
	}
	if c.remaining == 0 {
		return 0, fsapi.Errorf(fsapi.TooBig, "more than %d bytes from a machine that is not a node", maxAnonymousBytes)
	}
	n, err := c.Conn.Read(p[:min(len(p), c.remaining)])
	c.remaining -= n
	return n, err
}

// NewServer returns a server that does not listen until Serve. The server of a further group needs no listener: it
// gets its connections through the Port at once.
func NewServer(o ServerOptions) *Server {
	s := &Server{o: o, conns: map[*serverConn]struct{}{}}
	if o.Identity.group != 0 {
		o.Port.servers.Store(o.Identity.group, s)
		return s
	}
	s.tls, s.pool = o.Identity.serverTLS(), rpc.NewPool(cmp.Or(o.MaxInFlightBytes, DefaultMaxInFlightBytes))
	s.tls.NextProtos = []string{forwardProtocol} // RPC clients offer none
	s.tls.GetCertificate = func(q *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if h := s.leader.Load(); h != nil && q.ServerName == leaderCertName(h.Identity.Cluster) {
			return h.Identity.Certificate()
		}
		return s.route(q.ServerName).o.Identity.Certificate()
	}
	s.clients = stream.New(stream.Options[*serverConn]{Name: "cluster", MaxConns: maxConnections, Log: o.Log})
	return s
}

// Serve answers on l until Shutdown. The server owns l from then on.
func (s *Server) Serve(l net.Listener) {
	s.clients.Serve(l, func(c *stream.Conn) *serverConn { return &serverConn{s: s, raw: c} })
}

// Lead adds the leader's services until end is called, which also closes their connections.
func (s *Server) Lead(o ServerOptions) (end func()) {
	s.leader.Store(&o)
	return func() {
		s.leader.CompareAndSwap(&o, nil)
		s.drop(func(a *serverConn) bool { return a.servedBy.Load() == &o })
	}
}

// Disconnect closes the connections from a removed or lost node.
func (s *Server) Disconnect(n NodeID) {
	s.drop(func(a *serverConn) bool { c := a.caller.Load(); return c != nil && c.NodeID == n })
}

func (s *Server) drop(which func(*serverConn) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for a := range s.conns {
		if which(a) {
			_ = a.raw.Close()
		}
	}
}

// track adds or removes a connection. It returns false after Withdraw.
func (s *Server) track(sc *serverConn, open bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if delete(s.conns, sc); open && s.conns != nil {
		s.conns[sc] = struct{}{}
	}
	return s.conns != nil
}

// Withdraw is like Shutdown, but leaves the listener open for the other groups.
func (s *Server) Withdraw(ctx context.Context) error {
	if g := s.o.Identity.group; g != 0 {
		s.o.Port.servers.CompareAndDelete(g, s)
	}
	s.mu.Lock()
	conns := s.conns
	s.conns = nil
	s.mu.Unlock()
	for a := range conns {
		_ = a.raw.Close()
	}
	for a := range conns {
		select {
		case <-a.ctx.Done():
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.TimedOut, ctx.Err(), "end the calls of other nodes")
		}
	}
	return nil
}

// Shutdown closes all connections, and waits for running calls or until ctx ends.
func (s *Server) Shutdown(ctx context.Context) error {
	if s.clients == nil {
		return s.Withdraw(ctx)
	}
	ended := make(chan error, 1)
	go func() { ended <- s.clients.Shutdown(ctx) }()
	for _, a := range s.clients.All() {
		_ = a.raw.Close() // the peer retries, elsewhere or later
	}
	return <-ended
}

// Serve implements stream.Client.
func (sc *serverConn) Serve() (err error) {
	ctx, end := context.WithCancel(sc.s.clients.Context())
	defer end()
	sc.ctx = ctx
	c := tls.Server(sc.raw, sc.s.tls)
	ctx, cancel := context.WithTimeout(ctx, handshakeTimeout)
	err = c.HandshakeContext(ctx)
	cancel()
	if err != nil {
		return err
	}
	pool := sc.s.pool
	if sc.s = sc.s.route(c.ConnectionState().ServerName); !sc.s.track(sc, true) {
		return nil
	}
	defer func() {
		sc.s.track(sc, false)
		if group, _ := parseGroupName(c.ConnectionState().ServerName); group != 0 && errors.Is(err, fsapi.NoDevice) {
			err = nil // the caller looks for a group or its leader, which is not worth a line in the log
		}
	}()
	if c.ConnectionState().NegotiatedProtocol == forwardProtocol {
		return sc.serveForwarded(c)
	}
	in := &limitedConn{Conn: c, remaining: maxAnonymousBytes}
	r, h, err := rpc.Accept(in, versions, pool, func(_ *rpc.Server, text []byte) (rpc.Handler, []byte, error) {
		h, reply, err := sc.openService(c.ConnectionState(), text)
		peer := sc.caller.Load()
		in.authenticated = err == nil && peer != nil && peer.NodeID != 0
		return h, reply, err
	})
	if err != nil {
		return err
	}
	err = r.Serve(h)
	if end, ok := h.(io.Closer); ok {
		err = errors.Join(err, end.Close())
	}
	return err
}

// openService authenticates the peer, authorizes it for the service in its hello, and opens that service.
func (sc *serverConn) openService(state tls.ConnectionState, text []byte) (rpc.Handler, []byte, error) {
	var q hello
	if err := json.Unmarshal(text, &q); err != nil {
		return nil, nil, fsapi.Errorf(fsapi.Invalid, "the greeting cannot be read: %w", err)
	}
	s := sc.s
	peer, err := s.identify(state, q.Leads)
	if peer.Address, _, _ = net.SplitHostPort(sc.raw.RemoteAddr().String()); err != nil && q.Service != joinService {
		return nil, nil, err
	}
	peer.Claim = q.Claim
	for _, opts := range []*ServerOptions{&s.o, s.leader.Load()} {
		if opts == nil {
			continue
		}
		i := slices.IndexFunc(opts.Services, func(v Service) bool { return v.Name == q.Service })
		if i < 0 {
			continue
		}
		v := &opts.Services[i]
		if err := opts.authorize(v, peer); err != nil {
			return nil, nil, err
		}
		if q.Service != LocateService {
			if err := sc.checkCaller(opts, peer, q.Release); err != nil {
				return nil, nil, err
			}
		}
		sc.caller.Store(&peer)
		sc.servedBy.Store(opts)
		if _, err := s.o.Identity.admit(peer); err != nil { // a concurrent Port.Revoke may have missed this connection
			return nil, nil, err
		}
		if v.AllowedCallers == MembersOnly { // check again: a concurrent Disconnect may have missed this connection
			if err := opts.authorize(v, peer); err != nil {
				return nil, nil, err
			}
		}
		if opts != &s.o && s.leader.Load() != opts { // a concurrent end of Lead may have missed this connection
			return nil, nil, fsapi.Errorf(fsapi.NotSupported, "this node is no longer the leader")
		}
		h, err := v.Open(peer)
		if err != nil {
			return nil, nil, err
		}
		reply, err := json.Marshal(hello{Service: q.Service, Now: s.o.Identity.clock.Now().UnixMilli(), Release: ownRelease(), ChecksClaims: true})
		return h, reply, err
	}
	return nil, nil, fsapi.Errorf(fsapi.NotSupported, "this node does not offer %q: it is not the leader, or has an older version of strake", q.Service)
}

func (o *ServerOptions) authorize(v *Service, c Caller) error {
	switch {
	case v.AllowedCallers == LeaderOnly && !c.IsLeader:
		return fsapi.Errorf(fsapi.Unauthorized, "only the leader of the cluster may ask for this")
	case v.AllowedCallers == MembersOnly && o.Admit != nil:
		return o.Admit(c)
	case v.AllowedCallers == MembersOnly:
		return fsapi.Errorf(fsapi.NotSupported, "only the leader knows the members")
	}
	return nil
}
