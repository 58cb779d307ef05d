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
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
	"github.com/strakefs/strake/internal/transport/stream"
)

// Port is where members listen, unless they are told otherwise.
const Port = 7425

// versions are those of what is said between members: of the greeting and all services.
var versions = rpc.Versions{Min: 1, Max: 1}

const (
	handshake      = 10 * time.Second // how long TLS may take
	maxConnections = 8192             // most may be clients of doors that other nodes bring
)

// hello is what a client says first, as JSON.
type hello struct {
	Service string `json:"service"`
	Now     int64  `json:"now"` // its clock: milliseconds since the Unix epoch
}

// Callers are those for whom a service is.
type Callers int

// The callers.
const (
	Anybody    Callers = iota // who connects, also without a certificate
	Members                   // nodes of the cluster, as its table has them now
	LeaderOnly                // the leader
)

// Service is something that can be asked for over a connection.
type Service struct {
	Name string
	For  Callers
	// Open is the handler of a connection. One that is an io.Closer is closed when the connection
	// has ended and no call is under way.
	Open func(c Caller) (rpc.Handler, error)
}

// ServerOptions are those of NewServer.
type ServerOptions struct {
	Identity *Identity
	// Admit says whether a caller with a number is a member now; nil: only the leader knows that.
	Admit    func(Caller) error
	Services []Service
	// Receive says who takes a client that another node brings to a door, and may change what is said
	// of it; nil: there are no doors. ReceiveFrom are the nodes that may.
	Receive     func(from Caller, v *Visit) (enter func(net.Conn), err error)
	ReceiveFrom Callers
	Memory      int // bytes of data in flight, of all accepted connections; 0: DefaultMemory
	Log         *slog.Logger
}

// DefaultMemory is the default of ServerOptions.Memory.
const DefaultMemory = 64 << 20

// Server answers members. Safe for concurrent use.
type Server struct {
	o       ServerOptions
	leader  atomic.Pointer[ServerOptions] // what it answers as the leader besides; nil: it is not that
	tls     *tls.Config
	pool    *rpc.Pool
	clients *stream.Server[*accepted]
}

// accepted is a connection from elsewhere.
type accepted struct {
	s      *Server
	raw    *stream.Conn
	caller atomic.Pointer[Caller] // nil until it has said who it is
	as     atomic.Pointer[ServerOptions]
}

// guarded is a connection from which little is read until it is known to be a member's. Who has
// no certificate has no more to say than that he wants to join. One goroutine reads.
type guarded struct {
	net.Conn
	left   int  // bytes that may be read yet
	member bool // any number may
}

const strangerBytes = 64 << 10

// Read implements io.Reader.
func (g *guarded) Read(p []byte) (int, error) {
	if g.member {
		return g.Conn.Read(p)
	}
	if g.left == 0 {
		return 0, fsapi.Errorf(fsapi.TooBig, "more than %d bytes from a machine that is not a node", strangerBytes)
	}
	n, err := g.Conn.Read(p[:min(len(p), g.left)])
	g.left -= n
	return n, err
}

// NewServer makes a server that listens nowhere yet.
func NewServer(o ServerOptions) *Server {
	s := &Server{o: o, tls: o.Identity.server(), pool: rpc.NewPool(cmp.Or(o.Memory, DefaultMemory))}
	s.tls.NextProtos = []string{visitProtocol} // members that call offer none
	s.tls.GetCertificate = func(q *tls.ClientHelloInfo) (*tls.Certificate, error) {
		if h := s.leader.Load(); h != nil && q.ServerName == leaderName(h.Identity.Cluster) {
			return h.Identity.Certificate()
		}
		return o.Identity.Certificate()
	}
	s.clients = stream.New(stream.Options[*accepted]{Name: "cluster", Most: maxConnections, Log: o.Log})
	return s
}

// Serve answers on l until Shutdown. The server owns l from then on.
func (s *Server) Serve(l net.Listener) {
	s.clients.Serve(l, func(c *stream.Conn) *accepted { return &accepted{s: s, raw: c} })
}

