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
	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/vfs"
)

// Options configures Serve.
type Options struct {
	Protocol string // for errors
	Door     string // for vfs.Caller
	Handler  http.Handler
	TLS      *tls.Config // nil for plain HTTP; the server takes ownership
	Log      *log.Logger // for errors within net/http
	// MaxHeader bounds the header of a request, in bytes; 0: http.DefaultMaxHeaderBytes.
	MaxHeader int
	// AllOptions passes "OPTIONS *" to Handler; otherwise net/http answers it.
	AllOptions bool
	// Anywhere reports whether a node other than the leader can serve a request. Listener.Front requires it.
	Anywhere func(*http.Request) bool
	// Browsers makes a TLS server redirect plain HTTP requests for / to https.
	Browsers bool
}

// maxHeaderLines replaces the 500 of net/http. Each key of an S3 object's metadata is a line, and fewer than this fit
// into the 64 KiB of that door's header.
const maxHeaderLines = 5000

// Server is a running HTTP server. Stop it with Shutdown.
type Server struct {
	protocol string
	http     *http.Server
	cancel   context.CancelFunc // ends the contexts of requests
	done     chan error
	passed   *Server      // serves Listener.Passed; may be nil
	open     atomic.Int64 // connections
}

// Connections returns the number of open connections, excluding those of Listener.Passed.
func (s *Server) Connections() int { return int(s.open.Load()) }

func (s *Server) track(c net.Conn, state http.ConnState) {
	stream.TrackIdle(Accepted(c), state)
	switch state {
	case http.StateNew:
		s.open.Add(1)
	case http.StateClosed, http.StateHijacked:
		s.open.Add(-1)
	case http.StateActive, http.StateIdle:
	}
}

// Serve takes ownership of l, which may be a Listener, and serves it in the background until Shutdown.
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
	ctx, cancel := context.WithCancelCause(context.Background())
	s := &Server{protocol: o.Protocol, cancel: func() { cancel(vfs.ErrStopping) }, done: make(chan error, 1), http: &http.Server{
		Handler:                      lingerOnRefusal(network.handler(o.Door, o.Handler)),
		TLSConfig:                    o.TLS,
		ErrorLog:                     o.Log,
		ReadHeaderTimeout:            30 * time.Second,
		IdleTimeout:                  2 * time.Minute,
		MaxHeaderBytes:               o.MaxHeader,
		MaxHeaderValueCount:          maxHeaderLines,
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
	s.http.ConnState = s.track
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

// Retire closes the listener and refuses new requests, but lets those in flight continue. The caller must still
// call Shutdown.
func (s *Server) Retire() {
	if s.passed != nil {
		s.passed.Retire()
	}
	now, cancel := context.WithCancel(context.Background())
	cancel()
	_ = s.http.Shutdown(now) // the error only means that requests are still running
	s.done <- <-s.done       // wait until the port is free, and put the result back for Shutdown
}

// Shutdown closes the listener, cancels the contexts of all requests, and waits for them. When ctx is done it
// closes the remaining connections. It returns fsapi.IO if the listener had failed earlier. Call it only once.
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
		_ = s.http.Close() // closes the remaining connections
	}
	if err := <-s.done; !errors.Is(err, http.ErrServerClosed) {
		return fsapi.Wrap(fsapi.IO, err, "serve "+s.protocol)
	}
	return nil
}
