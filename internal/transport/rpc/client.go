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

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Versions is the range of protocol versions that a program supports.
type Versions struct{ Min, Max uint16 }

// negotiate returns the highest version in both ranges.
func (v Versions) negotiate(o Versions) (uint16, bool) {
	n := min(v.Max, o.Max)
	return n, n >= max(v.Min, o.Min)
}

// Client multiplexes calls over one connection. Each call completes exactly once, and its buffers are not touched after
// it returns. The client never retries or reconnects. Safe for concurrent use.
type Client struct {
	frames   *frameConn
	onNotice func(op uint16, head []byte)
	done     chan struct{}

	mu     sync.Mutex
	calls  map[uint64]*pendingCall // guarded by mu
	lastID uint64                  // guarded by mu
	err    error                   // why the connection has ended; guarded by mu
}

// pendingCall is a call that awaits its reply.
type pendingCall struct {
	into  []byte             // receives the reply's data
	alloc func(n int) []byte // if set, allocates into
	done  chan struct{}      // closed when the fields below are valid
	head  []byte
	n     int // bytes of data
	err   error
}

// Connect performs the handshake, sending hello and returning the server's welcome. It takes ownership of c, even on error. notice
// receives the server's notices in order, before any reply that was sent after them; it must return quickly.
func Connect(ctx context.Context, c net.Conn, v Versions, hello []byte, notice func(op uint16, head []byte)) (cl *Client, welcome []byte, err error) {
	defer func() {
		if err != nil {
			_ = c.Close()
		}
	}()
	w := newFrameConn(c)
	stop := context.AfterFunc(ctx, func() { _ = c.Close() })
	defer stop()
	limit := time.AfterFunc(handshakeTimeout, func() { _ = c.Close() })
	defer limit.Stop()
	head := binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(nil, v.Min), v.Max)
	if err := w.send(frameHeader{kind: kindHello}, append(head, hello...), nil); err != nil {
		return nil, nil, brokenError(err)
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
		return nil, nil, brokenError(err)
	case f.kind == kindFailure:
		return nil, nil, decodeFailure(&f, welcome)
	case f.kind != kindWelcome || f.dataLen != 0:
		return nil, nil, fsapi.Errorf(fsapi.Invalid, "the server does not speak Strake's protocol")
	}
	cl = &Client{frames: w, onNotice: notice, done: make(chan struct{}), calls: map[uint64]*pendingCall{}}
	go cl.readLoop()
	go cl.pingLoop(pingInterval)
	return cl, welcome, nil
}

func brokenError(err error) error { return fmt.Errorf("%w: %w", ErrBroken, err) }

// Done is closed when the connection has ended.
func (c *Client) Done() <-chan struct{} { return c.done }

// SetIdleTimeout replaces IdleTimeout, for example to fail over sooner. Use it only on connections without large frames.
func (c *Client) SetIdleTimeout(timeout time.Duration) {
	c.frames.idleTimeout.Store(int64(timeout))
	_ = c.frames.conn.SetReadDeadline(time.Now().Add(timeout)) // an error ends the reader, too
	go c.pingLoop(timeout / 6)
}

// Close closes the connection. Calls in flight fail with ErrBroken.
func (c *Client) Close() {
	_ = c.frames.conn.Close()
	<-c.done
}

// Call sends a call and waits for the reply, whose n bytes of data it reads into into. A server's error keeps its
// fsapi.Kind. Call returns ErrBroken if the connection ends, or ctx's error, after sending a cancellation; in both
// cases the call may have been executed. It retains none of the slices.
func (c *Client) Call(ctx context.Context, op uint16, head, data, into []byte) (reply []byte, n int, err error) {
	p := &pendingCall{into: into, done: make(chan struct{})}
	err = c.roundTrip(ctx, op, head, data, p)
	return p.head, p.n, err
}

// Forward is like Call for a proxy, which does not know the reply's size: alloc supplies the buffer. No other reply is
// read while alloc runs, so pass Call.ForwardBuffer.
//
// If ctx ends with the cause ErrBroken, Forward closes the connection instead of cancelling the call. The proxy's client
// will resend it, and must not get the cached reply to a cancellation that it never asked for.
func (c *Client) Forward(ctx context.Context, op uint16, head, data []byte, alloc func(n int) []byte) (Reply, error) {
	p := &pendingCall{alloc: alloc, done: make(chan struct{})}
	if err := c.roundTrip(ctx, op, head, data, p); err != nil {
		return Reply{}, err
	}
	return Reply{Head: p.head, Data: p.into[:p.n]}, nil
}

