package fuseconn

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// statfsFiles answers STATFS with a function.
type statfsFiles struct {
	fuse.RawFileSystem
	statfs func(cancel <-chan struct{}, h *fuse.InHeader) fuse.Status
}

func (f statfsFiles) StatFs(cancel <-chan struct{}, h *fuse.InHeader, _ *fuse.StatfsOut) fuse.Status {
	return f.statfs(cancel, h)
}

// A request that one Conn has left unanswered reaches the next. A kernel that cannot resend fails just that request.
func TestRequestUnderWay(t *testing.T) {
	for _, resends := range []bool{true, false} {
		t.Run(fmt.Sprint("resends=", resends), func(t *testing.T) {
			check := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
			}
			dir := t.TempDir()
			fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
			if err == nil {
				err = unix.Mount("test", dir, "fuse", 0, fmt.Sprintf("fd=%d,rootmode=40000,user_id=0,group_id=0", fd))
			}
			if err != nil {
				t.Skipf("it needs root and FUSE: %v", err)
			}
			defer unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH)
			begun := make(chan RequestID, 1)
			first, err := Open(fd, statfsFiles{fuse.NewDefaultRawFileSystem(), func(cancel <-chan struct{}, h *fuse.InHeader) fuse.Status {
				begun <- IDOf(h)
				<-cancel
				return fuse.EINTR
			}}, testOptions())
			check(err)
			if !resends {
				first.offered &^= fuse.CAP_HAS_RESEND
			} else if !first.Settings().CanResend() {
				check(first.Close())
				t.Skip("it needs Linux 6.9")
			}
			kept, err := first.Share()
			check(err)
			served, result := make(chan struct{}), make(chan error, 1)
			go func() { defer close(served); first.Serve() }()
			go func() { result <- statfsUninterrupted(dir) }()
			id := <-begun
			ended, cancel := context.WithCancel(t.Context())
			cancel()
			first.Suspend(ended, func() {})
			<-served
			check(first.Close())

			if resends {
				q, err := NewQueue(kept, first.Settings())
				check(err)
				q.Fill()
				check(q.Release())
			} else if err := <-result; !errors.Is(err, unix.ECONNABORTED) {
				t.Errorf("the request has ended with %v", err)
			}
			next, err := Resume(kept, statfsFiles{fuse.NewDefaultRawFileSystem(), func(_ <-chan struct{}, h *fuse.InHeader) fuse.Status {
				if IsResent(h) != (IDOf(h) == id) {
					t.Errorf("request %x has come after %x", h.Unique, id)
				}
				return fuse.OK
			}}, testOptions(), first.Settings())
			check(err)
			served = make(chan struct{})
			go func() { defer close(served); next.Serve() }()
			if resends {
				check(<-result)
			}
			check(statfsUninterrupted(dir))
			check(unix.Unmount(dir, 0))
			<-served
			check(next.Close())
		})
	}
}

// statfsUninterrupted blocks the signal by which Suspend wakes this process's threads, which would cancel the request.
func statfsUninterrupted(dir string) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	var blocked, old unix.Sigset_t
	blocked.Val[0] = 1 << (unix.SIGURG - 1)
	if err := unix.PthreadSigmask(unix.SIG_BLOCK, &blocked, &old); err != nil {
		return err
	}
	return errors.Join(unix.Statfs(dir, new(unix.Statfs_t)), unix.PthreadSigmask(unix.SIG_SETMASK, &old, nil))
}
