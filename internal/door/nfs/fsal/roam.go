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

// guest is a connection that changes volumes (N5).
type guest struct {
	*roam.Guest

	mu       sync.Mutex                         // held while it arrives
	sessions map[fsapi.VolumeID]fsapi.SessionID // that it has arrived in; guarded by mu
}

// guests are by oncrpc.Request.Conn. Safe for concurrent use.
type guests struct{ byConn sync.Map }

// of returns the guest of a call's connection, and adds it to t at its first change.
func (gs *guests) of(t *roam.Table, r *oncrpc.Request) *guest {
	known, ok := gs.byConn.Load(r.Conn)
	if !ok {
		g := &guest{Guest: t.Join(Door+" "+r.Client.Addr().String(), r.Link, nil), sessions: map[fsapi.VolumeID]fsapi.SessionID{}}
		if known, ok = gs.byConn.LoadOrStore(r.Conn, g); ok { // another call was faster
			g.Leave()
		}
	}
	return known.(*guest)
}

// ended is oncrpc.Program.Ended.
func (gs *guests) ended(conn uint64) {
	if g, ok := gs.byConn.LoadAndDelete(conn); ok {
		g.(*guest).Leave()
	}
}

// arrive returns the session that a connection's changes of a volume are confined to.
func (l *Layer) arrive(ctx context.Context, g *guest, volume fsapi.VolumeID) (fsapi.SessionID, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if session, ok := g.sessions[volume]; ok {
		return session, nil
	}
	r, err := l.rootOf(ctx, volume) // an open directory keeps the session from ending when it is idle
	if err != nil {
		return 0, err
	}
	in, err := g.Arrive(ctx, r.in)
	if err == nil {
		g.sessions[volume] = in.Session
	}
	return in.Session, err
}

// Admit lets a call change a volume, until End.
func (c *Call) Admit(volume fsapi.VolumeID) error {
	l := c.layer
	if l.o.Guests == nil || c.RPC.Link == nil || c.guest != nil && c.admitted == volume {
		return nil
	}
	c.End() // no change of a connection may wait for its arrival
	g := l.guests.of(l.o.Guests, c.RPC)
	session, err := l.arrive(c, g, volume)
	if err == nil {
		err = g.Begin()
	}
	if err == nil {
		c.guest, c.admitted, c.fence = g, volume, session
	}
	return err
}

// End ends the changes of a call.
func (c *Call) End() {
	if c.guest != nil {
		c.guest.End()
		c.guest, c.fence = nil, 0
	}
}

// Unsettled reports whether an error leaves it open if the call had an effect, and the client must repeat the call. It
// closes the connection where the client has to arrive anew for that.
func (c *Call) Unsettled(err error) bool {
	if errors.Is(err, vfs.ErrSessionEnded) {
		if c.guest != nil {
			c.guest.Cut()
		}
		return true
	}
	return c.layer.o.Remote && errors.Is(err, fsapi.Lost) // the call was under way when the session ended
}
