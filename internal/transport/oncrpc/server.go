package oncrpc

import (
	"context"
	"log/slog"
	"net"
	"time"

	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/transport/window"
)

// Options configures a Server.
type Options struct {
	Name     string // of the server, for the log
	Programs []Program
	// MaxRecord limits the size of a call in bytes.
	MaxRecord int
	// MaxConnections limits the connections per listener. At the limit, the longest idle one is closed.
	MaxConnections int
	// Memory limits the bytes of all calls in flight, not counting one call per connection. 0 means 64 MiB.
	Memory int
	Log    *slog.Logger
}

// Server dispatches calls to RPC programs. It is safe for concurrent use.
type Server struct {
	o       Options
	pool    *window.Pool
	workers *stream.WorkerPool
	net     *stream.Server[*conn]
}

// NewServer returns a Server without listeners. Call Shutdown to release it.
func NewServer(o Options) *Server {
	return &Server{
		o: o, pool: window.NewPool(o.Memory), workers: stream.NewWorkerPool(),
		net: stream.New(stream.Options[*conn]{Name: o.Name, MaxConns: o.MaxConnections, Evict: longestIdle, Log: o.Log}),
	}
}

// Serve takes ownership of l, and serves it in the background until Shutdown.
func (s *Server) Serve(l net.Listener) {
	s.net.Serve(l, func(sc *stream.Conn) *conn {
		c := &conn{Conn: sc, s: s, limiter: newLimiter(s.pool)}
		c.back.conn, c.back.closed = c, make(chan struct{})
		c.lastUsed.Store(time.Now().UnixNano())
		return c
	})
}

// longestIdle returns the connection that has been idle longest, or nil if all have calls in flight.
func longestIdle(all []*conn) *stream.Conn {
	var oldest *conn
	for _, c := range all {
		if c.limiter.idle() && (oldest == nil || c.lastUsed.Load() < oldest.lastUsed.Load()) {
			oldest = c
		}
	}
	if oldest == nil {
		return nil
	}
	return oldest.Conn
}

// Connections returns the number of open connections.
func (s *Server) Connections() int { return len(s.net.All()) }

// Shutdown stops reading calls, waits for those in flight until ctx is done, and closes all sockets.
func (s *Server) Shutdown(ctx context.Context) error {
	defer s.workers.Close()
	return s.net.Shutdown(ctx)
}

// program returns the program with the given number, or nil.
func (s *Server) program(number uint32) *Program {
	for i := range s.o.Programs {
		if p := &s.o.Programs[i]; p.Number == number {
			return p
		}
	}
	return nil
}
