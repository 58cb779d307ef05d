//go:build linux

package fuse

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// requestCtx is the context of one request, and is done when its channel is closed. It has the size of a
// pointer, so converting it to a context.Context does not allocate.
//
// The kernel sends INTERRUPT for any signal, but programs do not expect EINTR from a disk file system, and
// signals are common: Go's scheduler and git's progress timer send them all the time. Handlers therefore choose
// as follows:
//
//   - A wait for a lock uses raw.interruptible, and returns EINTR.
//   - A call that only reads starts with raw.interruptible, and is repeated unless the caller is dying (see
//     retry).
//   - A mutation uses raw.uninterruptible.
//   - A call that may wait for storage uses a killableCtx.
type requestCtx struct{ done <-chan struct{} }

var _ context.Context = requestCtx{}

// Deadline implements context.Context: there is none.
func (requestCtx) Deadline() (time.Time, bool) { return time.Time{}, false }

// Done implements context.Context.
func (c requestCtx) Done() <-chan struct{} { return c.done }

// Err implements context.Context.
func (c requestCtx) Err() error {
	if chans.IsClosed(c.done) {
		return context.Canceled
	}
	return nil
}

// Value implements context.Context: there is none.
func (requestCtx) Value(any) any { return nil }

// killableCtx is the context of a call that may wait out an outage. As on a hard NFS mount, only a signal that ends the
// caller ends the call: a database would take EINTR from fsync for a failed disk. The kernel sends one INTERRUPT for a
// request, which a harmless signal may have used up, so the caller is polled from then on.
type killableCtx struct {
	context.Context // from raw.uninterruptible
	interrupted     <-chan struct{}
	pid             uint32
	closing         bool // the call is close(2), which abandonsClose also ends

	mu    sync.Mutex
	done  chan struct{} // nil until Done is called; guarded by mu
	timer *time.Timer   // guarded by mu
	ended bool          // guarded by mu
}

const killPoll = 200 * time.Millisecond

// killable returns a killableCtx for a request. The caller must call its end method.
func killable(r *raw, interrupted <-chan struct{}, h *fuse.InHeader) *killableCtx {
	return &killableCtx{Context: r.uninterruptible(h), interrupted: interrupted, pid: h.Pid}
}

// Done implements context.Context.
func (c *killableCtx) Done() <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.done == nil {
		c.done, c.timer = make(chan struct{}), time.AfterFunc(killPoll, c.poll)
	}
	return c.done
}

// Err implements context.Context.
func (c *killableCtx) Err() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return cmp.Or(requestCtx{c.done}.Err(), c.Context.Err())
}

func (c *killableCtx) poll() {
	over := c.Context.Err() != nil || chans.IsClosed(c.interrupted) && Dying(c.pid) || c.closing && abandonsClose(c.pid)
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.ended:
	case over:
		close(c.done)
	default:
		c.timer.Reset(killPoll)
	}
}

func (c *killableCtx) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.ended = true; c.timer != nil {
		c.timer.Stop()
	}
}

// retry reports whether a call was interrupted and should be repeated without regard to signals. It should not
// if the thread pid is dying: the result is then of no use, and the kernel needs a reply before it can reap the
// thread.
func retry(err error, pid uint32) bool {
	return err != nil && fsapi.KindOf(err) == fsapi.Interrupted && !Dying(pid)
}

// Dying reports whether a thread has a fatal signal pending, has become a zombie, or
// is gone (proc(5)). pid 0 is the kernel itself, which does not die.
func Dying(pid uint32) bool {
	if pid == 0 {
		return false
	}
	// Checking SIGKILL is not enough: the kernel converts other fatal signals to it only if no signal was
	// pending before.
	const fatal uint64 = 1<<(syscall.SIGKILL-1) | 1<<(syscall.SIGINT-1) | 1<<(syscall.SIGTERM-1) | 1<<(syscall.SIGHUP-1) | 1<<(syscall.SIGQUIT-1)
	s, ok := statusOf(pid)
	if !ok || strings.HasPrefix(s["State"], "Z") || strings.HasPrefix(s["State"], "X") {
		return true
	}
	return deliverableSignals(s)&^signalSet(s["SigCgt"])&fatal != 0
}

// deliverableSignals returns the pending signals of a thread that it neither blocks nor ignores.
func deliverableSignals(status map[string]string) uint64 {
	pending := signalSet(status["SigPnd"]) | signalSet(status["ShdPnd"])
	return pending &^ (signalSet(status["SigBlk"]) | signalSet(status["SigIgn"]))
}

func signalSet(hex string) uint64 {
	set, _ := strconv.ParseUint(hex, 16, 64) // 0 if the line is missing
	return set
}

