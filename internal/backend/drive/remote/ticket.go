package remote

import (
	"context"
	"maps"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// ticketState is the server's immutable record of a drive.Ticket, the capability to read or create one blob. It is
// valid until the leader revokes it, disconnects or loses its term.
type ticketState struct {
	issuer *leaderConn
	open   *dir.Drive
	fence  *fence
	term   Term
	class  uint8 // the leader's I/O class, so that the bearer cannot choose how much reserved space it uses
	name   string
	write  bool
}

// issueTicket handles opReadTicket and opWriteTicket.
func (lc *leaderConn) issueTicket(_ context.Context, open *dir.Drive, q *request, c *rpc.Call) (*response, []byte, error) {
	d, _, err := lc.server.findDrive(q.Drive)
	if err != nil {
		return nil, nil, err
	}
	a := &response{Ticket: newCapability()}
	lc.server.mu.Lock()
	defer lc.server.mu.Unlock()
	lc.server.tickets[drive.Ticket{Drive: q.Drive, Token: a.Ticket}] = &ticketState{
		issuer: lc, open: open, fence: d.fence, term: q.Term, class: q.IOClass, name: q.Name, write: c.Op == opWriteTicket,
	}
	return a, nil, nil
}

func (lc *leaderConn) endTicket(_ context.Context, _ *dir.Drive, q *request, _ *rpc.Call) (*response, []byte, error) {
	lc.server.mu.Lock()
	defer lc.server.mu.Unlock()
	delete(lc.server.tickets, drive.Ticket{Drive: q.Drive, Token: q.Ticket})
	return nil, nil, nil
}

// Close aborts the connection's writers and revokes its tickets.
func (lc *leaderConn) Close() error {
	lc.server.mu.Lock()
	maps.DeleteFunc(lc.server.tickets, func(_ drive.Ticket, t *ticketState) bool { return t.issuer == lc })
	lc.server.mu.Unlock()
	return lc.writerTable.Close()
}

var errNoTicket = fsapi.Errorf(fsapi.Access, "the leader has issued no ticket for this, or the ticket has ended")

// DriveForTicket returns a local drive for the bearer of a ticket. It does no I/O. Calls fail with fsapi.Access unless the
// ticket covers them, and with fsapi.Fenced once another leader has the drive.
func (s *Server) DriveForTicket(info drive.Info, t drive.Ticket) drive.Drive {
	return ticketedDrive{server: s, info: info, ticket: t}
}

type ticketedDrive struct {
	readOnlyDrive // wraps no drive; it only rejects mutations
	server        *Server
	info          drive.Info
	ticket        drive.Ticket
}

// authorize checks that the ticket covers a call and that its term is still current (fencing, D7). No newer leader can
// take the drive until leave is called.
func (d ticketedDrive) authorize(name string, write bool) (t *ticketState, leave func(), err error) {
	d.server.mu.Lock()
	t = d.server.tickets[d.ticket]
	d.server.mu.Unlock()
	if t == nil || t.name != name || t.write != write {
		return nil, nil, errNoTicket
	}
	leave, err = t.fence.beginMutation(t.term)
	return t, leave, err
}

// Info implements drive.Drive.
func (d ticketedDrive) Info() drive.Info { return d.info }

// ReadAt implements drive.Drive.
func (d ticketedDrive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	t, leave, err := d.authorize(name, false)
	if err != nil {
		return 0, err
	}
	leave() // a read must not hold up the next leader
	return t.open.ReadAt(withClass(ctx, t.class), name, off, p)
}

// Stat implements drive.Drive.
func (d ticketedDrive) Stat(ctx context.Context, name string) (drive.Blob, error) {
	t, leave, err := d.authorize(name, false)
	if err != nil {
		return drive.Blob{}, err
	}
	leave()
	return t.open.Stat(ctx, name)
}

// List implements drive.Drive.
func (ticketedDrive) List(context.Context, string, string, func(drive.Blob) error) error {
	return errNoTicket
}

// Capacity implements drive.Drive.
func (ticketedDrive) Capacity(context.Context) (drive.Capacity, error) {
	return drive.Capacity{}, errNoTicket
}

// Create implements drive.Drive.
func (d ticketedDrive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	t, leave, err := d.authorize(name, true)
	if err != nil {
		return nil, err
	}
	defer leave()
	w, err := t.open.Create(withClass(ctx, t.class), name, size)
	if err != nil {
		return nil, err
	}
	return ticketedWriter{w, d, name}, nil
}

// ticketedWriter commits only while its ticket is valid.
type ticketedWriter struct {
	drive.Writer
	d    ticketedDrive
	name string
}

// WriteNoCopy implements drive.NoCopyWriter.
func (w ticketedWriter) WriteNoCopy(p []byte, done func()) error {
	return drive.WriteNoCopy(w.Writer, p, done)
}

// Commit implements drive.Writer.
func (w ticketedWriter) Commit(ctx context.Context) error {
	t, leave, err := w.d.authorize(w.name, true)
	if err != nil {
		w.Abort()
		return err
	}
	defer leave()
	return w.Writer.Commit(withClass(ctx, t.class))
}

// TicketHandler returns the handler for one connection from a node that uses tickets.
func (s *Server) TicketHandler() rpc.Handler { return ticketConn{&permitConn{server: s}} }

// ticketConn checks tickets. It leaves writes, commits and aborts of open writers to permitConn, which has the writer table.
type ticketConn struct{ *permitConn }

// Call implements rpc.Handler. A request's Token is that of the ticket.
func (tc ticketConn) Call(ctx context.Context, c *rpc.Call) (rpc.Reply, error) {
	if c.Op != opRead && c.Op != opStat && c.Op != opCreate {
		return tc.permitConn.Call(ctx, c)
	}
	var q request
	if err := decode(c.Head, &q); err != nil {
		return rpc.Reply{}, err
	}
	d := tc.server.DriveForTicket(drive.Info{ID: q.Drive}, drive.Ticket{Drive: q.Drive, Token: q.Token})
	if c.Op == opRead {
		return serveRead(ctx, d, &q, c, maxTransferBytes)
	}
	a, err := tc.statOrCreate(ctx, d, &q, c.Op)
	if err != nil {
		return rpc.Reply{}, err
	}
	head, err := encode(a)
	return rpc.Reply{Head: head}, err
}

func (tc ticketConn) statOrCreate(ctx context.Context, d drive.Drive, q *request, op uint16) (*response, error) {
	if op == opStat {
		b, err := d.Stat(ctx, q.Name)
		return &response{Blobs: []drive.Blob{b}}, err
	}
	w, err := d.Create(context.WithoutCancel(ctx), q.Name, q.Size) // the writer outlives the call
	if err != nil {
		return nil, err
	}
	return tc.add(w)
}
