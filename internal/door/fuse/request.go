//go:build linux

package fuse

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// requestCtx is the context of one request: it is done when the channel is
// closed. Being one pointer, it becomes a context.Context without allocation.
//
// The kernel sends INTERRUPT for any signal, which no disk file system lets its
// callers see: a Go program is signalled all the time by its own scheduler, git
// by its progress timer. So only calls that wait for other processes (locks)
// take the request's own channel. Calls that merely read take it too but are
// tried again unless the caller dies (see retry); calls that change something
// take the server's, which closes when the mount is given up.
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

// retry reports whether a call that failed with err because of an INTERRUPT
// should be made again, patiently: it should unless process pid is dying, for
// then nobody waits for the answer and the kernel waits only to reap it.
func retry(err error, pid uint32) bool {
	return err != nil && fsapi.KindOf(err) == fsapi.Interrupted && !Dying(pid)
}

// Dying reports whether a thread has SIGKILL pending, has become a zombie, or
// is gone (proc(5)). pid 0 is the kernel itself, which does not die.
func Dying(pid uint32) bool {
	if pid == 0 {
		return false
	}
	const kill = uint64(1) << (syscall.SIGKILL - 1)
	s, ok := statusOf(pid)
	if !ok || strings.HasPrefix(s["State"], "Z") || strings.HasPrefix(s["State"], "X") {
		return true
	}
	for _, key := range []string{"SigPnd", "ShdPnd"} {
		if set, err := strconv.ParseUint(s[key], 16, 64); err == nil && set&kill != 0 {
			return true
		}
	}
	return false
}

// Descends reports whether a thread is of a process, or of one that it started, which may have its locks (flock(2)). It is
// also true of a thread that is gone.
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

// statusOf is what the kernel says of a thread (proc(5)); false: it is gone.
func statusOf(pid uint32) (map[string]string, bool) {
	b, err := os.ReadFile("/proc/" + strconv.FormatUint(uint64(pid), 10) + "/status")
	if err != nil {
		return nil, false
	}
	s := map[string]string{}
	for line := range strings.Lines(string(b)) {
		key, value, _ := strings.Cut(line, ":")
		s[key] = strings.TrimSpace(value)
	}
	return s, true
}

// maxCreds bounds the credentials remembered: pairs of uid and gid.
const maxCreds = 4096

// creds remembers the credentials of callers, so that a request needs no new
// ones. Safe for concurrent use.
type creds struct {
	door fsapi.Door
	m    sync.Map // uint64 of uid and gid to *fsapi.Cred
	n    atomic.Int64
}

// of is who asks by h. The kernel has checked permissions already.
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

// String names the caller for the log.
func caller(h *fuse.InHeader) string {
	return fmt.Sprintf("uid=%d gid=%d pid=%d", h.Uid, h.Gid, h.Pid)
}
