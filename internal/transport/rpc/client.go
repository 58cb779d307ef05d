package rpc

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Versions are those of the messages that a program understands, the lowest and the highest.
type Versions struct{ Min, Max uint16 }

// common is the highest version that both understand.
func (v Versions) common(o Versions) (uint16, bool) {
	n := min(v.Max, o.Max)
	return n, n >= max(v.Min, o.Min)
}

// Client is the calling end of a connection. Safe for concurrent use.
type Client struct {
	w      *wire
	notice func(op uint16, head []byte)
	done   chan struct{}

	mu    sync.Mutex
	calls map[uint64]*pending // guarded by mu
	last  uint64              // guarded by mu
	err   error               // why the connection has ended; guarded by mu
}

// pending is a call without its answer.
type pending struct {
	into []byte             // for the data of the answer
	room func(n int) []byte // makes into; nil: it is there
	done chan struct{}      // closed when what follows is valid
	head []byte
	n    int // bytes of data
	err  error
}

// Connect shakes hands over a connection, which the Client owns from then on, also where there is
// an error. hello is a message for the server; welcome is what it answered. notice gets the
// server's notices, in order, before any answer that was sent after them; it must return soon.
func Connect(ctx context.Context, c net.Conn, v Versions, hello []byte, notice func(op uint16, head []byte)) (cl *Client, welcome []byte, err error) {
	defer func() {
		if err != nil {
			_ = c.Close()
		}
	}()
	w := newWire(c)
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer stop()
	limit := time.AfterFunc(handshake, func() { _ = c.Close() })
	defer limit.Stop()
	head := binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, v.Min), v.Max)
	if err := w.send(frame{kind: kindHello}, append(head, hello...), nil); err != nil {
		return nil, nil, lost(err)
	}
	f, err := readFrame(w.in)
	if err == nil {
		welcome, err = readHead(w.in, &f)
	}
	switch {
	case ctx.Err() != nil:
		return nil, nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "connect")
	case err != nil && fsapi.KindOf(err) == fsapi.Invalid:
		return nil, nil, err
	case err != nil:
		return nil, nil, lost(err)
	case f.kind == kindFailure:
		return nil, nil, f.failure(welcome)
	case f.kind != kindWelcome || f.data != 0:
		return nil, nil, fsapi.Errorf(fsapi.Invalid, "the server does not speak Strake's protocol")
	}
	cl = &Client{w: w, notice: notice, done: make(chan struct{}), calls: map[uint64]*pending{}}
	go cl.read()
	go cl.ping(Silence / 6)
	return cl, welcome, nil
}

func lost(err error) error { return fmt.Errorf("%w: %w", ErrBroken, err) }

// Done is closed when the connection has ended.
func (c *Client) Done() <-chan struct{} { return c.done }

// Alert has the connection count as lost after another time without a byte than Silence, as where
// somebody else could answer. For connections on which no large frames hold up others.
func (c *Client) Alert(silence time.Duration) {
	c.w.silence.Store(int64(silence))
	_ = c.w.conn.SetReadDeadline(time.Now().Add(silence)) // an error ends the reader, too
	go c.ping(silence / 6)
}

// Close ends the connection, and the calls under way with ErrBroken.
func (c *Client) Close() {
	_ = c.w.conn.Close()
	<-c.done
}

// Call sends a call and waits for its answer, whose data is put into into; n is how much of it
// there is. What the server refuses is an error of the kind it gave. ErrBroken where the connection ended,
// and an error of ctx where that ended, which the server is told: then too the call may have been
// carried out. head and data belong to the caller again when it returns, and so does into.
func (c *Client) Call(ctx context.Context, op uint16, head, data, into []byte) (answer []byte, n int, err error) {
	p := &pending{into: into, done: make(chan struct{})}
	err = c.call(ctx, op, head, data, p)
	return p.head, p.n, err
}

// Pass is Call for who passes an answer on, whatever its size: room gives the memory for its data.
// No further answer is read while room runs: give it Call.PassRoom.
func (c *Client) Pass(ctx context.Context, op uint16, head, data []byte, room func(n int) []byte) (Answer, error) {
	p := &pending{room: room, done: make(chan struct{})}
	if err := c.call(ctx, op, head, data, p); err != nil {
		return Answer{}, err
	}
	return Answer{Head: p.head, Data: p.into[:p.n]}, nil
}

