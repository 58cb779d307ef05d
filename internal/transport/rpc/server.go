package rpc

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/stream"
)

// maxCalls is how many calls of one connection may be under way. Most of that many wait for locks.
const maxCalls = 1 << 14

// Call is a call as a server gets it. Its slices are valid until Handler.Call returns.
type Call struct {
	Op   uint16
	Head []byte
	Data []byte
	// Room gives memory for the answer's data, which stays the connection's.
	Room func(n int) []byte

	pool *share
	room []byte // what Room or PassRoom gave last
}

// PassRoom is Room for Client.Pass. It does not wait for the memory of other calls that are under way: their
// answers come after this one, so they would never end. It does wait for a client that takes no answers.
func (c *Call) PassRoom(n int) []byte {
	c.pool.put(c.room)
	c.room = c.pool.takeAfter(n, true)
	return c.room
}

// Answer is what a call led to. Its slices are read before the next call of Room.
type Answer struct{ Head, Data []byte }

// Handler is what a client talks to. Its methods are called concurrently.
type Handler interface {
	// Call carries out a call. ctx ends with its deadline, when the client cancels it, and with
	// the connection: then its cause is ErrBroken.
	Call(ctx context.Context, c *Call) (Answer, error)
	// Notice takes a notice. They come in order, and none is read meanwhile.
	Notice(op uint16, head []byte)
}

// Ender is a Handler that is told at once why the connection has ended; nil: the client has closed it. Calls may
// still be under way then.
type Ender interface{ Ended(err error) }

// Server is the answering end of a connection.
type Server struct {
	w      *wire
	pool   share
	ctx    context.Context
	cancel context.CancelCauseFunc
	crew   *stream.Crew

	mu    sync.Mutex
	calls map[uint64]context.CancelFunc // guarded by mu
}

// Accept shakes hands over a connection, which the Server owns from then on, also where there is
// an error. greet gets the client's message, and gives the handler and the answer, or the error that the client
// gets. Data of calls is put into memory of pool.
func Accept(c net.Conn, v Versions, pool *Pool, greet func(s *Server, hello []byte) (Handler, []byte, error)) (*Server, Handler, error) {
	w := newWire(c)
	limit := time.AfterFunc(handshake, func() { _ = c.Close() })
	defer limit.Stop()
	refuse := func(err error) error {
		op, head := failureOf(err)
		_ = w.send(frame{kind: kindFailure, op: op}, head, nil)
		_ = c.Close()
		return err
	}
	f, err := readFrame(w.in)
	var head []byte
	if err == nil && f.kind == kindHello && f.data == 0 && f.head >= 4 {
		head, err = readHead(w.in, &f)
	} else if err == nil {
		return nil, nil, refuse(fsapi.Errorf(fsapi.Invalid, "the client does not begin as it should"))
	}
	if err != nil {
		_ = c.Close()
		return nil, nil, lost(err)
	}
	theirs := Versions{binary.BigEndian.Uint16(head), binary.BigEndian.Uint16(head[2:])}
	version, ok := v.common(theirs)
	if !ok {
		older := "client"
		if theirs.Min > v.Max {
			older = "server"
		}
		return nil, nil, refuse(fsapi.Errorf(fsapi.NotSupported, "the %s is too old for the other end: install the same version of strake on both (the client speaks versions %d to %d, the server %d to %d)", older, theirs.Min, theirs.Max, v.Min, v.Max))
	}
	s := &Server{w: w, pool: share{p: pool}, crew: stream.NewCrew(), calls: map[uint64]context.CancelFunc{}}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	h, welcome, err := greet(s, head[4:])
	if err == nil {
		err = w.send(frame{kind: kindWelcome, op: version}, welcome, nil)
	}
	if err != nil {
		s.cancel(ErrBroken)
		return nil, nil, refuse(err)
	}
	return s, h, nil
}

// Notify sends a notice. Concurrent calls take turns.
func (s *Server) Notify(op uint16, head []byte) error {
	if err := s.w.send(frame{kind: kindNotice, op: op}, head, nil); err != nil {
		return lost(err)
	}
	return nil
}