// Lead has the server answer as the leader as well, until end is called: that cuts the connections
// which were made to the leader.
func (s *Server) Lead(o ServerOptions) (end func()) {
	s.leader.Store(&o)
	return func() {
		s.leader.CompareAndSwap(&o, nil)
		for _, a := range s.clients.All() {
			if a.as.Load() == &o {
				_ = a.raw.Close()
			}
		}
	}
}

// Cut ends the connections of a node that is no member any more, or was lost.
func (s *Server) Cut(n Number) {
	for _, a := range s.clients.All() {
		if c := a.caller.Load(); c != nil && c.Number == n {
			_ = a.raw.Close()
		}
	}
}

// Shutdown ends all connections, and returns when no call is under way, or with ctx.
func (s *Server) Shutdown(ctx context.Context) error {
	ended := make(chan error, 1)
	go func() { ended <- s.clients.Shutdown(ctx) }()
	for _, a := range s.clients.All() {
		_ = a.raw.Close() // who called asks again, elsewhere or later
	}
	return <-ended
}

// Serve implements stream.Client.
func (a *accepted) Serve() error {
	c := tls.Server(a.raw, a.s.tls)
	ctx, cancel := context.WithTimeout(a.s.clients.Context(), handshake)
	err := c.HandshakeContext(ctx)
	cancel()
	if err != nil {
		return err
	}
	if c.ConnectionState().NegotiatedProtocol == visitProtocol {
		return a.receive(c)
	}
	in := &guarded{Conn: c, left: strangerBytes}
	r, h, err := rpc.Accept(in, versions, a.s.pool, func(_ *rpc.Server, text []byte) (rpc.Handler, []byte, error) {
		h, answer, err := a.greet(c.ConnectionState(), text)
		who := a.caller.Load()
		in.member = err == nil && who != nil && who.Number != 0
		return h, answer, err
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

// greet finds the service that a client wants, if it may have it.
func (a *accepted) greet(state tls.ConnectionState, text []byte) (rpc.Handler, []byte, error) {
	var q hello
	if err := json.Unmarshal(text, &q); err != nil {
		return nil, nil, fsapi.Errorf(fsapi.Invalid, "the greeting cannot be read: %w", err)
	}
	s := a.s
	who, err := s.o.Identity.caller(state.PeerCertificates)
	if who.Address, _, _ = net.SplitHostPort(a.raw.RemoteAddr().String()); err != nil && q.Service != joinService {
		return nil, nil, err
	}
	for _, as := range []*ServerOptions{&s.o, s.leader.Load()} {
		if as == nil {
			continue
		}
		i := slices.IndexFunc(as.Services, func(v Service) bool { return v.Name == q.Service })
		if i < 0 {
			continue
		}
		v := &as.Services[i]
		if err := as.allowed(v, who); err != nil {
			return nil, nil, err
		}
		a.caller.Store(&who)
		a.as.Store(as)
		if v.For == Members { // removed since: whoever cuts it then may not have seen the caller
			if err := as.allowed(v, who); err != nil {
				return nil, nil, err
			}
		}
		if as != &s.o && s.leader.Load() != as { // it is no longer the leader, and who ended that may not have seen the connection
			return nil, nil, fsapi.Errorf(fsapi.NotSupported, "this node is no longer the leader")
		}
		h, err := v.Open(who)
		if err != nil {
			return nil, nil, err
		}
		answer, err := json.Marshal(hello{Service: q.Service, Now: s.o.Identity.clock.Now().UnixMilli()})
		return h, answer, err
	}
	return nil, nil, fsapi.Errorf(fsapi.NotSupported, "this node does not offer %q: it is not the leader, or has an older version of strake", q.Service)
}

func (o *ServerOptions) allowed(v *Service, c Caller) error {
	switch {
	case v.For == LeaderOnly && !c.Leader:
		return fsapi.Errorf(fsapi.Unauthorized, "only the leader of the cluster may ask for this")
	case v.For == Members && o.Admit != nil:
		return o.Admit(c)
	case v.For == Members:
		return fsapi.Errorf(fsapi.NotSupported, "only the leader knows the members")
	}
	return nil
}
