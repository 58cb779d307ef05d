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
	// patience is how long a client may take to begin, to send the rest of a message, or to take
	// a reply, and how long a machine may be away. It is long because clients do not come back to
	// a session, and not longer because they have locks.
	patience = 5 * time.Minute
	// MaxMessage and minMessage bound what Tversion can agree on, in bytes.
	MaxMessage = 8 << 20
	minMessage = 4 << 10
	// maxNames is the most bytes of a message that has no data: two names as long as the
	// protocol can have them.
	maxNames = 132 << 10
	// maxFlushes bounds how many Tflush may wait for one request.
	maxFlushes = 16
)

// conn is a connection from its first byte to its last.
type conn struct {
	*stream.Conn
	d      *Door
	window *window.Window
	fids   fids
	run    sync.WaitGroup // requests

	// Of the goroutine that reads requests.
	in    *bufio.Reader
	body  []byte
	msize uint32 // bytes of a message; 0: there is no session yet. It changes only while there are no requests

	out   sync.Mutex // held while a message is sent
	reply []byte     // guarded by out

	mu        sync.Mutex
	under     map[uint16]*request // those under way, by tag; guarded by mu
	waiting   int                 // of these that wait for a lock; guarded by mu
	mounts    []string            // what was attached to, sorted; guarded by mu
	rootMount string              // the path that its root has attached to last; guarded by mu
}

func newConn(d *Door, sc *stream.Conn) *conn {
	c := &conn{Conn: sc, d: d, window: d.pool.Window(), in: bufio.NewReaderSize(sc, 32<<10), under: map[uint16]*request{}}
	c.fids.init(&d.fids)
	return c
}

// Serve answers requests until the client leaves, and those under way before it returns.
func (c *conn) Serve() error {
	defer context.AfterFunc(c.d.net.Context(), func() { c.interrupt(func(*request) bool { return true }) })()
	if t, ok := c.Conn.Conn.(*net.TCPConn); ok {
		_ = t.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: patience / 5, Interval: patience / 10, Count: 8})
	}
	c.Within(patience)
	var err error
	for err == nil {
		err = c.next()
	}
	c.reset(func(r *request) bool { return r.in.Type() == ninep.TypeTlock })
	return err
}

// reset ends the session. Requests are interrupted where which says so.
func (c *conn) reset(which func(*request) bool) {
	c.interrupt(which)
	c.run.Wait()
	c.fids.clear()
}

// interrupt ends the waiting of requests.
func (c *conn) interrupt(which func(*request) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.under {
		if which(r) {
			r.cancel()
		}
	}
}

// next reads a request and starts it. The error says that the connection cannot go on.
func (c *conn) next() error {
	var b [ninep.HeaderSize]byte
	if _, err := io.ReadFull(c.in, b[:]); err != nil {
		return err
	}
	h, err := ninep.ParseHeader(b[:])
	if err != nil {
		return err
	}
	if most := max(c.msize, minMessage); h.Size > most {
		return fsapi.Errorf(fsapi.TooBig, "a message of %d bytes, where %d are the most", h.Size, most)
	}
	if c.msize == 0 && h.Type != ninep.TypeTversion {
		return fsapi.Errorf(fsapi.Invalid, "a message of type %d before the version", h.Type)
	}
	rest := int(h.Size) - ninep.HeaderSize
	if c.in.Buffered() < rest {
		c.Within(patience)
		defer c.Within(0)
	}
	if h.Type == ninep.TypeTwrite {
		return c.write(h, rest)
	}
	if rest > maxNames {
		if _, err := c.in.Discard(rest); err != nil {
			return err
		}
		return c.refuse(h.Tag, ninep.ENAMETOOLONG)
	}
	if cap(c.body) < rest {
		c.body = make([]byte, max(rest, 4<<10))
	}
	if _, err := io.ReadFull(c.in, c.body[:rest]); err != nil {
		return err
	}
	m := ninep.New(h.Type)
	if m == nil || h.Type&1 == 1 {
		return c.refuse(h.Tag, ninep.EOPNOTSUPP)
	}
	if ninep.Parse(c.body[:rest], m) != nil {
		return c.refuse(h.Tag, ninep.EINVAL)
	}
	switch m := m.(type) {
	case *ninep.Tversion:
		return c.version(h.Tag, m)
	case *ninep.Tflush:
		return c.flush(h.Tag, m.OldTag)
	}
	r, err := c.begin(h.Tag, m)
	if err != nil {
		return err
	}
	if n := r.weight(); n > 0 {
		r.p = c.window.Take(n)
	}
	c.start(r)
	return nil
}

// start lets a request run.
func (c *conn) start(r *request) {
	c.run.Add(1)
	c.d.crew.Do(func() {
		defer c.run.Done()
		r.serve()
	})
}

// version begins a session.
func (c *conn) version(tag uint16, m *ninep.Tversion) error {
	c.reset(func(*request) bool { return true })
	c.Within(0)
	if m.Msize < minMessage {
		c.msize = 0
		return c.refuse(tag, ninep.EINVAL)
	}
	out := ninep.Rversion{Msize: min(m.Msize, MaxMessage), Version: ninep.Version}
	c.msize = out.Msize
	if m.Version != ninep.Version {
		out.Version, c.msize = ninep.Unknown, 0
	}
	return c.send(tag, &out)
}

// begin makes a request, when there is room for another.
func (c *conn) begin(tag uint16, m ninep.Message) (*request, error) {
	c.window.Enter()
	r := &request{c: c, tag: tag, in: m}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.under[tag] != nil {
		c.window.Leave()
		return nil, fsapi.Errorf(fsapi.Invalid, "two requests have the tag %d", tag)
	}
	c.under[tag] = r
	return r, nil
}

// flush interrupts a request, and answers after that one.
func (c *conn) flush(tag, old uint16) error {
	c.mu.Lock()
	r := c.under[old]
	if r != nil {
		defer c.mu.Unlock()
		if len(r.flushes) == maxFlushes {
			return fsapi.Errorf(fsapi.Invalid, "the tag %d is flushed again and again", old)
		}
		r.flushes = append(r.flushes, tag)
		r.cancel()
		return nil
	}
	c.mu.Unlock()
	return c.send(tag, &ninep.Rflush{})
}

// end answers a request with m, or with data, which is a whole message. Then it answers those
// that wanted the request to end. The client may use the tag again once it has the reply: so
// nothing knows it then.
func (c *conn) end(r *request, m ninep.Message, data []byte) {
	c.out.Lock()
	defer c.out.Unlock()
	c.mu.Lock()
	delete(c.under, r.tag)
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

// send sends a message that ends no request.
func (c *conn) send(tag uint16, m ninep.Message) error {
	c.out.Lock()
	defer c.out.Unlock()
	c.reply = ninep.Append(c.reply[:0], tag, m)
	return c.transmit(c.reply)
}

func (c *conn) refuse(tag uint16, e ninep.Errno) error { return c.send(tag, &ninep.Rlerror{Errno: e}) }

// transmit sends bytes. After an error the connection is of no use. REQUIRES c.out.
func (c *conn) transmit(b []byte) error {
	_ = c.SetWriteDeadline(time.Now().Add(patience))
	_, err := c.Write(b)
	if err != nil {
		_ = c.Close()
	}
	return err
}
