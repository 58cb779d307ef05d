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

// maxCalls bounds a connection's calls in flight. It is high because calls may wait for file locks.
const maxCalls = 1 << 14

// Call is an incoming call. Its slices are valid until Handler.Call returns.
type Call struct {
	Op   uint16
	Head []byte
	Data []byte
	// ReplyBuffer returns a pooled buffer for the reply's data. The connection owns it.
	ReplyBuffer func(n int) []byte

	pool     *poolShare
	replyBuf []byte // the last result of ReplyBuffer or ForwardBuffer
}

// ForwardBuffer is ReplyBuffer for Client.Forward. It does not wait for the buffers of other calls in flight, whose
// replies are queued behind this one: that would deadlock. It does wait for a client that reads no replies.
func (c *Call) ForwardBuffer(n int) []byte {
	c.pool.put(c.replyBuf)
	c.replyBuf = c.pool.takeAfter(n, true)
	return c.replyBuf
}

// Reply is a call's result. Its slices must stay valid until it has been sent.
type Reply struct{ Head, Data []byte }

// Handler serves one client. Its methods are called concurrently.
type Handler interface {
	// Call executes a call. ctx ends at the call's deadline, when the client cancels it, or with cause ErrBroken when
	// the connection ends.
	Call(ctx context.Context, c *Call) (Reply, error)
	// Notice handles a one-way message. Notices arrive in order, and the connection is not read meanwhile.
	Notice(op uint16, head []byte)
}

// DisconnectHandler is a Handler that is notified as soon as the connection ends, while calls may still be running. err
// is nil if the client closed it.
type DisconnectHandler interface{ Disconnected(err error) }

// Server serves one connection. It runs calls concurrently and sends one reply or failure for each.
type Server struct {
	frames  *frameConn
	pool    poolShare
	ctx     context.Context
	cancel  context.CancelCauseFunc
	workers *stream.WorkerPool

	mu    sync.Mutex
	calls map[uint64]context.CancelFunc // guarded by mu
}

// Accept performs the handshake. It takes ownership of c, even on error. onHello receives the client's message, and
// returns the handler and the welcome, or an error for the client. Call data is allocated from pool.
func Accept(c net.Conn, v Versions, pool *Pool, onHello func(s *Server, hello []byte) (Handler, []byte, error)) (*Server, Handler, error) {
	w := newFrameConn(c)
	limit := time.AfterFunc(handshakeTimeout, func() { _ = c.Close() })
	defer limit.Stop()
	refuse := func(err error) error {
		f, head := encodeFailure(0, err)
		_ = w.send(f, head, nil)
		_ = c.Close()
		return err
	}
	f, err := readFrame(w.in)
	var head []byte
	if err == nil && f.kind == kindHello && f.dataLen == 0 && f.headLen >= 4 {
		head, err = readHead(w.in, &f)
	} else if err == nil {
		return nil, nil, refuse(fsapi.Errorf(fsapi.Invalid, "invalid RPC handshake from the client"))
	}
	if err != nil {
		_ = c.Close()
		return nil, nil, brokenError(err)
	}
	theirs := Versions{binary.BigEndian.Uint16(head), binary.BigEndian.Uint16(head[2:])}
	version, ok := v.negotiate(theirs)
	if !ok {
		older := "client"
		if theirs.Min > v.Max {
			older = "server"
		}
		return nil, nil, refuse(fsapi.Errorf(fsapi.NotSupported, "the %s is too old for the other end: install the same version of strake on both (the client speaks versions %d to %d, the server %d to %d)", older, theirs.Min, theirs.Max, v.Min, v.Max))
	}
	s := &Server{frames: w, pool: poolShare{p: pool}, workers: stream.NewWorkerPool(), calls: map[uint64]context.CancelFunc{}}
	s.ctx, s.cancel = context.WithCancelCause(context.Background())
	h, welcome, err := onHello(s, head[4:])
	if err == nil {
		err = w.send(frameHeader{kind: kindWelcome, op: version}, welcome, nil)
	}
	if err != nil {
		s.cancel(ErrBroken)
		return nil, nil, refuse(err)
	}
	return s, h, nil
}

// Notify sends a notice. Safe for concurrent use.
func (s *Server) Notify(op uint16, head []byte) error {
	if err := s.frames.send(frameHeader{kind: kindNotice, op: op}, head, nil); err != nil {
		return brokenError(err)
	}
	return nil
}

