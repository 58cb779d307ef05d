package ninep

import (
	"bufio"
	"context"
	"io"
	"net"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/transport/window"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
)

const (
	// clientTimeout limits the wait for the first message, for the rest of a message and for sending a reply,
	// and is also the TCP keep-alive timeout. It is long because clients cannot resume a session, but finite
	// because a dead client may hold locks.
	clientTimeout = 5 * time.Minute
	// MaxMessage and minMessage bound the msize that Tversion negotiates, in bytes.
	MaxMessage = 8 << 20
	minMessage = 4 << 10
	// maxControlMessage limits the body of any request but Twrite, in bytes. It fits two names of maximum
	// length.
	maxControlMessage = 132 << 10
	// maxFlushes bounds how many Tflush may wait for one request.
	maxFlushes = 16
)

// conn is one client connection. A single goroutine reads requests and hands them to workers, which reply in
// any order. Every request gets its reply, even a flushed one, and an Rflush never precedes the reply to its
// oldtag.
type conn struct {
	*stream.Conn
	d       *Door
	window  *window.Window
	fids    fidTable
	running sync.WaitGroup // requests in flight

	// These belong to the reading goroutine.
	in    *bufio.Reader
	body  []byte
	msize uint32 // 0 until Tversion succeeds; changes only while no requests are in flight

	out   sync.Mutex // held while a message is sent
	reply []byte     // guarded by out

	mu        sync.Mutex
	inFlight  map[uint16]*request // by tag; guarded by mu
	waiting   int                 // requests that are waiting for a lock; guarded by mu
	mounts    []string            // the attached paths, sorted; guarded by mu
	rootMount string              // the path of the last attach by root; guarded by mu
}

func newConn(d *Door, sc *stream.Conn) *conn {
	c := &conn{Conn: sc, d: d, window: d.pool.Window(), in: bufio.NewReaderSize(sc, 32<<10), inFlight: map[uint16]*request{}}
	c.fids.init(&d.fids)
	return c
}

// Serve handles requests until the connection ends. It then cancels lock requests, lets all others finish,
// and clunks all fids.
func (c *conn) Serve() error {
	defer context.AfterFunc(c.d.net.Context(), func() { c.interrupt(func(*request) bool { return true }) })()
	if t, ok := c.Conn.Conn.(*net.TCPConn); ok {
		_ = t.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: clientTimeout / 5, Interval: clientTimeout / 10, Count: 8})
	}
	c.SetReadTimeout(clientTimeout)
	var err error
	for err == nil {
		err = c.readRequest()
	}
	c.reset(func(r *request) bool { return r.in.Type() == ninep.TypeTlock })
	return err
}

// reset ends the session: it cancels the requests that match, waits for all requests, and clunks all fids.
func (c *conn) reset(match func(*request) bool) {
	c.interrupt(match)
	c.running.Wait()
	c.fids.clear()
}

// interrupt cancels the requests in flight that match.
func (c *conn) interrupt(match func(*request) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.inFlight {
		if match(r) {
			r.cancel()
		}
	}
}

// readRequest reads one request and starts it. Any error is fatal for the connection.
func (c *conn) readRequest() error {
	var b [ninep.HeaderSize]byte
	if _, err := io.ReadFull(c.in, b[:]); err != nil {
		return err
	}
	h, err := ninep.ParseHeader(b[:])
	if err != nil {
		return err
	}
	if limit := max(c.msize, minMessage); h.Size > limit {
		return fsapi.Errorf(fsapi.TooBig, "message of %d bytes exceeds the limit of %d", h.Size, limit)
	}
	if c.msize == 0 && h.Type != ninep.TypeTversion {
		return fsapi.Errorf(fsapi.Invalid, "message of type %d before Tversion", h.Type)
	}
	rest := int(h.Size) - ninep.HeaderSize
	if c.in.Buffered() < rest {
		c.SetReadTimeout(clientTimeout)
		defer c.SetReadTimeout(0)
	}
	if h.Type == ninep.TypeTwrite {
		return c.readTwrite(h, rest)
	}
	if rest > maxControlMessage {
		if _, err := c.in.Discard(rest); err != nil {
			return err
		}
		return c.sendError(h.Tag, ninep.ENAMETOOLONG)
	}
	if cap(c.body) < rest {
		c.body = make([]byte, max(rest, 4<<10))
	}
	if _, err := io.ReadFull(c.in, c.body[:rest]); err != nil {
		return err
	}
	m := ninep.New(h.Type)
	if m == nil || h.Type&1 == 1 { // odd types are R-messages
		return c.sendError(h.Tag, ninep.EOPNOTSUPP)
	}
	if ninep.Parse(c.body[:rest], m) != nil {
		return c.sendError(h.Tag, ninep.EINVAL)
	}
	switch m := m.(type) {
	case *ninep.Tversion:
		return c.version(h.Tag, m)
	case *ninep.Tflush:
		return c.flush(h.Tag, m.OldTag)
	}
	r, err := c.newRequest(h.Tag, m)
	if err != nil {
		return err
	}
	if n := r.replyBufferSize(); n > 0 {
		r.buffer = c.window.Take(n)
	}
	c.start(r)
	return nil
}

