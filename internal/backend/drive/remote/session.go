package remote

import (
	"context"
	"errors"
	"io"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/dir"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/rpc"
)

// session is one connection of a leader. Safe for concurrent use.
type session struct {
	writers
	l *Server
}

var _ rpc.Handler = (*session)(nil)

// Notice implements rpc.Handler.
func (s *session) Notice(uint16, []byte) {}

// operation is a call of a drive that is open. change: it needs the leader's term.
type operation struct {
	change bool
	run    func(s *session, ctx context.Context, d *dir.Drive, q *request, c *rpc.Call) (*answer, []byte, error)
}

// operations are the calls of open drives.
var operations = map[uint16]operation{
	opCreate:   {true, (*session).create},
	opWrite:    {false, (*session).write}, // nothing can be seen before the Commit, which has the term
	opCommit:   {true, (*session).commit},
	opAbort:    {false, (*session).abort},
	opRead:     {false, (*session).read},
	opStat:     {false, (*session).stat},
	opBlobs:    {false, (*session).blobs},
	opDelete:   {true, (*session).delete},
	opCapacity: {false, (*session).capacity},
	opReplace:  {true, (*session).replace},
	opClaimed:  {true, (*session).claimed},
	opSettled:  {true, (*session).settled},

	opReadTicket:  {true, (*session).issueTicket},
	opWriteTicket: {true, (*session).issueTicket},
	opEndTicket:   {false, (*session).endTicket},
}

// Call implements rpc.Handler.
func (s *session) Call(ctx context.Context, c *rpc.Call) (rpc.Answer, error) {
	var q request
	if err := decode(c.Head, &q); err != nil {
		return rpc.Answer{}, err
	}
	a, data, err := s.answer(withClass(ctx, q.Class), &q, c)
	if err != nil || a == nil {
		return rpc.Answer{Data: data}, err
	}
	head, err := encode(a)
	return rpc.Answer{Head: head, Data: data}, err
}

func (s *session) answer(ctx context.Context, q *request, c *rpc.Call) (*answer, []byte, error) {
	if c.Op == opList {
		return &answer{Offers: s.l.Offers()}, nil, nil
	}
	d, offer, err := s.l.find(q.Drive)
	if err != nil {
		return nil, nil, err
	}
	if q.Look {
		return s.look(ctx, offer, q, c)
	}
	switch c.Op {
	case opOwner:
		owner, err := s.l.owner(offer)
		return &answer{Owner: owner, Idle: d.idle()}, nil, err
	case opHighest:
		return &answer{Term: d.fence.highest()}, nil, nil
	case opPermit:
		a, err := s.l.permit(d, q)
		return a, nil, err
	case opAttach:
		a, err := s.l.attach(d, offer, q)
		return a, nil, err
	case opRelease:
		return nil, nil, s.l.release(d, offer, q)
	}
	open, err := d.opened(q.Open)
	if err != nil {
		return nil, nil, err
	}
	if c.Op == opDetach {
		return nil, nil, d.close()
	}
	op, ok := operations[c.Op]
	if !ok {
		return nil, nil, fsapi.Errorf(fsapi.NotSupported, "this node has an older version of strake, which does not know call %d: install the same on all nodes", c.Op)
	}
	if op.change {
		leave, err := d.fence.enter(q.Term)
		if err != nil {
			return nil, nil, err
		}
		defer leave()
	}
	a, data, err := op.run(s, ctx, open, q, c)
	if errors.Is(err, fsapi.Closed) { // by who opened it anew meanwhile
		err = errReopen
	}
	return a, data, err
}

