package fuseconn

import (
	"errors"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// runWorker serves requests until the mount ends, serving is suspended, or the worker is surplus.
func (c *Conn) runWorker() {
	s := c.newSlot()
	defer c.inflight.remove(s)
	for !c.suspension.begun.Load() && c.serveNext(s) && !c.workers.tryRetire() {
	}
}

// serveNext reads a request from /dev/fuse and serves it. It reports whether there may be more.
func (c *Conn) serveNext(s *requestSlot) bool {
	b := c.buffers.get()
	defer func() {
		if b != nil {
			c.buffers.put(b)
		}
	}()
	n, err := c.readRequest(*b)
	if err != nil {
		return c.handleReadError(err)
	}
	op, err := c.decode(&s.request, b.message(n))
	if err != nil {
		c.o.Log.Error("invalid FUSE request from the kernel", "err", err)
		c.sendReply(s, s.rejectInvalid(), nil)
		return true
	}
	c.markBusy(op.isSlow(&s.request))
	defer c.workers.idle.Add(1)
	switch {
	case s.header().Opcode == opInterrupt:
		c.inflight.interrupt(in[fuse.InterruptIn](&s.request).Unique)
		return true
	case op.uses == 0 && s.detachData(): // frees the buffer for others while this request blocks
		c.buffers.put(b)
		b = nil
	default:
		s.replySpace = b.replySpace()
	}
	if s.header().Opcode == opSetlkw {
		c.serveBlockingLock(s)
		return true
	}
	c.sendReply(s, c.serve(s, op), b)
	return true
}

// readRetryDelay follows an unexpected error from /dev/fuse.
const readRetryDelay = 100 * time.Millisecond

// handleReadError reports whether the connection is still usable after a read error.
func (c *Conn) handleReadError(err error) bool {
	switch {
	case errors.Is(err, unix.ENODEV):
		c.onDisconnect()
		return false
	case errors.Is(err, unix.EAGAIN) && c.suspension.begun.Load():
		return false
	case !errors.Is(err, unix.ENOENT): // ENOENT: the caller was killed before its request was read
		c.o.Log.Error("reading from the kernel failed", "err", err)
		time.Sleep(readRetryDelay)
	}
	return true
}

// serveBlockingLock serves SETLKW. It first tries without blocking. On a conflict it waits in a new goroutine, so that
// lock waiters occupy no worker.
func (c *Conn) serveBlockingLock(s *requestSlot) {
	n := c.serve(s, &operations[opSetlk])
	if st := s.replyStatus(); n == 0 || st != fuse.EAGAIN && st != fuse.EACCES {
		c.sendReply(s, n, nil)
		return
	}
	own := c.newSlot()
	own.in = s.in
	own.waitsForLock.Store(true)
	c.spawn(func() {
		defer c.inflight.remove(own)
		c.sendReply(own, c.serve(own, &operations[opSetlkw]), nil)
	})
}

// sendReply sends the n bytes of the reply's header and struct, followed by any payload, which is in b.
func (c *Conn) sendReply(s *requestSlot, n int, b *requestBuffer) {
	if n == 0 {
		return
	}
	msg := s.outBytes()[:n]
	if len(s.payload) > 0 {
		copy((*b)[dataOffset-n:], msg)
		msg = (*b)[dataOffset-n : dataOffset+len(s.payload)]
	}
	// The kernel forgets a request whose caller was killed.
	if err := c.send(msg); err != nil && !errors.Is(err, unix.ENOENT) && !c.inflight.dead.Load() {
		c.o.Log.Error("cannot send a FUSE reply to the kernel", "request", c.lookupOperation(s.header().Opcode).name, "err", err)
	}
	if c.o.OnReply != nil {
		c.o.OnReply(IDOf(s.header()))
	}
}

func (c *Conn) readRequest(b requestBuffer) (int, error) {
	for {
		n, err := unix.Read(c.fd, b.requestSpace())
		switch {
		case err == nil && n == 0:
			return 0, unix.ENODEV
		case !errors.Is(err, unix.EINTR):
			return n, err
		}
	}
}

// send writes a reply or a notification.
func (c *Conn) send(msg []byte) error {
	_, err := unix.Write(c.fd, msg)
	return err
}
