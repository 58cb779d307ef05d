package connection

import (
	"context"
	"net"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/clock"
)

// stallInterval is how long a request may make no progress before the server's address is probed.
const stallInterval = 3 * time.Second

// watchedConn closes itself if the server becomes unreachable during a request. TCP keep-alive does not detect
// that while data is unacknowledged, and retransmissions go on for a quarter of an hour. A server that is merely
// busy passes the probe, and keeps its connection.
type watchedConn struct {
	net.Conn
	stop     context.CancelFunc
	progress atomic.Uint64         // counts reads and writes
	lost     atomic.Pointer[error] // the probe error that closed the connection, or nil
	waiting  atomic.Bool           // nothing was read since the last write began
}

// watch wraps a connection. probe fails unless its address still leads to the server.
func watch(conn net.Conn, probe func(context.Context) error) net.Conn {
	ctx, stop := context.WithCancel(context.Background())
	w := &watchedConn{Conn: conn, stop: stop}
	go func() {
		for {
			before := w.progress.Load()
			stalled := func() bool { return w.waiting.Load() && w.progress.Load() == before }
			if clock.Sleep(ctx, clock.Real, stallInterval) != nil {
				return
			}
			if !stalled() || probe(ctx) == nil {
				continue
			}
			if err := probe(ctx); err != nil && ctx.Err() == nil && stalled() { // probe twice, since an upload can starve one
				w.lost.Store(&err)
				_ = w.Close()
			}
		}
	}()
	return w
}

// Read implements net.Conn.
func (w *watchedConn) Read(p []byte) (int, error) {
	n, err := w.Conn.Read(p)
	w.progress.Add(1)
	w.waiting.Store(false)
	return n, w.explain(err)
}

// Write implements net.Conn.
func (w *watchedConn) Write(p []byte) (int, error) {
	w.waiting.Store(true)
	n, err := w.Conn.Write(p)
	w.progress.Add(1)
	return n, w.explain(err)
}

func (w *watchedConn) explain(err error) error {
	if lost := w.lost.Load(); lost != nil && err != nil {
		return *lost
	}
	return err
}

// Close implements net.Conn.
func (w *watchedConn) Close() error {
	w.stop()
	return w.Conn.Close()
}
