package fsal

import (
	"context"
	"errors"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/roam"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/vfs"
)

// writerConn is a connection that has modified a volume. It is registered with package roam, so that its
// requests cannot execute after the client has failed over to another node (N5).
type writerConn struct {
	*roam.Conn

	mu       sync.Mutex                         // held during Arrive
	sessions map[fsapi.VolumeID]fsapi.SessionID // the session with the leader in which it may write; guarded by mu
}

// writerConns maps oncrpc.Request.Conn to *writerConn. It is safe for concurrent use.
type writerConns struct{ byConn sync.Map }

// get returns the writerConn of a call's connection, and registers it in t on first use.
func (ws *writerConns) get(t *roam.Table, r *oncrpc.Request) *writerConn {
	known, ok := ws.byConn.Load(r.Conn)
	if !ok {
		w := &writerConn{Conn: t.Join(Door+" "+r.Client.Addr().String(), r.Link, nil), sessions: map[fsapi.VolumeID]fsapi.SessionID{}}
		if known, ok = ws.byConn.LoadOrStore(r.Conn, w); ok { // registered by a concurrent call
			w.Leave()
		}
	}
	return known.(*writerConn)
}

// remove unregisters a closed connection.
func (ws *writerConns) remove(conn uint64) {
	if w, ok := ws.byConn.LoadAndDelete(conn); ok {
		w.(*writerConn).Leave()
	}
}

// arrive announces the connection to the leader on its first change to a volume. It returns the session to
// which the connection's changes are fenced.
func (l *Layer) arrive(ctx context.Context, w *writerConn, volume fsapi.VolumeID) (fsapi.SessionID, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if session, ok := w.sessions[volume]; ok {
		return session, nil
	}
	r, err := l.rootOf(ctx, volume) // an open directory keeps the session from ending when it is idle
	if err != nil {
		return 0, err
	}
	in, err := w.Arrive(ctx, r.fs)
	if err == nil {
		w.sessions[volume] = in.Session
	}
	return in.Session, err
}

// Admit must succeed before the call modifies a volume. Until End, the call counts as a change in flight,
// which a failover of its client waits for, and is fenced to the connection's session with the leader.
func (c *Call) Admit(volume fsapi.VolumeID) error {
	l := c.layer
	if l.o.Writers == nil || c.RPC.Link == nil || c.writer != nil && c.admitted == volume {
		return nil
	}
	c.End() // no change may be in flight while it waits for Arrive
	w := l.writers.get(l.o.Writers, c.RPC)
	session, err := l.arrive(c, w, volume)
	if err == nil {
		err = w.Begin()
	}
	if err == nil {
		c.writer, c.admitted, c.fence = w, volume, session
	}
	return err
}

// End marks the call's changes as finished. It does nothing unless Admit has succeeded.
func (c *Call) End() {
	if c.writer != nil {
		c.writer.End()
		c.writer, c.fence = nil, 0
	}
}

// OutcomeUnknown reports whether err means that the session with the leader has ended, so that the call may
// or may not have taken effect and the client must retry. If the connection is fenced to that session,
// OutcomeUnknown also closes it, because only a new connection can write again.
func (c *Call) OutcomeUnknown(err error) bool {
	if errors.Is(err, vfs.ErrSessionEnded) {
		if c.writer != nil {
			c.writer.Fence()
		}
		return true
	}
	var final interface{ Final() } // a mount refuses a new name for a file that lacks writes (D33)
	if errors.As(err, &final) {
		return false
	}
	return c.layer.o.Remote && errors.Is(err, fsapi.Lost) // the call was in flight when the session ended
}