// NotifyLater is like Notify, but does not flush. The caller must send a reply soon.
func (s *Server) NotifyLater(op uint16, head []byte) error {
	s.frames.senders.Add(1)
	defer s.frames.senders.Add(-1)
	return s.Notify(op, head)
}

// Close cuts the connection. Serve then returns.
func (s *Server) Close() { _ = s.frames.conn.Close() }

// Serve handles calls until the connection ends, and then waits for those in flight.
func (s *Server) Serve(h Handler) error {
	err := s.readLoop(h)
	_ = s.frames.conn.Close()
	s.cancel(ErrBroken)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	if e, ok := h.(DisconnectHandler); ok {
		e.Disconnected(err)
	}
	s.workers.Close()
	return err
}

func (s *Server) readLoop(h Handler) error {
	for {
		f, err := readFrame(s.frames.in)
		if err != nil {
			return err
		}
		head, err := readHead(s.frames.in, &f)
		if err != nil {
			return err
		}
		switch f.kind {
		case kindCall:
			err = s.startCall(h, &f, head)
		case kindCancel:
			s.cancelCall(f.id)
		case kindNotice:
			h.Notice(f.op, head)
		case kindPing:
			err = s.frames.send(frameHeader{kind: kindPong}, nil, nil)
		default:
			err = fsapi.Errorf(fsapi.Invalid, "unexpected frame type from the client")
		}
		if err != nil {
			return err
		}
	}
}

// startCall reads the data of a call and starts it.
func (s *Server) startCall(h Handler, f *frameHeader, head []byte) error {
	var data []byte
	if f.dataLen > 0 {
		data = s.pool.take(f.dataLen)
		if _, err := io.ReadFull(&uploadReader{s.frames, time.Now()}, data); err != nil {
			s.pool.put(data)
			return err
		}
	}
	ctx, err := s.registerCall(f)
	if err != nil {
		s.pool.put(data)
		failure, text := encodeFailure(f.id, err)
		return s.frames.send(failure, text, nil)
	}
	id, op := f.id, f.op
	s.workers.Do(func() { s.runCall(ctx, h, id, &Call{Op: op, Head: head, Data: data, pool: &s.pool}) })
	return nil
}

func (s *Server) registerCall(f *frameHeader) (context.Context, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.calls) >= maxCalls {
		return nil, fsapi.Errorf(fsapi.Busy, "%d calls of this client are under way", maxCalls)
	}
	if s.calls[f.id] != nil {
		return nil, fsapi.Errorf(fsapi.Invalid, "call %d is under way already", f.id)
	}
	ctx, cancel := context.WithCancel(s.ctx)
	if f.arg > 0 {
		inner := cancel
		var end context.CancelFunc
		ctx, end = context.WithTimeout(ctx, time.Duration(f.arg)*time.Millisecond)
		cancel = func() { end(); inner() }
	}
	s.calls[f.id] = cancel
	return ctx, nil
}

func (s *Server) cancelCall(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if cancel := s.calls[id]; cancel != nil {
		cancel()
	}
}

// runCall executes a call and sends its reply.
func (s *Server) runCall(ctx context.Context, h Handler, id uint64, c *Call) {
	c.ReplyBuffer = func(n int) []byte {
		s.pool.put(c.replyBuf)
		c.replyBuf = s.pool.take(n)
		return c.replyBuf
	}
	a, err := h.Call(ctx, c)
	f := frameHeader{kind: kindReply, id: id}
	if err == nil && (len(a.Head) > MaxHead || len(a.Data) > MaxData) {
		err = fsapi.Errorf(fsapi.TooBig, "an answer of %d and %d bytes", len(a.Head), len(a.Data))
	}
	if err != nil {
		f, a.Head = encodeFailure(id, err)
		a.Data = nil
	}
	s.pool.put(c.Data)
	s.mu.Lock()
	s.calls[id]()
	delete(s.calls, id)
	s.mu.Unlock()
	if c.replyBuf != nil {
		s.pool.sending.Add(1)
		defer s.pool.put(c.replyBuf)
		defer s.pool.sending.Add(-1)
	}
	_ = s.frames.send(f, a.Head, a.Data) // on failure, readLoop sees the closed connection
}
