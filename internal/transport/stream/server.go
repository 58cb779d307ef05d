package stream

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Client is a protocol's state for one connection.
type Client interface {
	comparable
	// Serve handles requests until the connection ends, and returns only when none is in flight. The Server
	// then closes the connection, and logs any error other than an ordinary disconnect.
	Serve() error
}

// Options configures a Server. All fields except Evict are required.
type Options[C Client] struct {
	Name string // protocol name for logs
	// MaxConns limits the connections per listener.
	MaxConns int
	// Evict chooses a connection to close when a listener is at its limit. If it is nil or returns nil, the new
	// connection is refused. It runs under the Server's lock and must not call the Server.
	Evict func(all []C) *Conn
	Log   *slog.Logger
}

// Server accepts connections until Shutdown. Safe for concurrent use.
type Server[C Client] struct {
	o       Options[C]
	lastID  atomic.Uint64 // the latest Conn.ID
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup // listeners and connections

	mu       sync.Mutex
	stopping bool           // guarded by mu
	open     []io.Closer    // listeners and packet sockets; guarded by mu
	conns    map[C]accepted // guarded by mu
}

// accepted pairs a connection with its listener.
type accepted struct {
	c *Conn
	l net.Listener
}

// New returns a Server without listeners.
func New[C Client](o Options[C]) *Server[C] {
	s := &Server[C]{o: o, conns: map[C]accepted{}}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Context returns a context for requests. It is cancelled when Shutdown stops waiting for them.
func (s *Server[C]) Context() context.Context { return s.ctx }

// Own calls run in a goroutine to serve l, which can be a packet socket. Shutdown closes l and waits for run.
// If Shutdown has already begun, Own only closes l.
func (s *Server[C]) Own(l io.Closer, run func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopping {
		_ = l.Close()
		return
	}
	s.open = append(s.open, l)
	s.running.Go(run)
}

// Serve takes ownership of l and accepts connections in the background until Shutdown. begin creates the state
// for each connection. It runs under the Server's lock and must not block.
func (s *Server[C]) Serve(l net.Listener, begin func(*Conn) C) {
	s.Own(l, func() { s.accept(l, begin) })
}

func (s *Server[C]) accept(l net.Listener, begin func(*Conn) C) {
	full := false // the limit has been logged
	for {
		raw, err := l.Accept()
		if errors.Is(err, net.ErrClosed) {
			return
		}
		if err != nil { // assumed to be temporary, like EMFILE
			s.o.Log.Warn("cannot accept a connection", "door", s.o.Name, "err", err)
			if clock.Sleep(s.ctx, clock.Real, time.Second) != nil {
				return
			}
			continue
		}
		c := &Conn{Conn: raw, ID: s.lastID.Add(1), Client: AddrOf(raw.RemoteAddr()), Local: AddrOf(raw.LocalAddr())}
		started := s.start(l, c, begin)
		if !started && !full {
			s.o.Log.Warn("connection limit reached: new connections are refused until others close",
				"door", s.o.Name, "listen", l.Addr(), "most", s.o.MaxConns)
		}
		full = !started
	}
}

// start serves c in a goroutine, or closes it. It returns false only if c was refused because of the limit.
func (s *Server[C]) start(l net.Listener, c *Conn, begin func(*Conn) C) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopping || !s.admit(l) {
		_ = c.Close()
		return s.stopping
	}
	client := begin(c)
	s.conns[client] = accepted{c, l}
	s.running.Go(func() {
		err := client.Serve()
		_ = c.Close()
		s.mu.Lock()
		delete(s.conns, client)
		s.mu.Unlock()
		if err != nil && !isDisconnect(err) {
			s.o.Log.Warn("a client was cut off", "door", s.o.Name, "client", c.Name(), "err", err)
		}
	})
	return true
}

// admit reports whether l may take another connection, and evicts one if necessary. REQUIRES s.mu.
func (s *Server[C]) admit(l net.Listener) bool {
	var all []C
	for client, a := range s.conns {
		if a.l == l {
			all = append(all, client)
		}
	}
	if len(all) < s.o.MaxConns {
		return true
	}
	if s.o.Evict == nil {
		return false
	}
	victim := s.o.Evict(all)
	if victim == nil {
		return false
	}
	for client, a := range s.conns {
		if a.c == victim {
			delete(s.conns, client)
		}
	}
	_ = victim.Close()
	return true
}

// All returns the open connections in no particular order.
func (s *Server[C]) All() []C {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make([]C, 0, len(s.conns))
	for client := range s.conns {
		all = append(all, client)
	}
	return all
}

// Shutdown stops accepting and reading, and waits for the requests in flight. If ctx is done first, it cancels
// them, closes their connections, waits for them to return, and reports fsapi.TimedOut.
func (s *Server[C]) Shutdown(ctx context.Context) error {
	s.mu.Lock()
	s.stopping = true
	for _, l := range s.open {
		_ = l.Close()
	}
	for _, a := range s.conns {
		a.c.stop()
	}
	s.mu.Unlock()
	ended := make(chan struct{})
	go func() {
		s.running.Wait()
		close(ended)
	}()
	defer s.cancel()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	left := len(s.conns)
	s.cancel()
	for _, a := range s.conns {
		_ = a.c.Close()
	}
	s.mu.Unlock()
	<-ended
	if left > 0 {
		return fsapi.Errorf(fsapi.TimedOut, "%d connections of the %s door had to be cut off with requests under way", left, s.o.Name)
	}
	return nil
}