func (c *Client) roundTrip(ctx context.Context, op uint16, head, data []byte, p *pendingCall) (err error) {
	if len(head) > MaxHead || len(data) > MaxData {
		return fsapi.Errorf(fsapi.TooBig, "a call of %d and %d bytes: the limit is %d", len(head), len(data), MaxData)
	}
	f := frameHeader{kind: kindCall, op: op}
	if end, ok := ctx.Deadline(); ok {
		f.arg = timeoutMillis(time.Until(end))
	}
	if f.id, err = c.registerCall(p); err != nil {
		return err
	}
	if err := c.frames.send(f, head, data); err != nil {
		c.failAll(brokenError(err))
	}
	select {
	case <-p.done:
	case <-ctx.Done():
		if forwarded := p.alloc != nil; forwarded && errors.Is(context.Cause(ctx), ErrBroken) {
			c.failAll(ErrBroken)
		}
		if c.abandonCall(f.id) {
			_ = c.frames.send(frameHeader{kind: kindCancel, id: f.id}, nil, nil)
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the server")
		}
		<-p.done // it has failed, or the reply is being read into the caller's buffer
	}
	if k := fsapi.KindOf(p.err); p.err != nil && (k == fsapi.Interrupted || k == fsapi.TimedOut) && deadlinePassed(ctx) {
		<-ctx.Done() // the server's timer fired first, but callers inspect ctx.Err
		return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for the server")
	}
	return p.err
}

func deadlinePassed(ctx context.Context) bool {
	end, ok := ctx.Deadline()
	return ok && !time.Now().Before(end)
}

// Notify sends a notice.
func (c *Client) Notify(op uint16, head []byte) error {
	if err := c.frames.send(frameHeader{kind: kindNotice, op: op}, head, nil); err != nil {
		return brokenError(err)
	}
	return nil
}

func (c *Client) registerCall(p *pendingCall) (uint64, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.err != nil {
		return 0, c.err
	}
	c.lastID++
	c.calls[c.lastID] = p
	return c.lastID, nil
}

// abandonCall unregisters a call. It returns false if the reader has already taken it.
func (c *Client) abandonCall(id uint64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	_, ok := c.calls[id]
	delete(c.calls, id)
	return ok
}

// takeCall unregisters and returns a call, or nil if it was abandoned.
func (c *Client) takeCall(id uint64) *pendingCall {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.calls[id]
	delete(c.calls, id)
	return p
}

// failAll closes the connection, and fails all pending and future calls.
func (c *Client) failAll(err error) {
	_ = c.frames.conn.Close()
	c.mu.Lock()
	if c.err == nil {
		c.err = err
	}
	calls := c.calls
	c.calls = map[uint64]*pendingCall{}
	err = c.err
	c.mu.Unlock()
	for _, p := range calls {
		p.err = err
		close(p.done)
	}
}

func (c *Client) readLoop() {
	defer close(c.done)
	for {
		f, err := readFrame(c.frames.in)
		if err == nil {
			err = c.handleFrame(&f)
		}
		if err != nil {
			c.failAll(brokenError(err))
			return
		}
	}
}

func (c *Client) handleFrame(f *frameHeader) error {
	head, err := readHead(c.frames.in, f)
	if err != nil {
		return err
	}
	switch f.kind {
	case kindPong:
		return nil
	case kindNotice:
		if c.onNotice != nil {
			c.onNotice(f.op, head)
		}
		return nil
	case kindReply, kindFailure:
	default:
		return errors.New("unexpected frame type from the server")
	}
	p := c.takeCall(f.id)
	if p == nil {
		_, err := io.CopyN(io.Discard, c.frames.in, int64(f.dataLen))
		return err
	}
	defer close(p.done)
	if f.kind == kindFailure {
		p.err = decodeFailure(f, head)
		return nil
	}
	if p.alloc != nil && f.dataLen > 0 {
		p.into = p.alloc(f.dataLen)
	}
	if f.dataLen > len(p.into) {
		p.err = brokenError(errors.New("the reply has more data than was requested"))
		return p.err
	}
	if _, err := io.ReadFull(c.frames.in, p.into[:f.dataLen]); err != nil {
		p.err = brokenError(err)
		return err
	}
	p.head, p.n = head, f.dataLen
	return nil
}

// pingLoop keeps an idle connection from timing out.
func (c *Client) pingLoop(every time.Duration) {
	for {
		select {
		case <-c.done:
			return
		case <-clock.Aligned(clock.Real).After(every):
		}
		c.frames.keepAlive(kindPing)
	}
}
