//go:build linux

package fuse

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// asUser runs fn on a thread of user and group 1234, with further groups.
func asUser(groups []int, fn func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // and never unlocked: the thread ends with the goroutine
		err := errors.Join(unix.Setgroups(groups), unix.Setfsgid(1234), unix.Setfsuid(1234))
		if err == nil {
			err = fn()
		}
		done <- err
	}()
	return <-done
}

// When a change by another user returns, the kernel no longer has a mode with set-ID bits to execute
// the file with, and its capabilities are gone (xfstests generic/355, 683 to 685, 688).
func TestChangesDropPrivileges(t *testing.T) {
	s := mountFS(t, model.New(model.Options{}), func(o *Options) { o.Suid = true })
	dir := s.r.o.Dir
	must(t, os.WriteFile(filepath.Join(dir, "source"), []byte("other"), 0o644))
	src, err := os.Open(filepath.Join(dir, "source"))
	must(t, err)
	defer src.Close()
	write := func(fd int) error { _, err := unix.Pwrite(fd, make([]byte, 4096), 0); return err }
	capability := append([]byte{1, 0, 0, 2, 0, 0x20}, make([]byte, 14)...) // version 2, CAP_NET_RAW
	for name, c := range map[string]struct {
		flags  int
		change func(fd int) error
	}{
		"write":     {0, write},
		"direct":    {unix.O_DIRECT, write},
		"append":    {unix.O_APPEND, write},
		"open":      {unix.O_TRUNC, func(int) error { return nil }},
		"truncate":  {0, func(fd int) error { return unix.Ftruncate(fd, 1) }},
		"fallocate": {0, func(fd int) error { return unix.Fallocate(fd, 0, 0, 4096) }},
		"copy": {0, func(fd int) error {
			_, err := unix.CopyFileRange(int(src.Fd()), new(int64), fd, nil, 5, 0)
			return err
		}},
	} {
		for _, m := range []struct {
			mode, want uint32
			groups     []int
		}{{0o6777, 0o777, nil}, {0o6666, 0o666, nil}, {0o6666, 0o2666, []int{4321}}} {
			p := filepath.Join(dir, name)
			must(t, errors.Join(os.WriteFile(p, []byte("program"), 0o644), os.Chown(p, 4321, 4321), unix.Chmod(p, m.mode)))
			must(t, unix.Setxattr(p, vfs.CapabilityXattr, capability, 0))
			var st unix.Statx_t
			err := asUser(m.groups, func() error {
				fd, err := unix.Open(p, unix.O_WRONLY|c.flags, 0)
				if err != nil {
					return err
				}
				// Asking for the mode alone gets the cached one, as execve(2) does.
				return errors.Join(c.change(fd), unix.Statx(fd, "", unix.AT_EMPTY_PATH, unix.STATX_MODE, &st), unix.Close(fd))
			})
			if got := uint32(st.Mode & 0o7777); err != nil || got != m.want {
				t.Errorf("%s of mode %o with groups %v: mode %o, %v; want %o", name, m.mode, m.groups, got, err, m.want)
			}
			if _, err := unix.Getxattr(p, vfs.CapabilityXattr, nil); !errors.Is(err, unix.ENODATA) {
				t.Errorf("capabilities after %s: %v, want ENODATA", name, err)
			}
		}
	}
}
