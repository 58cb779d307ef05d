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
	// Capabilities are wanted of the kernel: fuse.CAP_….
	Capabilities uint64
	MaxWrite     int // bytes of data in a request; at least 4 KiB
	MaxReadAhead int // bytes
	// MaxBackground is how many asynchronous requests the kernel may have under way.
	MaxBackground int
	// MaxMemory bounds the buffers of requests, in bytes. It is enough for one at least.
	MaxMemory int64

	// Panicked is told of a panic of the file system, and says what the request is answered with.
	Panicked func(any) fuse.Status
	Log      *slog.Logger
	Trace    bool // log every request at debug level
}

// Conn is a connection with the kernel: a mounted /dev/fuse. Safe for concurrent use.
type Conn struct {
	fs     fuse.RawFileSystem
	o      Options
	fd     int
	agreed uint64 // capabilities

	inflight   interrupts
	buffers    buffers
	crew       crew
	over       chan struct{} // closed when the kernel has ended the connection
	goroutines sync.WaitGroup
	used       atomic.Bool // a request has come since the last call of Used
}

// Open takes over the descriptor of a /dev/fuse that is mounted, and agrees with the kernel on how to talk. The descriptor
// is closed if that fails.
func Open(fd int, fs fuse.RawFileSystem, o Options) (*Conn, error) {
	c := &Conn{fs: fs, o: o, fd: fd, over: make(chan struct{})}
	c.crew.pressed = make(chan struct{}, 1)
	c.buffers = newBuffers(o.MaxWrite, o.MaxMemory)
	if err := c.handshake(); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	return c, nil
}

// Capabilities are those that the kernel has and Options wants.
func (c *Conn) Capabilities() uint64 { return c.agreed }

// Used reports whether a request has come since the last call.
func (c *Conn) Used() bool { return c.used.Swap(false) }

// Serve answers requests until the mount has ended, and returns when none is being served any more.
func (c *Conn) Serve() {
	c.crew.spare.Store(1)
	c.crew.steady.Store(1)
	c.hire(1)
	c.goroutines.Go(c.watch)
	c.goroutines.Wait()
	c.fs.OnUnmount()
}

// Close lets go of the descriptor. Serve must have returned, and nobody may notify the kernel any more.
func (c *Conn) Close() error { return unix.Close(c.fd) }

// ended notes that the kernel has ended the connection. Nobody waits for what is under way.
func (c *Conn) ended() {
	if !c.inflight.dead.Swap(true) {
		close(c.over)
		c.inflight.cancelAll()
	}
}

// decode takes in a request whose header and struct are contiguous, and what follows them.
func (c *Conn) decode(r *request, msg []byte) (*operation, error) {
	r.take(msg[:min(len(msg), inHeader)], nil)
	op := c.operation(r.header().Opcode)
	n := c.sizeOfIn(r.header().Opcode, op)
	if len(msg) < n {
		return nil, fmt.Errorf("%s of %d bytes", op.name, len(msg))
	}
	r.take(msg[:n], msg[n:])
	if !r.trim() {
		return nil, fmt.Errorf("%s with extensions of %d bytes", op.name, int(r.header().TotalExtlen)*8)
	}
	return op, nil
}

// operation is the row of a number.
func (c *Conn) operation(code uint32) *operation {
	if code >= opEnd || operations[code].name == "" {
		code = opUnknown
	}
	return &operations[code]
}

// sizeOfIn is the size of an operation's struct, which had fewer fields before fuse.CAP_SETXATTR_EXT.
func (c *Conn) sizeOfIn(code uint32, op *operation) int {
	if code == opSetxattr && c.agreed&fuse.CAP_SETXATTR_EXT == 0 {
		return inHeader + 8
	}
	return op.in
}

// serve has the file system answer a request. It returns the answer's size without the payload, or 0 if the kernel is not
// to get any.
func (c *Conn) serve(s *station, op *operation) int {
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
	st := c.call(r, op)
	c.inflight.end(s)
	if c.o.Trace {
		c.o.Log.Debug("request", "op", op.name, "id", h.Unique, "inode", h.NodeId, "pid", h.Pid, "data", len(r.data),
			"status", st, "answer", len(r.payload), "took", time.Since(begin))
	}
	if silent(h.Opcode) || st == fuse.EINTR && c.inflight.dead.Load() {
		return 0
	}
	if st.Ok() {
		return r.head(outHeader+op.out, st)
	}
	r.payload = nil
	return r.head(outHeader, st)
}

// call calls the file system, which may panic.
func (c *Conn) call(r *request, op *operation) (st fuse.Status) {
	defer func() {
		if v := recover(); v != nil {
			if st = c.o.Panicked(v); st.Ok() {
				st = fuse.EIO
			}
		}
	}()
	switch {
	case op.serve == nil:
		return fuse.ENOSYS
	case r.probes():
		return probe(r)
	}
	return op.serve(c.fs, r)
}