// abandonsClose reports whether a thread should stop waiting in close(2). That is so if it was asked to end, even if it
// catches the signal, as rsync does. It is also so if it exits with a failure, when the kernel sends no INTERRUPT.
// A successful exit must wait, because of 'program >file && rm source'.
//
// A daemon that catches the signal must wait too: it goes on, or shuts down in order. PostgreSQL requests checkpoints
// and cancels queries with SIGINT, and panics if close fails. Each of its processes leads a session (setsid(2)).
func abandonsClose(pid uint32) bool {
	if pid == 0 { // it is outside this PID namespace, so a harmless signal looks like any other
		return false
	}
	const endRequests uint64 = 1<<(syscall.SIGINT-1) | 1<<(syscall.SIGTERM-1)
	status, _ := statusOf(pid)
	askedToEnd := deliverableSignals(status)&endRequests != 0
	isDaemon := status["NSsid"] == status["NStgid"]
	return askedToEnd && !isDaemon || exitsWithFailure(pid)
}

// exitsWithFailure reports whether a thread has begun to exit by a signal, or with a code other than 0.
func exitsWithFailure(pid uint32) bool {
	const flagsField, exitCodeField, firstField, pfExiting = 9, 52, 3, 4 // proc_pid_stat(5)
	if status, _ := statusOf(pid); status["VmSize"] != "" {              // it does not exit, and reading stat would wait for its execve(2)
		return false
	}
	stat := procFile(pid, "stat")
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	if len(fields) <= exitCodeField-firstField {
		return false
	}
	flags, _ := strconv.ParseUint(fields[flagsField-firstField], 10, 64)
	return flags&pfExiting != 0 && fields[exitCodeField-firstField] != "0"
}

// Descends reports whether the thread pid belongs to process or to one of its descendants, which may have
// inherited its flock(2) locks. It also returns true if the thread no longer exists.
func Descends(pid, process uint32) bool {
	for pid > 1 {
		s, ok := statusOf(pid)
		if !ok || s["Tgid"] == strconv.FormatUint(uint64(process), 10) {
			return true
		}
		parent, err := strconv.ParseUint(s["PPid"], 10, 32)
		if err != nil {
			return true
		}
		pid = uint32(parent)
	}
	return false
}

// isForkOf reports whether a thread is a child of the process that has opened a file, and has not begun another program.
// The kernel names only the thread that opened, which may have ended since. Any parent that has the file open counts then.
func isForkOf(child, opener uint32, dev uint64, ino fsapi.Ino) bool {
	c, _ := statusOf(child)
	parent := "/proc/" + c["PPid"]
	names, _ := filepath.Glob(parent + "/task/*/comm") // a child has the name of the thread that made it
	if !slices.ContainsFunc(names, func(path string) bool {
		name, err := os.ReadFile(path)
		return err == nil && strings.TrimSpace(string(name)) == c["Name"]
	}) {
		return false
	}
	if o, ok := statusOf(opener); ok {
		return o["Tgid"] == c["PPid"]
	}
	files, _ := filepath.Glob(parent + "/fd/*")
	return slices.ContainsFunc(files, func(path string) bool {
		var st unix.Statx_t
		err := unix.Statx(unix.AT_FDCWD, path, unix.AT_STATX_DONT_SYNC, unix.STATX_INO, &st) // it must not ask any mount
		return err == nil && unix.Mkdev(st.Dev_major, st.Dev_minor) == dev && st.Ino == ino.Serial()
	})
}

// procFile returns the content of /proc/PID/NAME, or "" if it cannot be read.
func procFile(pid uint32, name string) string {
	b, _ := os.ReadFile("/proc/" + strconv.FormatUint(uint64(pid), 10) + "/" + name)
	return string(b)
}

// statusOf parses /proc/PID/status. It returns false if the thread no longer exists.
func statusOf(pid uint32) (map[string]string, bool) {
	text := procFile(pid, "status")
	if text == "" {
		return nil, false
	}
	s := map[string]string{}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(line, ":")
		s[key] = strings.TrimSpace(value)
	}
	return s, true
}

// maxCreds bounds the credentials remembered: pairs of uid and gid.
const maxCreds = 4096

// creds caches the credentials of callers, so that a request need not allocate them. It is safe for concurrent use.
type creds struct {
	door fsapi.Door
	m    sync.Map // uint64 of uid and gid to *fsapi.Cred
	n    atomic.Int64
}

// of returns the credentials of a request's caller, marked as already checked by the kernel.
func (c *creds) of(h *fuse.InHeader) *fsapi.Cred {
	key := uint64(h.Uid)<<32 | uint64(h.Gid)
	if v, ok := c.m.Load(key); ok {
		return v.(*fsapi.Cred)
	}
	cred := &fsapi.Cred{Uid: h.Uid, Gid: h.Gid, KernelChecked: true, Door: c.door}
	if c.n.Load() < maxCreds {
		if _, loaded := c.m.LoadOrStore(key, cred); !loaded {
			c.n.Add(1)
		}
	}
	return cred
}

// caller describes a request's caller for the log.
func caller(h *fuse.InHeader) string {
	return fmt.Sprintf("uid=%d gid=%d pid=%d", h.Uid, h.Gid, h.Pid)
}