// NotifyLater is Notify for a notice that may wait for the next answer, which must come soon.
func (s *Server) NotifyLater(op uint16, head []byte) error {
	s.w.senders.Add(1)
	defer s.w.senders.Add(-1)
	return s.Notify(op, head)
}

// Close cuts the connection. Serve then returns.
func (s *Server) Close() { _ = s.w.conn.Close() }

// Serve answers until the connection ends, and returns when no call is under way any more.
func (s *Server) Serve(h Handler) error {
	err := s.read(h)
	_ = s.w.conn.Close()
	s.cancel(ErrBroken)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	if e, ok := h.(Ender); ok {
		e.Ended(err)
	}
	s.crew.End()
	return err
}

func (s *Server) read(h Handler) error {
	for {
		f, err := readFrame(s.w.in)
		if err != nil {
			return err
		}
		head, err := readHead(s.w.in, &f)
		if err != nil {
			return err
		}
		switch f.kind {
		case kindCall:
			err = s.call(h, &f, head)
		case kindCancel:
			s.end(f.id)
		case kindNotice:
			h.Notice(f.op, head)
		case kindPing:
			err = s.w.send(frame{kind: kindPong}, nil, nil)
		default:
			err = fsapi.Errorf(fsapi.Invalid, "a frame that no client sends")
		}
		if err != nil {
			return err
		}
	}
}

// call reads the data of a call and starts it.
func (s *Server) call(h Handler, f *frame, head []byte) error {
	var data []byte
	if f.data > 0 {
		data = s.pool.take(f.data)
		if _, err := io.ReadFull(s.w.in, data); err != nil {
			s.pool.put(data)
			return err
		}
	}
	ctx, err := s.begin(f)
	if err != nil {
		s.pool.put(data)
		op, text := failureOf(err)
		return s.w.send(frame{kind: kindFailure, id: f.id, op: op}, text, nil)
	}
	id, op := f.id, f.op
	s.crew.Do(func() { s.run(ctx, h, id, &Call{Op: op, Head: head, Data: data, pool: &s.pool}) })
	return nil
}

func (s *Server) begin(f *frame) (context.Context, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.calls) >= maxCalls {
		return nil, fsapi.Errorf(fsapi.Busy, "%d calls of this client are under way", maxCalls)
	}
	if s.calls[f.id] != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "call %d is under way already", f.id)
	}
	ctx, cancel := context.WithCancel(s.ctx)
	if f.timeout > 0 {
		inner := cancel
		var end context.CancelFunc
		ctx, end = context.WithTimeout(ctx, time.Duration(f.timeout)*time.Millisecond)
		cancel = func() { end(); inner() }
	}
	s.calls[f.id] = cancel
	return ctx, nil
}

func (s *Server) end(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if cancel := s.calls[id]; cancel != nil {
		cancel()
	}
}

// run carries out a call and answers it.
func (s *Server) run(ctx context.Context, h Handler, id uint64, c *Call) {
	c.Room = func(n int) []byte {
		s.pool.put(c.room)
		c.room = s.pool.take(n)
		return c.room
	}
	a, err := h.Call(ctx, c)
	f := frame{kind: kindAnswer, id: id}
	if err == nil && (len(a.Head) > MaxHead || len(a.Data) > MaxData) {
		err = fsapi.Errorf(fsapi.TooBig, "an answer of %d and %d bytes", len(a.Head), len(a.Data))
	}
	if err != nil {
		f.kind = kindFailure
		f.op, a.Head = failureOf(err)
		a.Data = nil
	}
	s.pool.put(c.Data)
	s.mu.Lock()
	s.calls[id]()
	delete(s.calls, id)
	s.mu.Unlock()
	if c.room != nil {
		s.pool.sending.Add(1)
		defer s.pool.put(c.room)
		defer s.pool.sending.Add(-1)
	}
	_ = s.w.send(f, a.Head, a.Data) // else the connection has ended, which its reader finds
}
