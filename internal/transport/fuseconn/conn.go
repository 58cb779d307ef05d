package fuseconn

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Options of a connection.
type Options struct {
	// Capabilities are the fuse.CAP_… flags to request from the kernel.
	Capabilities uint64
	MaxWrite     int // bytes of data in a request; at least 4 KiB
	MaxReadAhead int // bytes
	// MaxBackground is how many asynchronous requests the kernel may have under way.
	MaxBackground int
	// MaxMemory limits the request buffers, in bytes. One buffer is always allowed.
	MaxMemory int64
	// RequestTimeout, in whole seconds, makes the kernel abort the connection if a request has no reply for that long.
	// It needs fuse.CAP_REQUEST_TIMEOUT.
	RequestTimeout time.Duration

	// OnPanic receives a panic of the file system and returns the status for the reply.
	OnPanic func(any) fuse.Status
	// OnReply, if set, is called with the id of each request after its reply was sent.
	OnReply func(RequestID)
	// Notifying, if set, counts the notifications that are being sent.
	Notifying *atomic.Int32
	Log       *slog.Logger
	Trace     bool // log every request at debug level
}

// Conn serves a mounted /dev/fuse. Every request that expects a reply gets exactly one, even if the file system panics.
// Safe for concurrent use.
type Conn struct {
	fs           fuse.RawFileSystem
	o            Options
	fd           int
	capabilities uint64 // as negotiated
	offered      uint64 // by the kernel

	inflight   interruptTable
	buffers    bufferPool
	workers    workerPool
	suspension suspension
	ending     chan struct{} // closed when the kernel has ended the connection, or Suspend has begun
	endOnce    sync.Once
	goroutines sync.WaitGroup
	used       atomic.Bool // a request has come since the last call of Used
}

// Settings are the result of the FUSE_INIT handshake, and hold for the life of a connection.
type Settings struct {
	Capabilities uint64 // the requested fuse.CAP_… flags that the kernel supports
	Offered      uint64 // all that it supports
	MaxWrite     uint64 // as in Options
}

// CanResend reports whether the kernel can repeat the requests that a process has read and not answered (Linux 6.9).
func (s Settings) CanResend() bool { return s.Offered&fuse.CAP_HAS_RESEND != 0 }

func newConn(fd int, fs fuse.RawFileSystem, o Options) *Conn {
	c := &Conn{fs: fs, o: o, fd: fd, ending: make(chan struct{})}
	c.workers.saturated = make(chan struct{}, 1)
	c.buffers = newBufferPool(o.MaxWrite, o.MaxMemory)
	return c
}

// Open takes ownership of a mounted /dev/fuse descriptor and performs the FUSE_INIT handshake. It closes fd on failure.
func Open(fd int, fs fuse.RawFileSystem, o Options) (*Conn, error) {
	c := newConn(fd, fs, o)
	if err := c.handshake(); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return c, nil
}

// Capabilities returns the requested capabilities that the kernel supports.
func (c *Conn) Capabilities() uint64 { return c.capabilities }

// Settings returns what Resume needs.
func (c *Conn) Settings() Settings { return Settings{c.capabilities, c.offered, uint64(c.o.MaxWrite)} }

// Used reports whether a request has come since the last call.
func (c *Conn) Used() bool { return c.used.Swap(false) }

// Serve answers requests until the mount has ended or Suspend is called, and returns when none is being served any more.
func (c *Conn) Serve() {
	c.workers.maxIdle.Store(1)
	c.workers.minSize.Store(1)
	c.startWorkers(1)
	c.goroutines.Go(c.runMonitor)
	c.goroutines.Wait()
	if !c.suspension.begun.Load() {
		c.fs.OnUnmount()
	}
}

// Close closes the descriptor. Serve must have returned, and no notification may follow.
func (c *Conn) Close() error { return unix.Close(c.fd) }

// onDisconnect cancels all running requests after the kernel has ended the connection.
func (c *Conn) onDisconnect() {
	if !c.inflight.dead.Swap(true) {
		c.endOnce.Do(func() { close(c.ending) })
		c.inflight.cancelAll()
	}
}

// decode parses msg into r and returns its operation.
func (c *Conn) decode(r *request, msg []byte) (*operation, error) {
	r.load(msg[:min(len(msg), inHeaderSize)], nil)
	op := c.lookupOperation(r.header().Opcode)
	n := c.sizeOfIn(r.header().Opcode, op)
	if len(msg) < n {
		return nil, fmt.Errorf("%s of %d bytes", op.name, len(msg))
	}
	r.load(msg[:n], msg[n:])
	if !r.trimExtensions() {
		return nil, fmt.Errorf("%s with extensions of %d bytes", op.name, int(r.header().TotalExtlen)*8)
	}
	return op, nil
}

func (c *Conn) lookupOperation(code uint32) *operation {
	if code >= opEnd || operations[code].name == "" {
		code = opUnknown
	}
	return &operations[code]
}

// sizeOfIn returns the size of a request's header and struct. That of SETXATTR is shorter without fuse.CAP_SETXATTR_EXT.
func (c *Conn) sizeOfIn(code uint32, op *operation) int {
	if code == opSetxattr && c.capabilities&fuse.CAP_SETXATTR_EXT == 0 {
		return inHeaderSize + 8
	}
	return op.inSize
}

// serve runs a request and builds its reply. It returns the reply's size without the payload, or 0 if none is to be sent.
func (c *Conn) serve(s *requestSlot, op *operation) int {
	r := &s.request
	h := r.header()
	if !c.used.Load() { // a store for each request would have the processors contend
		c.used.Store(true)
	}
	r.cancel = c.inflight.begin(s)
	clear(r.out[:])
	var begin time.Time
	if c.o.Trace {
		begin = time.Now()
	}
	st := c.dispatch(r, op)
	c.inflight.end(s)
	if c.o.Trace {
		c.o.Log.Debug("request", "op", op.name, "id", h.Unique, "inode", h.NodeId, "pid", h.Pid, "data", len(r.data),
			"status", st, "answer", len(r.payload), "took", time.Since(begin))
	}
	if needsNoReply(h.Opcode) || st == fuse.EINTR && c.inflight.dead.Load() || c.suspension.leavesUnanswered(op, st) {
		return 0
	}
	if st.Ok() {
		return r.setReplyHeader(outHeaderSize+op.outSize, st)
	}
	r.payload = nil
	return r.setReplyHeader(outHeaderSize, st)
}

// dispatch calls the file system, and turns a panic into an error status.
func (c *Conn) dispatch(r *request, op *operation) (st fuse.Status) {
	defer func() {
		if v := recover(); v != nil {
			if st = c.o.OnPanic(v); st.Ok() {
				st = fuse.EIO
			}
		}
	}()
	switch {
	case op.serve == nil:
		return fuse.ENOSYS
	case r.isProbe():
		return serveProbe(r)
	}
	return op.serve(c.fs, r)
}
