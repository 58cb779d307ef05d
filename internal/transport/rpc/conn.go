package rpc

import (
	"bufio"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// Timeouts of a connection.
const (
	// IdleTimeout is how long a connection may receive nothing before it counts as lost. Clients ping more often.
	IdleTimeout  = 10 * time.Second
	pingInterval = IdleTimeout / 5
	// writeTimeout allows for a large frame on a slow network.
	writeTimeout     = 30 * time.Second
	handshakeTimeout = 10 * time.Second
)

const bufferSize = 64 << 10

// frameConn is a buffered connection. Concurrent senders never interleave their frames, and a failed write closes it.
// Only one goroutine may read.
type frameConn struct {
	conn        net.Conn
	in          *bufio.Reader
	idleTimeout atomic.Int64 // a time.Duration

	senders       atomic.Int32 // active and waiting senders; the last one flushes
	mu            sync.Mutex
	out           *bufio.Writer // guarded by mu
	deadlineSetAt time.Time     // when the write deadline was last extended; guarded by mu
}

func newFrameConn(c net.Conn) *frameConn {
	w := &frameConn{conn: c, out: bufio.NewWriterSize(c, bufferSize)}
	w.idleTimeout.Store(int64(IdleTimeout))
	w.in = bufio.NewReaderSize(&idleReader{conn: c, timeout: &w.idleTimeout}, bufferSize)
	return w
}

// idleReader fails a read if nothing arrives within timeout.
type idleReader struct {
	conn          net.Conn
	timeout       *atomic.Int64
	deadlineSetAt time.Time
}

// Read implements io.Reader.
func (r *idleReader) Read(p []byte) (int, error) {
	timeout := time.Duration(r.timeout.Load())
	if now := time.Now(); now.Sub(r.deadlineSetAt) > timeout/10 {
		if err := r.conn.SetReadDeadline(now.Add(timeout)); err != nil {
			return 0, err
		}
		r.deadlineSetAt = now
	}
	return r.conn.Read(p)
}

// uploadReader reads the data of a call, and sends pongs while that takes long. On a slow link the client's pings wait
// behind its data, and it would take the server for lost.
type uploadReader struct {
	c      *frameConn
	pongAt time.Time
}

// Read implements io.Reader.
func (r *uploadReader) Read(p []byte) (int, error) {
	if time.Since(r.pongAt) > pingInterval {
		r.pongAt = time.Now()
		r.c.keepAlive(kindPong)
	}
	return r.c.in.Read(p)
}

// send sends a frame. It does not retain head or data.
func (c *frameConn) send(f frameHeader, head, data []byte) error {
	c.senders.Add(1)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.sendLocked(f, head, data)
}

// keepAlive sends a ping or a pong, unless another frame is being sent.
func (c *frameConn) keepAlive(kind uint8) {
	if c.mu.TryLock() {
		defer c.mu.Unlock()
		c.senders.Add(1)
		_ = c.sendLocked(frameHeader{kind: kind}, nil, nil) // an error ends the reader, too
	}
}

// sendLocked sends a frame. REQUIRES c.mu, and that the caller has incremented c.senders.
func (c *frameConn) sendLocked(f frameHeader, head, data []byte) error {
	var b [headerLen]byte
	f.headLen, f.dataLen = len(head), len(data)
	f.put(&b)
	now := time.Now()
	if now.Sub(c.deadlineSetAt) > time.Second {
		_ = c.conn.SetWriteDeadline(now.Add(writeTimeout)) // an error comes with the write
		c.deadlineSetAt = now
	}
	_, err := c.out.Write(b[:])
	if err == nil {
		_, err = c.out.Write(head)
	}
	if err == nil && len(data) > 0 {
		_, err = c.out.Write(data)
	}
	if c.senders.Add(-1) == 0 && err == nil {
		err = c.out.Flush()
	}
	if err != nil {
		_ = c.conn.Close() // a partial frame would desynchronize the stream
	}
	return err
}
