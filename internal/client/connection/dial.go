package connection

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/auth/pairing"
	"github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// endpoint is the host, port and TLS setting of a server URL.
type endpoint struct {
	host, port string
	tls        bool
}

// endpointOf parses a server URL. It allows plain HTTP only for loopback addresses.
func endpointOf(at string) (endpoint, error) {
	u, err := url.Parse(at)
	if err != nil {
		return endpoint{}, fsapi.Wrap(fsapi.Invalid, err, "read the server's address")
	}
	if u.Scheme == "https" {
		return endpoint{u.Hostname(), cmp.Or(u.Port(), "443"), true}, nil
	}
	if !loopback(u.Hostname()) {
		return endpoint{}, fsapi.Errorf(fsapi.Invalid, "%s is plain HTTP, which others in the network can read: "+
			"give the address without http://, and run 'strake network open' on the server if it has no HTTPS", at)
	}
	return endpoint{u.Hostname(), cmp.Or(u.Port(), "80"), false}, nil
}

func loopback(host string) bool {
	a, _ := netip.ParseAddr(host) // a host name yields the zero Addr
	return a.IsLoopback() || host == "localhost"
}

// open connects, and uses secure if the endpoint has TLS.
func (e endpoint) open(ctx context.Context, secure *tls.Config) (net.Conn, error) {
	conn, err := client.DialTCP(ctx, net.JoinHostPort(e.host, e.port))
	if err != nil || !e.tls {
		return conn, err
	}
	s := tls.Client(conn, secure)
	if err := s.HandshakeContext(ctx); err != nil {
		_ = conn.Close()
		return nil, err
	}
	return s, nil
}

// dialVerified connects to a URL, and fails unless the peer proves the identity id in the TLS handshake. A server
// without TLS cannot be verified, and must be on this machine.
func dialVerified(ctx context.Context, at string, id *api.ServerIdentity, ca string) (net.Conn, error) {
	e, err := endpointOf(at)
	if err != nil {
		return nil, err
	}
	if e.tls != pairing.HasTLS(id) {
		return nil, fsapi.Errorf(fsapi.Unauthorized, "it does not use TLS as the paired server does")
	}
	return e.open(ctx, pairing.ClientTLS(id, []byte(ca), e.host))
}

// Server dials the paired server at whichever of its addresses works. Safe for concurrent use.
type Server struct {
	*Saved // read-only; the state at the time of loading
	file   File
	search Search

	mu   sync.Mutex
	urls []string // guarded by mu; never empty, and not changed in place
}

// Open loads a saved connection, with the errors of Load. It does not connect yet. search may be nil.
func (f File) Open(search Search) (*Server, error) {
	s, err := f.Load()
	if err != nil {
		return nil, err
	}
	return f.Server(s, search), nil
}

// Server is like Open, for a connection that is already loaded.
func (f File) Server(s *Saved, search Search) *Server {
	if !pairing.HasTLS(&s.Server) {
		search = nil
	}
	return &Server{Saved: s, file: f, search: search, urls: s.URLs}
}

// Client returns a client that signs in as the device. It tries all known addresses, and then searches the network.
func (s *Server) Client() *client.Client { return s.client(s.URLs[0], s.dial) }

// commandPause is how long CommandClient caches a failed dial. It covers the gap between a command's requests.
const commandPause = 500 * time.Millisecond

// CommandClient is like Client, but waits for the server as the command line does. After a dial has found no
// server, a request that follows immediately fails at once instead of repeating the search.
func (s *Server) CommandClient() *client.Client {
	type failure struct {
		at  time.Time
		err error
	}
	var last atomic.Pointer[failure]
	c := s.client(s.URLs[0], func(ctx context.Context) (net.Conn, error) {
		if f := last.Load(); f != nil && time.Since(f.at) < commandPause {
			return nil, f.err
		}
		conn, err := s.dial(ctx)
		if errors.Is(err, client.ErrNoServer) {
			last.Store(&failure{time.Now(), err})
		}
		return conn, err
	})
	c.EnableRetries()
	return c
}

// ClientAt is like Client, but dials only the given address, such as that of another node of the cluster.
func (s *Server) ClientAt(at string) *client.Client {
	return s.client(at, func(ctx context.Context) (net.Conn, error) {
		conn, err := dialVerified(ctx, at, &s.Server, s.CA)
		if err != nil {
			return nil, s.unreachable(ctx, at, err)
		}
		return conn, nil
	})
}

func (s *Server) client(base string, dial func(context.Context) (net.Conn, error)) *client.Client {
	c := client.Through(base, s.Server.Store, dial)
	c.SignIn(s.Device.ID, s.Secret)
	c.OnRefusal(fsapi.Errorf(fsapi.Unauthorized, "the server refuses this computer: it was revoked, "+
		"or the user %s or whoever paired it is disabled. To connect anew, "+
		"run 'strake disconnect', and then 'strake connect' with a new code", s.Device.User))
	return c
}

func (s *Server) dial(ctx context.Context) (net.Conn, error) {
	known := s.known()
	at, conn, err := s.dialAny(ctx, known, s.search)
	if err != nil {
		return nil, err
	}
	if at != known[0] {
		s.prefer(at)
	}
	return watch(conn, func(ctx context.Context) error {
		_, again, err := s.dialAny(ctx, []string{at}, nil)
		if err == nil {
			_ = again.Close()
		}
		return err
	}), nil
}

// dialTimeout bounds the search for a saved server. Outside its network, commands fail after this time.
const dialTimeout = 4 * time.Second

// dialAny races urls and the addresses that search finds, and returns the first verified connection.
func (s *Server) dialAny(ctx context.Context, urls []string, search Search) (at string, conn net.Conn, err error) {
	r := race[net.Conn]{
		try:     func(ctx context.Context, at string) (net.Conn, error) { return dialVerified(ctx, at, &s.Server, s.CA) },
		discard: func(c net.Conn) { _ = c.Close() },
		timeout: dialTimeout,
	}
	at, conn, failures := r.run(ctx, urls, search)
	if at == "" {
		err = s.unreachable(ctx, urls[0], failures[urls[0]])
	}
	return at, conn, err
}

// unreachable returns the error for a failed dial. Its kind is fsapi.NoDevice even if a different server
// responded, because a mount must keep waiting for its own.
func (s *Server) unreachable(ctx context.Context, at string, cause error) error {
	if errors.Is(ctx.Err(), context.Canceled) {
		return ctx.Err()
	}
	if errors.Is(cause, context.DeadlineExceeded) {
		cause = errors.New("timed out")
	}
	return fsapi.Errorf(fsapi.NoDevice, "%w as the one that this computer is connected to (%s: %v). "+
		"Check this computer's network, and that the server runs; if it has a new address, give that: strake connect --server ADDRESS",
		client.ErrNoServer, at, cause)
}
