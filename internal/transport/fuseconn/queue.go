package fuseconn

import (
	"errors"
	"slices"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Queue holds the requests of a connection that nobody serves, so that some can be answered. The kernel alone would not let
// a killed program end if its request had been read before, or if it had to close a file. A Queue is not safe for
// concurrent use, and needs Settings.CanResend.
type Queue struct {
	c       *Conn
	buffer  *requestBuffer
	waiting []Waiting // oldest first
}

// Waiting is a request in a Queue.
type Waiting struct {
	PID         uint32    // of the calling thread; 0: the kernel, or another PID namespace
	Interrupted time.Time // when the thread has got a signal; zero: it has not
	// Handle and LockOwner are set if IsClose.
	Handle, LockOwner uint64

	unique uint64
	opcode uint32
}

// IsClose reports whether the request comes from close(2) or from the exit of a process.
func (w *Waiting) IsClose() bool { return w.opcode == opFlush }

// IsLockWait reports whether the request may wait for a lock.
func (w *Waiting) IsLockWait() bool { return w.opcode == opSetlkw }

// MayHoldKernelLock reports whether the request can keep a directory or a page locked, and so block a notification.
func (w *Waiting) MayHoldKernelLock() bool {
	return !slices.Contains([]uint32{opRelease, opReleasedir, opFlush, opStatfs, opGetlk, opSetlk, opSetlkw, opOpendir}, w.opcode)
}

// NewQueue begins to hold the requests of the connection fd, including those that another process has left unanswered.
func NewQueue(fd int, s Settings) (*Queue, error) {
	q := &Queue{c: newConn(fd, nil, Options{MaxWrite: int(s.MaxWrite)})}
	q.buffer = q.c.buffers.get()
	if err := unix.SetNonblock(fd, true); err != nil {
		return nil, err
	}
	return q, q.Release()
}

// Fill reads the requests that the kernel has ready. It does not block.
func (q *Queue) Fill() {
	for {
		n, err := q.c.readRequest(*q.buffer)
		if errors.Is(err, unix.ENOENT) {
			continue
		}
		if err != nil { // there is none, or the connection has ended
			return
		}
		var r request
		r.load(q.buffer.message(min(n, maxIn)), nil)
		switch h := r.header(); {
		case h.Opcode == opInterrupt:
			id := in[fuse.InterruptIn](&r).Unique
			if i := slices.IndexFunc(q.waiting, func(w Waiting) bool { return w.unique == id }); i >= 0 {
				q.waiting[i].Interrupted = time.Now()
			}
		case h.Opcode == opFlush:
			f := in[fuse.FlushIn](&r)
			q.waiting = append(q.waiting, Waiting{PID: h.Pid, Handle: f.Fh, LockOwner: f.LockOwner, unique: h.Unique, opcode: h.Opcode})
		case !needsNoReply(h.Opcode):
			q.waiting = append(q.waiting, Waiting{PID: h.Pid, unique: h.Unique, opcode: h.Opcode})
		}
	}
}

// Answer calls decide for each request, oldest first, and replies with errno if now is set. Only a close may get 0.
func (q *Queue) Answer(decide func(*Waiting) (errno unix.Errno, now bool)) {
	q.waiting = slices.DeleteFunc(q.waiting, func(w Waiting) bool {
		errno, now := decide(&w)
		if now {
			_ = q.c.send(bytesOf(&fuse.OutHeader{Length: uint32(outHeaderSize), Status: -int32(errno), Unique: w.unique})) // the connection may have ended
		}
		return now
	})
}

// Release gives all unanswered requests back to the kernel, for the next reader (FUSE_NOTIFY_RESEND).
func (q *Queue) Release() error {
	q.waiting = nil
	if st := q.c.notify(fuse.NOTIFY_RESEND, nil, ""); !st.Ok() {
		return unix.Errno(st)
	}
	return nil
}
