package nfs

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/roam"
	"github.com/strakefs/strake/internal/transport/oncrpc"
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
		g := &guest{Guest: t.Join(door+" "+r.Client.Addr().String(), r.Link, nil), sessions: map[fsapi.VolumeID]fsapi.SessionID{}}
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
func (d *Door) arrive(ctx context.Context, g *guest, volume fsapi.VolumeID) (fsapi.SessionID, error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if session, ok := g.sessions[volume]; ok {
		return session, nil
	}
	r, err := d.rootOf(ctx, volume) // an open directory keeps the session from ending when it is idle
	if err != nil {
		return 0, err
	}
	in, err := g.Arrive(ctx, r.in)
	if err == nil {
		g.sessions[volume] = in.Session
	}
	return in.Session, err
}

// admit lets a call change a volume, until it is answered.
func (c *call) admit(volume fsapi.VolumeID) error {
	if c.guest != nil || c.d.o.Guests == nil || c.r.Link == nil {
		return nil
	}
	g := c.d.guests.of(c.d.o.Guests, c.r)
	session, err := c.d.arrive(c, g, volume)
	if err == nil {
		err = g.Begin()
	}
	if err == nil {
		c.guest, c.session = g, session
	}
	return err
}

// once makes a change of names, unless another node has made it for this call (N4).
func (c *call) once(change func() (fsapi.Attr, error)) (fsapi.Attr, error) {
	if c.d.o.Once == nil {
		return change()
	}
	return c.d.o.Once(c, c.requestID(), change)
}

// onceOnly is once for a change without a result.
func (c *call) onceOnly(change func() error) error {
	_, err := c.once(func() (fsapi.Attr, error) { return fsapi.Attr{}, change() })
	return err
}

// requestID is vfs.Request.ID.
func (c *call) requestID() string {
	if c.key == (callKey{}) {
		return ""
	}
	return string(c.key[:])
}
