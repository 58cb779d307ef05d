package fuseconn

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// RequestID identifies a request for the life of a connection, also when the kernel sends it again. It is never 0.
type RequestID uint64

// resent is FUSE_UNIQUE_RESEND.
const resent = 1 << 63

// IDOf returns the id of a request.
func IDOf(h *fuse.InHeader) RequestID { return RequestID(h.Unique &^ resent) }

// IsResent reports whether an earlier process has read the request, and may have executed it.
func IsResent(h *fuse.InHeader) bool { return h.Unique&resent != 0 }

// Resume takes ownership of the descriptor of a connection that was opened earlier, with those settings. It closes fd on
// failure.
func Resume(fd int, fs fuse.RawFileSystem, o Options, s Settings) (*Conn, error) {
	if err := unix.SetNonblock(fd, false); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	o.MaxWrite = int(s.MaxWrite)
	c := newConn(fd, fs, o)
	c.capabilities, c.offered = s.Capabilities, s.Offered
	return c, nil
}

// Share returns a descriptor that keeps the connection alive if c ends. Call it once, before Serve.
//
// If the kernel cannot resend, nobody could answer the requests that c has read. c then changes to a clone of the
// descriptor, whose close fails just those, with ECONNABORTED.
func (c *Conn) Share() (int, error) {
	if c.Settings().CanResend() {
		return unix.FcntlInt(uintptr(c.fd), unix.F_DUPFD_CLOEXEC, 0)
	}
	const iocClone = 0x8004E500 // FUSE_DEV_IOC_CLONE
	clone, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("open /dev/fuse: %w", err)
	}
	original := uint32(c.fd)
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(clone), iocClone, uintptr(unsafe.Pointer(&original))); errno != 0 {
		return -1, errors.Join(fmt.Errorf("clone /dev/fuse: %w", errno), unix.Close(clone))
	}
	c.fd = clone
	return int(original), nil
}

// suspension is the state of Conn.Suspend.
type suspension struct {
	begun     atomic.Bool
	cancelled atomic.Bool  // the running requests have been interrupted
	running   atomic.Int32 // workers and lock waiters
	dependent atomic.Int32 // calls of the kernel that may wait for a further request
}

// leavesUnanswered reports whether a request has failed only because of the suspension. The next process gets it again.
func (s *suspension) leavesUnanswered(op *operation, st fuse.Status) bool {
	return !st.Ok() && s.begun.Load() && (s.cancelled.Load() || op == &operations[opSetlkw] && st == fuse.EINTR)
}

// Suspended reports whether Suspend has been called.
func (c *Conn) Suspended() bool { return c.suspension.begun.Load() }

// Cancelled reports whether Suspend has interrupted the running requests, so that the next process repeats those that fail.
func (c *Conn) Cancelled() bool { return c.suspension.cancelled.Load() }

// spawn starts a goroutine that reads or serves requests.
func (c *Conn) spawn(serve func()) {
	c.suspension.running.Add(1)
	c.goroutines.Go(func() {
		defer c.suspension.running.Add(-1)
		serve()
	})
}

// WaitsForRequests declares that the caller uses the mount itself, until it calls done. Suspend goes on serving meanwhile.
func (c *Conn) WaitsForRequests() (done func()) {
	c.suspension.dependent.Add(1)
	return func() { c.suspension.dependent.Add(-1) }
}

// Suspend makes Serve return, and leaves the connection as it is. It waits for the running requests, except for those
// that wait for a lock. If ctx ends first, it calls abort, which must make them return. Requests that did not finish get
// no reply. Serve must be running.
func (c *Conn) Suspend(ctx context.Context, abort func()) {
	s := &c.suspension
	c.goroutines.Add(1)
	defer c.goroutines.Done()
	s.begun.Store(true)
	c.endOnce.Do(func() { close(c.ending) })
	_ = unix.SetNonblock(c.fd, true) // it fails only for a closed descriptor
	restartSystemCalls()
	for polls := 1; s.running.Load() > 0 || s.dependent.Load() > 0; polls++ {
		c.inflight.cancel(func(slot *requestSlot) bool { return slot.waitsForLock.Load() })
		if ctx.Err() != nil && !s.cancelled.Swap(true) {
			abort()
			c.inflight.cancelAll()
		}
		if s.dependent.Load() > 0 && polls > 10 {
			c.spawn(func() {
				slot := c.newSlot()
				defer c.inflight.remove(slot)
				c.serveNext(slot)
			})
		}
		time.Sleep(time.Millisecond)
	}
}

// restartSystemCalls makes the blocked reads of this process begin again, so that they see O_NONBLOCK. The Go runtime
// ignores a stray SIGURG.
func restartSystemCalls() {
	threads, _ := os.ReadDir("/proc/self/task") // without /proc, each worker ends after its next request
	for _, t := range threads {
		if tid, err := strconv.Atoi(t.Name()); err == nil {
			_ = unix.Tgkill(os.Getpid(), tid, unix.SIGURG) // the thread may have ended
		}
	}
}
