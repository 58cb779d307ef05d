package oncrpc

import (
	"bufio"
	"errors"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/stream"
	"github.com/strakefs/strake/internal/transport/window"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
)

// ioTimeout is how long a client may take to finish sending a call, or to receive a reply.
const ioTimeout = time.Minute

// conn is the server side of a stream connection. One goroutine reads calls, and workers run them and reply.
type conn struct {
	*stream.Conn
	s        *Server
	in       *bufio.Reader
	limiter  *limiter
	lastUsed atomic.Int64 // arrival of the latest record, in Unix nanoseconds
	calls    sync.WaitGroup
	back     Backchannel

	out sync.Mutex // held while a reply is sent
}

// Serve handles calls until the connection ends, and then waits for those in flight.
func (c *conn) Serve() error {
	c.in = bufio.NewReaderSize(c.Conn, 64<<10)
	defer c.end()
	for {
		if err := c.dispatchNext(); err != nil {
			return err
		}
	}
}

// end waits for the calls in flight, and then notifies the programs.
func (c *conn) end() {
	close(c.back.closed) // first, because a call in flight may be waiting on the backchannel
	c.calls.Wait()
	for _, p := range c.s.o.Programs {
		if p.Ended != nil {
			p.Ended(c.ID)
		}
	}
}

// dispatchNext reads one record. It starts a call on a worker, and passes a reply to the backchannel.
func (c *conn) dispatchNext() error {
	b, n, err := c.readRecord()
	if err != nil {
		return err
	}
	c.lastUsed.Store(time.Now().UnixNano())
	if xid, ok := rpcmsg.IsReply((*b)[:n]); ok {
		defer c.s.pool.Recycle(b)
		return c.back.deliver(xid, (*b)[:n])
	}
	r := &Request{Client: c.Client, Local: c.Local, Conn: c.ID, Link: c.Conn.Conn, Back: &c.back, Size: n}
	if r.Call, r.Args, err = rpcmsg.ParseCall((*b)[:n]); errors.Is(err, rpcmsg.ErrVersion) {
		c.s.pool.Recycle(b)
		return c.send(rpcmsg.AppendVersion(make([]byte, rpcmsg.MarkSize, headerSize), r.XID))
	}
	if err != nil {
		return err
	}
	p := c.s.program(r.Program)
	size := 512
	if p != nil && p.MaxResultSize != nil {
		size = max(size, headerSize+p.MaxResultSize(r))
	}
	leave := c.limiter.enter(cap(*b) + window.Capacity(size))
	c.calls.Add(1)
	c.s.workers.Do(func() {
		defer c.calls.Done()
		defer leave()
		out := c.s.pool.Buffer(size)
		_ = c.send(c.s.run(c.s.net.Context(), r, p, *out)) // an error has closed the connection
		c.s.pool.Recycle(out)
		c.s.pool.Recycle(b)
	})
	return nil
}

// readRecord reassembles the fragments of a record into the first n bytes of b. The buffer is charged to the
// pool only later, which is safe because a connection reads one record at a time.
func (c *conn) readRecord() (b *[]byte, n int, err error) {
	if c.in.Buffered() == 0 {
		c.SetReadTimeout(0)
	}
	for last := false; !last; {
		var more int
		if more, last, err = rpcmsg.ReadMark(c.in); err != nil {
			return nil, 0, err
		}
		if n == 0 {
			c.SetReadTimeout(ioTimeout)
		}
		if more > c.s.o.MaxRecord-n {
			return nil, 0, fsapi.Errorf(fsapi.TooBig, "a call of more than %d bytes", c.s.o.MaxRecord)
		}
		if more == 0 && !last { // an endless series of these would never reach MaxRecord
			return nil, 0, fsapi.Errorf(fsapi.Invalid, "an empty fragment of a call")
		}
		whole := c.s.pool.Buffer(n + more)
		if b != nil {
			copy(*whole, (*b)[:n])
			c.s.pool.Recycle(b)
		}
		b = whole
		if _, err = io.ReadFull(c.in, (*b)[n:n+more]); err != nil {
			return nil, 0, err
		}
		n += more
	}
	return b, n, nil
}

// send writes a message that starts with space for the record mark. It closes the connection after an error.
func (c *conn) send(reply []byte) error {
	rpcmsg.PutMark(reply, len(reply)-rpcmsg.MarkSize)
	c.out.Lock()
	defer c.out.Unlock()
	_ = c.SetWriteDeadline(time.Now().Add(ioTimeout))
	_, err := c.Write(reply)
	if err != nil {
		_ = c.Close()
	}
	return err
}
