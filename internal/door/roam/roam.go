package roam

import (
	"context"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Table tracks the connections through which clients modify volumes on this node. The zero value is ready to
// use. It is safe for concurrent use.
type Table struct {
	mu    sync.Mutex
	conns map[string]map[*Conn]bool // by ordering key; guarded by mu
}

// Conn is a connection that is registered in a Table. It is safe for concurrent use.
type Conn struct {
	table        *Table
	key          string
	conn         net.Conn
	writeThrough func(context.Context) error // see Join; may be nil
	fenced       atomic.Bool
	changing     sync.RWMutex // read-locked by each change in flight
}

// ErrFenced rejects a change on a fenced connection. The client never sees it, because the connection is
// closed.
var ErrFenced = fsapi.Errorf(fsapi.Interrupted, "the client has left this connection")

// Join registers conn under an ordering key, until Conn.Leave.
//
// A non-nil writeThrough marks the connection as vfs.Arrival.MultiConn. It is called when another such
// connection with the same key arrives at another node, and must make all past and future writes of conn
// durable. If it fails, conn is fenced.
func (t *Table) Join(key string, conn net.Conn, writeThrough func(context.Context) error) *Conn {
	c := &Conn{table: t, key: key, conn: conn, writeThrough: writeThrough}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.conns == nil {
		t.conns = map[string]map[*Conn]bool{}
	}
	if t.conns[key] == nil {
		t.conns[key] = map[*Conn]bool{}
	}
	t.conns[key][c] = true
	return c
}

// Yield prepares for a connection that has arrived at another node. It fences the abandoned connections with
// the same ordering key, and waits for the changes in flight on all of them. shared is the value for
// vfs.Admission.MultiConnElsewhere. Yield fails only if ctx is done.
func (t *Table) Yield(ctx context.Context, a vfs.Arrival) (shared bool, err error) {
	t.mu.Lock()
	conns := slices.Collect(maps.Keys(t.conns[a.OrderingKey]))
	t.mu.Unlock()
	for _, c := range conns {
		if abandoned(c.conn) {
			c.Fence()
		}
	}
	for _, c := range conns {
		if err := c.drain(ctx); err != nil {
			return false, err
		}
		if !a.MultiConn || c.writeThrough == nil || c.fenced.Load() {
			continue
		}
		shared = true
		if err := c.writeThrough(ctx); err != nil && ctx.Err() == nil { // the failed sync may have consumed the report of a loss (D6)
			c.Fence()
		}
	}
	return shared, ctx.Err()
}

// drain waits for the changes that are now in flight.
func (c *Conn) drain(ctx context.Context) error {
	done := make(chan struct{})
	go func() { // exits when they finish, even if ctx is done first
		c.changing.Lock()
		defer c.changing.Unlock()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the changes of a client")
	}
}

// Arrive announces the connection to the volume's leader, and returns once the other nodes have yielded. It
// must succeed before the connection's first change to the volume. No change between Begin and End may wait
// for it.
func (c *Conn) Arrive(ctx context.Context, fs vfs.FS) (vfs.Admission, error) {
	admission, err := vfs.Arrive(ctx, fs, vfs.Arrival{OrderingKey: c.key, MultiConn: c.writeThrough != nil})
	if err == nil && admission.Session != 0 && abandoned(c.conn) { // the client may already have moved on to another node
		c.Fence()
		err = ErrFenced
	}
	return admission, err
}

// Begin marks a change as in flight, or returns ErrFenced. After a success, the goroutine must call End
// before it calls Begin again.
func (c *Conn) Begin() error {
	c.changing.RLock()
	if c.fenced.Load() {
		c.changing.RUnlock()
		return ErrFenced
	}
	return nil
}

// End marks a change as finished.
func (c *Conn) End() { c.changing.RUnlock() }

// Fence closes the connection and rejects all its further changes.
func (c *Conn) Fence() {
	c.fenced.Store(true)
	_ = c.conn.Close()
}

// Leave unregisters the connection. No change may be in flight.
func (c *Conn) Leave() {
	t := c.table
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.conns[c.key], c)
	if len(t.conns[c.key]) == 0 {
		delete(t.conns, c.key)
	}
}