// look answers a call that only reads, beside whoever has the drive open.
func (s *session) look(ctx context.Context, o Offer, q *request, c *rpc.Call) (*answer, []byte, error) {
	if c.Op != opRead && c.Op != opStat && c.Op != opBlobs && c.Op != opCapacity {
		return nil, nil, fsapi.Errorf(fsapi.ReadOnly, "drive %s is open read-only here", o.Name)
	}
	d, err := dir.Open(dir.Options{FS: s.l.o.FS, Path: o.Path, Expect: o.ID, Name: o.Name, ReadOnly: true, Clock: s.l.o.Clock})
	if errors.Is(err, fsapi.NotExist) {
		err = fsapi.Errorf(fsapi.NoDevice, "%v", err) // not wrapped: no blob is missing
	}
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = d.Close() }() // nothing was written
	return operations[c.Op].run(s, ctx, d, q, c)
}

func (s *session) create(ctx context.Context, d *dir.Drive, q *request, _ *rpc.Call) (*answer, []byte, error) {
	w, err := d.Create(context.WithoutCancel(ctx), q.Name, q.Size) // the writer outlives the call
	if err != nil {
		return nil, nil, err
	}
	a, err := s.add(w)
	return a, nil, err
}

func (s *session) write(_ context.Context, _ *dir.Drive, q *request, c *rpc.Call) (*answer, []byte, error) {
	return nil, nil, s.writers.write(q, c.Data)
}

func (s *session) commit(ctx context.Context, _ *dir.Drive, q *request, _ *rpc.Call) (*answer, []byte, error) {
	return nil, nil, s.writers.commit(ctx, q)
}

func (s *session) abort(_ context.Context, _ *dir.Drive, q *request, _ *rpc.Call) (*answer, []byte, error) {
	s.writers.abort(q)
	return nil, nil, nil
}

func (s *session) read(ctx context.Context, d *dir.Drive, q *request, c *rpc.Call) (*answer, []byte, error) {
	if q.Size < 0 || q.Size > rpc.MaxData {
		return nil, nil, fsapi.Errorf(fsapi.Invalid, "read %s: %d bytes at a time", q.Name, q.Size)
	}
	p := c.Room(int(q.Size))
	n, err := d.ReadAt(ctx, q.Name, q.Off, p)
	if errors.Is(err, io.EOF) {
		err = nil // fewer bytes say it
	}
	return nil, p[:n], err
}

func (s *session) stat(ctx context.Context, d *dir.Drive, q *request, _ *rpc.Call) (*answer, []byte, error) {
	b, err := d.Stat(ctx, q.Name)
	return &answer{Blobs: []drive.Blob{b}}, nil, err
}

// blobs is a page of a listing: q.Name is the prefix.
func (s *session) blobs(ctx context.Context, d *dir.Drive, q *request, _ *rpc.Call) (*answer, []byte, error) {
	out := &answer{}
	err := d.List(ctx, q.Name, q.After, func(b drive.Blob) error {
		if len(out.Blobs) == pageOfBlobs {
			out.More = true
			return io.EOF
		}
		out.Blobs = append(out.Blobs, b)
		return nil
	})
	return out, nil, err
}

func (s *session) delete(ctx context.Context, d *dir.Drive, q *request, _ *rpc.Call) (*answer, []byte, error) {
	if q.Name != "" {
		return nil, nil, d.Delete(ctx, q.Name)
	}
	return nil, nil, d.DeleteMany(ctx, q.Names)
}

func (s *session) capacity(ctx context.Context, d *dir.Drive, _ *request, _ *rpc.Call) (*answer, []byte, error) {
	c, err := d.Capacity(ctx)
	return &answer{Capacity: &c}, nil, err
}

func (s *session) replace(ctx context.Context, d *dir.Drive, q *request, c *rpc.Call) (*answer, []byte, error) {
	return nil, nil, d.Replace(ctx, q.Name, c.Data)
}

func (s *session) claimed(ctx context.Context, d *dir.Drive, _ *request, _ *rpc.Call) (*answer, []byte, error) {
	return nil, nil, d.Claimed(ctx)
}

func (s *session) settled(_ context.Context, d *dir.Drive, _ *request, _ *rpc.Call) (*answer, []byte, error) {
	d.Settled()
	return nil, nil, nil
}
