package httpdoor

import (
	"context"
	"crypto/tls"
	"errors"
	"log"
	"net"
	"net/http"
	"net/netip"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Options of Serve.
type Options struct {
	Protocol string // for errors
	Door     string // as vfs.Caller has it
	Handler  http.Handler
	TLS      *tls.Config // nil: none. The server owns it from then on
	Log      *log.Logger // of net/http, for what no handler sees
	// MaxHeader bounds the header of a request, in bytes; 0: http.DefaultMaxHeaderBytes.
	MaxHeader int
	// AllOptions has the handler answer OPTIONS *, too.
	AllOptions bool
	// Anywhere reports whether a node that does not lead can answer a request; needed with Listener.Front.
	Anywhere func(*http.Request) bool
	// Browsers has a server with TLS redirect those who ask for / without it.
	Browsers bool
}

// Server answers requests on a listener and ends with Shutdown.
type Server struct {
	protocol string
	http     *http.Server
	cancel   context.CancelFunc // ends the contexts of requests
	done     chan error
	passed   *Server      // of Listener.Passed; nil: there is none
	open     atomic.Int64 // connections
}

// Connections is the number of clients that are connected now, without those of Listener.Passed.
func (s *Server) Connections() int { return int(s.open.Load()) }

func (s *Server) count(_ net.Conn, state http.ConnState) {
	switch state {
	case http.StateNew:
		s.open.Add(1)
	case http.StateClosed, http.StateHijacked:
		s.open.Add(-1)
	case http.StateActive, http.StateIdle:
	}
}

// Serve answers on l until Shutdown, at whose beginning the contexts of all requests end. It
// owns l, which may be a Listener, one goroutine and the connections' ones.
func Serve(l net.Listener, o Options) *Server {
	o.Handler = limitWaits(o.Handler)
	own, ok := l.(Listener)
	if !ok {
		return serveOne(l, &Network{}, o)
	}
	if own.Front != nil {
		o.Handler = own.Front(markRemote(o.Handler), o.Anywhere)
	}
	s := serveOne(own.Listener, own.Network, o)
	if own.Passed != nil {
		o.Handler, o.TLS, o.MaxHeader = unwrapRequests(o.Door, o.Handler), nil, 2*http.DefaultMaxHeaderBytes
		s.passed = serveOne(own.Passed, &Network{IsOwn: own.Network.IsOwn, Bodies: own.Network.Bodies}, o)
	}
	return s
}

func serveOne(l net.Listener, network *Network, o Options) *Server {
	ctx, cancel := context.WithCancel(context.Background())
	s := &Server{protocol: o.Protocol, cancel: cancel, done: make(chan error, 1), http: &http.Server{
		Handler:                      lingerOnRefusal(network.handler(o.Door, o.Handler)),
		TLSConfig:                    o.TLS,
		ErrorLog:                     o.Log,
		ReadHeaderTimeout:            30 * time.Second,
		IdleTimeout:                  2 * time.Minute,
		MaxHeaderBytes:               o.MaxHeader,
		DisableGeneralOptionsHandler: o.AllOptions,
		BaseContext:                  func(net.Listener) context.Context { return ctx },
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			var from netip.AddrPort
			if a, ok := c.RemoteAddr().(*net.TCPAddr); ok {
				from = a.AddrPort()
			}
			return vfs.WithCaller(network.withProxies(ctx, c), vfs.Caller{Door: o.Door, Address: vfs.AddressOf(from)})
		},
	}}
	s.http.ConnState = s.count
	if o.TLS != nil && o.Browsers {
		l = redirectListener{l}
	}
	go func() {
		if o.TLS != nil {
			s.done <- s.http.ServeTLS(l, "", "")
		} else {
			s.done <- s.http.Serve(l)
		}
	}()
	return s
}

// Retire stops listening and takes no more requests, but leaves those under way alone. Shutdown
// must follow.
func (s *Server) Retire() {
	if s.passed != nil {
		s.passed.Retire()
	}
	now, cancel := context.WithCancel(context.Background())
	cancel()
	_ = s.http.Shutdown(now) // it reports the requests that go on
	s.done <- <-s.done       // the port is free when Serve has returned
}

// Shutdown stops listening, lets running requests end within ctx and returns when nothing is
// left. It is called once. fsapi.IO: the listener had failed before.
func (s *Server) Shutdown(ctx context.Context) error {
	if s.passed == nil {
		return s.shutdown(ctx)
	}
	passed := make(chan error, 1)
	go func() { passed <- s.passed.shutdown(ctx) }()
	return errors.Join(s.shutdown(ctx), <-passed)
}

func (s *Server) shutdown(ctx context.Context) error {
	s.http.RegisterOnShutdown(s.cancel)
	if err := s.http.Shutdown(ctx); err != nil {
		_ = s.http.Close() // cuts what would not end; Serve's result follows
	}
	if err := <-s.done; !errors.Is(err, http.ErrServerClosed) {
		return fsapi.Wrap(fsapi.IO, err, "serve "+s.protocol)
	}
	return nil
}