func (c *Client) call(ctx context.Context, op uint16, head, data []byte, p *pending) (err error) {
	if len(head) > MaxHead || len(data) > MaxData {
		return fsapi.Errorf(fsapi.TooBig, "a call of %d and %d bytes: %d are the most", len(head), len(data), MaxData)
	}
	f := frame{kind: kindCall, op: op}
	if end, ok := ctx.Deadline(); ok {
		f.timeout = millis(time.Until(end))
	}
	if f.id, err = c.begin(p); err != nil {
		return err
	}
	if err := c.w.send(f, head, data); err != nil {
		c.end(lost(err))
	}
	select {
	case <-p.done:
	case <-ctx.Done():
		if c.forget(f.id) {
			_ = c.w.send(frame{kind: kindCancel, id: f.id}, nil, nil)
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the server")
		}
		<-p.done // the answer is being read
	}
	if k := fsapi.KindOf(p.err); p.err != nil && (k == fsapi.Interrupted || k == fsapi.TimedOut) && overdue(ctx) {
		<-ctx.Done() // the server's timer was faster: callers ask ctx why their wait ended
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the server")
	}
	return p.err
}

func overdue(ctx context.Context) bool {
	end, ok := ctx.Deadline()
	return ok && !time.Now().Before(end)
}

// Notify sends a notice.
func (c *Client) Notify(op uint16, head []byte) error {
	if err := c.w.send(frame{kind: kindNotice, op: op}, head, nil); err != nil {
		return lost(err)
	}
	return nil
}

func (c *Client) begin(p *pending) (uint64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return 0, c.err
	}
	c.last++
	c.calls[c.last] = p
	return c.last, nil
}

// forget gives up a call, and reports whether its answer had not begun to come.
func (c *Client) forget(id uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, ok := c.calls[id]
	delete(c.calls, id)
	return ok
}

// take is the call that an answer is for; nil: it was given up.
func (c *Client) take(id uint64) *pending {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.calls[id]
	delete(c.calls, id)
	return p
}

// end ends everything with an error.
func (c *Client) end(err error) {
	_ = c.w.conn.Close()
	c.mu.Lock()
	if c.err == nil {
		c.err = err
	}
	calls := c.calls
	c.calls = map[uint64]*pending{}
	err = c.err
	c.mu.Unlock()
	for _, p := range calls {
		p.err = err
		close(p.done)
	}
}

// read takes what the server sends until the connection ends.
func (c *Client) read() {
	defer close(c.done)
	for {
		f, err := readFrame(c.w.in)
		if err == nil {
			err = c.got(&f)
		}
		if err != nil {
			c.end(lost(err))
			return
		}
	}
}

func (c *Client) got(f *frame) error {
	head, err := readHead(c.w.in, f)
	if err != nil {
		return err
	}
	switch f.kind {
	case kindPong:
		return nil
	case kindNotice:
		if c.notice != nil {
			c.notice(f.op, head)
		}
		return nil
	case kindAnswer, kindFailure:
	default:
		return errors.New("a frame that no server sends")
	}
	p := c.take(f.id)
	if p == nil {
		_, err := io.CopyN(io.Discard, c.w.in, int64(f.data))
		return err
	}
	defer close(p.done)
	if f.kind == kindFailure {
		p.err = f.failure(head)
		return nil
	}
	if p.room != nil && f.data > 0 {
		p.into = p.room(f.data)
	}
	if f.data > len(p.into) {
		p.err = lost(errors.New("an answer with more data than was asked for"))
		return p.err
	}
	if _, err := io.ReadFull(c.w.in, p.into[:f.data]); err != nil {
		p.err = lost(err)
		return err
	}
	p.head, p.n = head, f.data
	return nil
}

// ping keeps the connection from being silent.
func (c *Client) ping(every time.Duration) {
	t := time.NewTicker(every)
	defer t.Stop()
	for {
		select {
		case <-c.done:
			return
		case <-t.C:
		}
		c.w.ping()
	}
}