// start runs r on a worker.
func (c *conn) start(r *request) {
	c.running.Add(1)
	c.d.workers.Do(func() {
		defer c.running.Done()
		r.serve()
	})
}

// version implements Tversion, which aborts any current session and starts a new one.
func (c *conn) version(tag uint16, m *ninep.Tversion) error {
	c.reset(func(*request) bool { return true })
	c.SetReadTimeout(0)
	if m.Msize < minMessage {
		c.msize = 0
		return c.sendError(tag, ninep.EINVAL)
	}
	out := ninep.Rversion{Msize: min(m.Msize, MaxMessage), Version: ninep.Version}
	c.msize = out.Msize
	if m.Version != ninep.Version {
		out.Version, c.msize = ninep.Unknown, 0
	}
	return c.send(tag, &out)
}

// newRequest waits for space in the window, and registers a request under its tag.
func (c *conn) newRequest(tag uint16, m ninep.Message) (*request, error) {
	c.window.Enter()
	r := &request{c: c, tag: tag, in: m}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inFlight[tag] != nil {
		c.window.Leave()
		return nil, fsapi.Errorf(fsapi.Invalid, "tag %d is already in use", tag)
	}
	c.inFlight[tag] = r
	return r, nil
}

// flush implements Tflush. If the old request is still in flight, flush cancels it and leaves Rflush to
// sendReply.
func (c *conn) flush(tag, old uint16) error {
	c.mu.Lock()
	r := c.inFlight[old]
	if r != nil {
		defer c.mu.Unlock()
		if len(r.flushes) == maxFlushes {
			return fsapi.Errorf(fsapi.Invalid, "too many Tflush requests for tag %d", old)
		}
		r.flushes = append(r.flushes, tag)
		r.cancel()
		return nil
	}
	c.mu.Unlock()
	return c.send(tag, &ninep.Rflush{})
}

// sendReply sends the encoded message data, or m if data is nil, followed by an Rflush for each Tflush of r.
// It frees the tag first, because the client may reuse it as soon as the reply arrives.
func (c *conn) sendReply(r *request, m ninep.Message, data []byte) {
	c.out.Lock()
	defer c.out.Unlock()
	c.mu.Lock()
	delete(c.inFlight, r.tag)
	flushes := r.flushes
	c.mu.Unlock()
	if data == nil {
		c.reply = ninep.Append(c.reply[:0], r.tag, m)
		data = c.reply
	}
	if c.transmit(data) != nil || len(flushes) == 0 {
		return
	}
	c.reply = c.reply[:0]
	for _, tag := range flushes {
		c.reply = ninep.Append(c.reply, tag, &ninep.Rflush{})
	}
	_ = c.transmit(c.reply)
}

// send replies to a message that was not registered as a request.
func (c *conn) send(tag uint16, m ninep.Message) error {
	c.out.Lock()
	defer c.out.Unlock()
	c.reply = ninep.Append(c.reply[:0], tag, m)
	return c.transmit(c.reply)
}

func (c *conn) sendError(tag uint16, e ninep.Errno) error {
	return c.send(tag, &ninep.Rlerror{Errno: e})
}

// transmit writes b, and closes the connection if that fails. REQUIRES c.out.
func (c *conn) transmit(b []byte) error {
	_ = c.SetWriteDeadline(time.Now().Add(clientTimeout))
	_, err := c.Write(b)
	if err != nil {
		_ = c.Close()
	}
	return err
}
