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

// Table has the connections of one server's doors that change volumes. The zero value is empty. Safe for concurrent use.
type Table struct {
	mu     sync.Mutex
	guests map[string]map[*Guest]bool // by subject; guarded by mu
}

// Guest is a connection in a Table. Safe for concurrent use.
type Guest struct {
	table    *Table
	subject  string
	conn     net.Conn
	share    func(context.Context) error // nil: it does not share
	cut      atomic.Bool
	changing sync.RWMutex // held shared by each change under way
}

// ErrCut refuses a change of a connection that was closed. Nobody gets it as an answer.
var ErrCut = fsapi.Errorf(fsapi.Interrupted, "the client has left this connection")

// Join adds a connection until Guest.Leave. A share that is not nil means vfs.Arrival.MultiConn. It is called when such a
// connection of the subject arrives at another node, and must make all writes of conn durable, past and future. If it fails,
// conn is closed.
func (t *Table) Join(subject string, conn net.Conn, share func(context.Context) error) *Guest {
	g := &Guest{table: t, subject: subject, conn: conn, share: share}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.guests == nil {
		t.guests = map[string]map[*Guest]bool{}
	}
	if t.guests[subject] == nil {
		t.guests[subject] = map[*Guest]bool{}
	}
	t.guests[subject][g] = true
	return g
}

// Yield makes way for a connection that arrives at another node. shared is vfs.Admission.MultiConnElsewhere. It fails only when ctx ends.
func (t *Table) Yield(ctx context.Context, a vfs.Arrival) (shared bool, err error) {
	t.mu.Lock()
	guests := slices.Collect(maps.Keys(t.guests[a.OrderingKey]))
	t.mu.Unlock()
	for _, g := range guests {
		if abandoned(g.conn) {
			g.Cut()
		}
	}
	for _, g := range guests {
		if err := g.drain(ctx); err != nil {
			return false, err
		}
		if !a.MultiConn || g.share == nil || g.cut.Load() {
			continue
		}
		shared = true
		if err := g.share(ctx); err != nil && ctx.Err() == nil { // it may have taken the report of a loss (D6)
			g.Cut()
		}
	}
	return shared, ctx.Err()
}

// drain returns when the changes have ended that are under way now.
func (g *Guest) drain(ctx context.Context) error {
	done := make(chan struct{})
	go func() { // it ends with them
		g.changing.Lock()
		defer g.changing.Unlock()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the changes of a client")
	}
}

// Arrive must succeed before the connection's first change of a volume. No change of it may wait for that call.
func (g *Guest) Arrive(ctx context.Context, fs vfs.FS) (vfs.Admission, error) {
	in, err := vfs.Arrive(ctx, fs, vfs.Arrival{OrderingKey: g.subject, MultiConn: g.share != nil})
	if err == nil && in.Session != 0 && abandoned(g.conn) { // the request may be older than the client's arrival elsewhere
		g.Cut()
		err = ErrCut
	}
	return in, err
}

// Begin begins a change: ErrCut. Unless it fails, End must follow before the goroutine begins another.
func (g *Guest) Begin() error {
	g.changing.RLock()
	if g.cut.Load() {
		g.changing.RUnlock()
		return ErrCut
	}
	return nil
}

// End ends a change.
func (g *Guest) End() { g.changing.RUnlock() }

// Cut closes the connection, and refuses its further changes.
func (g *Guest) Cut() {
	g.cut.Store(true)
	_ = g.conn.Close()
}

// Leave removes the connection from the table. No change may be under way.
func (g *Guest) Leave() {
	t := g.table
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.guests[g.subject], g)
	if len(t.guests[g.subject]) == 0 {
		delete(t.guests, g.subject)
	}
}
