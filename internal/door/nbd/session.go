package nbd

import (
	"io"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/window"
	"github.com/strakefs/strake/internal/transport/wire/nbd"
)

// session is the transmission phase of a connection. One goroutine reads requests and workers run them, so
// replies may be sent out of order. The window bounds the requests in flight and their memory.
type session struct {
	c      *conn
	dev    *openDevice
	window *window.Window
	run    sync.WaitGroup // requests
	active atomic.Int32   // calls of do that have not ended
	size   atomic.Uint64  // device size in bytes
	out    sender

	// Only the goroutine that reads requests uses these fields.
	writes  *sync.WaitGroup // unfinished pieces of the latest series of writes
	flushed bool            // a flush has ended that series, so the next write starts a new one
}

func newSession(c *conn, dev *openDevice) *session {
	s := &session{c: c, dev: dev, window: c.d.pool.Window(), writes: new(sync.WaitGroup)}
	s.out.to, s.out.abort = c.net, s.abort
	s.size.Store(dev.export.Size)
	return s
}

// inBounds reports whether n bytes at off lie within the device. It rereads the size before it refuses: the
// device may have grown, and a kernel client can be resized without reattaching.
func (s *session) inBounds(off uint64, n uint32) bool {
	in := func(size uint64) bool { return off <= size && uint64(n) <= size-off }
	if in(s.size.Load()) {
		return true
	}
	a, err := s.dev.file.Attr(s.c.ctx)
	if err != nil || !in(uint64(a.Size)) {
		return false
	}
	s.size.Store(uint64(a.Size))
	return true
}

// serve handles requests until the client disconnects, and then waits for those in flight. It returns nil after CmdDisc.
func (s *session) serve() error {
	err := s.readRequests()
	s.dev.attachment.leaving.Store(true)
	s.run.Wait()
	return err
}

// readRequests reads and starts requests until CmdDisc or an error.
func (s *session) readRequests() error {
	var b [nbd.RequestSize]byte
	for {
		if _, err := io.ReadFull(s.c.in, b[:]); err != nil {
			return err
		}
		req, err := nbd.ParseRequest(b[:])
		if err != nil {
			return err
		}
		if req.Command == nbd.CmdDisc {
			return nil
		}
		s.window.Enter()
		r := &request{Request: req, s: s}
		r.parts.Store(1)
		if err := r.start(); err != nil {
			s.window.Leave()
			return err
		}
	}
}

// do runs f on a worker.
func (s *session) do(f func()) {
	s.run.Add(1)
	s.active.Add(1)
	s.c.d.workers.Do(func() {
		defer s.run.Done()
		defer s.active.Add(-1)
		f()
	})
}

// send sends a message in several parts.
func (s *session) send(parts ...[]byte) { s.out.send(s.active.Load() > 1, parts...) }

// abort closes the connection at once, even in the middle of a reply.
func (s *session) abort() { _ = s.c.Close() }

// request is a request in flight.
type request struct {
	nbd.Request
	s       *session
	parts   atomic.Int32    // for a write: the number of unfinished pieces
	after   *sync.WaitGroup // for a flush: the writes that arrived just before it
	failure *error          // for a flush: attachment.failure when it arrived

	mu  sync.Mutex
	err error // the first; guarded by mu
}

func (r *request) fail(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		r.err = err
	}
}

// reply sends a reply without data: success if err is nil, and otherwise the error.
func (r *request) reply(err error) {
	switch e := errno(err); {
	case e == 0 && r.s.c.structured && r.Command == nbd.CmdRead:
		c := nbd.Chunk{Flags: nbd.ChunkDone, Type: nbd.ChunkNone, Cookie: r.Cookie}
		r.s.send(c.Append(nil))
	case e != 0 && r.s.c.structured:
		r.s.send(nbd.AppendError(nil, r.Cookie, e, err.Error()))
	default:
		r.s.send(nbd.AppendSimple(make([]byte, 0, nbd.SimpleSize), r.Cookie, e))
	}
	if err != nil && errno(err) == nbd.EIO {
		r.s.c.d.o.Log.Warn("nbd: a request failed", "device", r.s.c.deviceName(), "offset", r.Offset, "length", r.Length, "err", err)
	}
	if r.s.lostLock(err) { // only reconnecting gives the client a working handle
		r.s.out.flush()
		r.s.abort()
	}
}

// off returns the offset as an int64. It cannot overflow once check has passed.
func (r *request) off() int64 { return int64(r.Offset) }

// end returns the offset just past the requested range.
func (r *request) end() int64 { return int64(r.Offset) + int64(r.Length) }

// check validates the request's flags, range and size, and refuses changes to a read-only export.
func (r *request) check(c *command) error {
	switch {
	case r.Flags&^(c.flags|nbd.FlagFUA) != 0:
		return fsapi.Errorf(fsapi.Invalid, "command %d has flags %#x", r.Command, r.Flags)
	case c.writes && r.s.dev.export.Flags&nbd.ReadOnly != 0:
		return fsapi.Errorf(fsapi.ReadOnly, "the device is read-only")
	case !r.s.inBounds(r.Offset, r.Length):
		size := r.s.size.Load()
		if r.Command == nbd.CmdWrite || r.Command == nbd.CmdWriteZeroes {
			return fsapi.Errorf(fsapi.NoSpace, "%d bytes at %d go past the end, at %d", r.Length, r.Offset, size)
		}
		return fsapi.Errorf(fsapi.Invalid, "%d bytes at %d go past the end, at %d", r.Length, r.Offset, size)
	case c.payload && r.Length > nbd.MaxPayload:
		if r.Command == nbd.CmdRead && r.s.c.structured {
			return fsapi.Errorf(fsapi.TooBig, "%d bytes at once: the most is %d", r.Length, nbd.MaxPayload)
		}
		return fsapi.Errorf(fsapi.Invalid, "%d bytes at once: the most is %d", r.Length, nbd.MaxPayload)
	}
	return nil
}

// start validates and dispatches the request. It returns an error only if the connection is unusable.
func (r *request) start() error {
	c, ok := commands[r.Command]
	err := r.check(&c)
	if !ok {
		err = fsapi.Errorf(fsapi.Invalid, "there is no command %d", r.Command)
	}
	if c.writes && r.s.dev.durable {
		r.Flags |= nbd.FlagFUA
	}
	switch {
	case r.Command == nbd.CmdWrite && err != nil: // skip the payload of a refused write
		if _, err := io.CopyN(io.Discard, r.s.c.in, int64(r.Length)); err != nil {
			return err
		}
		fallthrough
	case err != nil:
		r.reply(err)
		r.s.window.Leave()
		return nil
	case r.Command == nbd.CmdWrite:
		return r.write()
	case r.Command == nbd.CmdFlush:
		r.after, r.s.flushed = r.s.writes, true
		r.failure = r.s.dev.attachment.failure.Load()
	}
	var p *window.Piece
	n := c.piece
	if c.payload {
		n = int(r.Length)
	}
	if n > 0 {
		p = r.s.window.Take(n)
	}
	r.s.do(func() {
		defer r.s.window.Leave()
		if p != nil {
			defer r.s.window.Put(p)
		}
		c.run(r, p)
	})
	return nil
}
