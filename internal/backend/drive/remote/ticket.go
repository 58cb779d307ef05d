package remote

import (
	"context"
	"errors"
	"io"
	"maps"
	"math/rand/v2"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// ticket is a drive.Ticket as the server has it. It ends when the leader says so, with the connection over which
// the leader asked for it, and with the leader's term. It is not changed.
type ticket struct {
	by    *session
	open  *dir.Drive
	fence *fence
	term  Term
	class uint8 // of the leader's call: the bearer has no say in how much of a drive's reserve it may use
	name  string
	write bool
}

// issueTicket answers opReadTicket and opWriteTicket.
func (s *session) issueTicket(_ context.Context, open *dir.Drive, q *request, c *rpc.Call) (*answer, []byte, error) {
	d, _, err := s.l.find(q.Drive)
	if err != nil {
		return nil, nil, err
	}
	a := &answer{Ticket: rand.Uint64() | 1}
	s.l.mu.Lock()
	defer s.l.mu.Unlock()
	s.l.tickets[drive.Ticket{Drive: q.Drive, Number: a.Ticket}] = &ticket{
		by: s, open: open, fence: d.fence, term: q.Term, class: q.Class, name: q.Name, write: c.Op == opWriteTicket,
	}
	return a, nil, nil
}

func (s *session) endTicket(_ context.Context, _ *dir.Drive, q *request, _ *rpc.Call) (*answer, []byte, error) {
	s.l.mu.Lock()
	defer s.l.mu.Unlock()
	delete(s.l.tickets, drive.Ticket{Drive: q.Drive, Number: q.Ticket})
	return nil, nil, nil
}

// Close ends the writers and the tickets of the connection.
func (s *session) Close() error {
	s.l.mu.Lock()
	maps.DeleteFunc(s.l.tickets, func(_ drive.Ticket, t *ticket) bool { return t.by == s })
	s.l.mu.Unlock()
	return s.writers.Close()
}

var errNoTicket = fsapi.Errorf(fsapi.Access, "the leader has issued no ticket for this, or the ticket has ended")

// Ticketed is a drive of this machine for the bearer of a ticket. It does no I/O. Calls fail with fsapi.Access where
// the ticket does not cover them, and with fsapi.Fenced once another leader has the drive.
func (l *Server) Ticketed(info drive.Info, t drive.Ticket) drive.Drive {
	return ticketed{l: l, info: info, t: t}
}

type ticketed struct {
	reading // of no drive: it refuses changes
	l       *Server
	info    drive.Info
	t       drive.Ticket
}

// enter begins a call that the ticket covers, under its term (D7).
func (d ticketed) enter(name string, write bool) (t *ticket, leave func(), err error) {
	d.l.mu.Lock()
	t = d.l.tickets[d.t]
	d.l.mu.Unlock()
	if t == nil || t.name != name || t.write != write {
		return nil, nil, errNoTicket
	}
	leave, err = t.fence.enter(t.term)
	return t, leave, err
}

// Info implements drive.Drive.
func (d ticketed) Info() drive.Info { return d.info }

// ReadAt implements drive.Drive.
func (d ticketed) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	t, leave, err := d.enter(name, false)
	if err != nil {
		return 0, err
	}
	leave() // a read must not hold up the next leader
	return t.open.ReadAt(withClass(ctx, t.class), name, off, p)
}

// Stat implements drive.Drive.
func (d ticketed) Stat(ctx context.Context, name string) (drive.Blob, error) {
	t, leave, err := d.enter(name, false)
	if err != nil {
		return drive.Blob{}, err
	}
	leave()
	return t.open.Stat(ctx, name)
}

// List implements drive.Drive.
func (ticketed) List(context.Context, string, string, func(drive.Blob) error) error {
	return errNoTicket
}

// Capacity implements drive.Drive.
func (ticketed) Capacity(context.Context) (drive.Capacity, error) {
	return drive.Capacity{}, errNoTicket
}

// Create implements drive.Drive.
func (d ticketed) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	t, leave, err := d.enter(name, true)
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

// ticketedWriter commits only while its ticket holds.
type ticketedWriter struct {
	drive.Writer
	d    ticketed
	name string
}

// Take implements drive.Taker.
func (w ticketedWriter) Take(p []byte, done func()) error { return drive.Give(w.Writer, p, done) }

// Commit implements drive.Writer.
func (w ticketedWriter) Commit(ctx context.Context) error {
	t, leave, err := w.d.enter(w.name, true)
	if err != nil {
		w.Abort()
		return err
	}
	defer leave()
	return w.Writer.Commit(withClass(ctx, t.class))
}

// Redeeming answers another machine than the leader on one connection: it reads and writes what it has tickets for.
func (l *Server) Redeeming() rpc.Handler { return redeeming{&taking{l: l}} }

// redeeming leaves the calls of writers, once they are made, to taking.
type redeeming struct{ *taking }

// Call implements rpc.Handler. A request's Open is the number of the ticket.
func (r redeeming) Call(ctx context.Context, c *rpc.Call) (rpc.Answer, error) {
	if c.Op != opRead && c.Op != opStat && c.Op != opCreate {
		return r.taking.Call(ctx, c)
	}
	var q request
	if err := decode(c.Head, &q); err != nil {
		return rpc.Answer{}, err
	}
	d := r.l.Ticketed(drive.Info{ID: q.Drive}, drive.Ticket{Drive: q.Drive, Number: q.Open})
	if c.Op == opRead {
		return readWithTicket(ctx, d, &q, c)
	}
	a, err := r.answer(ctx, d, &q, c.Op)
	if err != nil {
		return rpc.Answer{}, err
	}
	head, err := encode(a)
	return rpc.Answer{Head: head}, err
}

func (r redeeming) answer(ctx context.Context, d drive.Drive, q *request, op uint16) (*answer, error) {
	if op == opStat {
		b, err := d.Stat(ctx, q.Name)
		return &answer{Blobs: []drive.Blob{b}}, err
	}
	w, err := d.Create(context.WithoutCancel(ctx), q.Name, q.Size) // the writer outlives the call
	if err != nil {
		return nil, err
	}
	return r.add(w)
}

func readWithTicket(ctx context.Context, d drive.Drive, q *request, c *rpc.Call) (rpc.Answer, error) {
	if q.Size < 0 || q.Size > pieceOfBytes {
		return rpc.Answer{}, fsapi.Errorf(fsapi.Invalid, "read %s: %d bytes at a time", q.Name, q.Size)
	}
	p := c.Room(int(q.Size))
	n, err := d.ReadAt(ctx, q.Name, q.Off, p)
	if errors.Is(err, io.EOF) {
		err = nil // fewer bytes say it
	}
	return rpc.Answer{Data: p[:n]}, err
}
