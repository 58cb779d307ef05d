//go:build linux

package fuse

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/transport/fuseconn"
)

// Linux passes sync(2) on to a FUSE server only if its type is fuseblk, since 6.18. Real mounts must stay
// fuse.strake, so the sync hook is a separate, empty fuseblk file system. It is attached to no directory, and only a
// descriptor keeps it and its loop device alive. It is thus in no mount table, and ends with the process.

// hookRequestTimeout is when the kernel gives up on a stopped process, and aborts the hook's connection. This is the
// least that it accepts. It checks at the same interval, so sync(2) may wait twice as long.
const hookRequestTimeout = 15 * time.Second

// HookSync makes every sync(2) on this machine call barrier, and wait up to 12 seconds for it, until the process ends.
// barrier may be called concurrently. HookSync fails without root, Linux 6.18 or loop devices.
func HookSync(barrier func(context.Context) error, log *slog.Logger) error {
	switch {
	case !machineSyncEnabled():
		return errors.New("STRAKE_MACHINE_SYNC is off")
	case os.Geteuid() != 0:
		return errors.New("this process does not run as root")
	case !kernelAtLeast(6, 18):
		return errors.New("the kernel is older than Linux 6.18")
	}
	fs := &hookFS{RawFileSystem: fuse.NewDefaultRawFileSystem(), barrier: barrier, log: log}
	hook, err := fs.mount()
	if err != nil {
		return err
	}
	go fs.keepMounted(hook)
	return nil
}

func kernelAtLeast(wantMajor, wantMinor int) bool {
	var u unix.Utsname
	if unix.Uname(&u) != nil {
		return false
	}
	var major, minor int
	_, _ = fmt.Sscanf(unix.ByteSliceToString(u.Release[:]), "%d.%d", &major, &minor) // 0.0 if it cannot be parsed
	return major > wantMajor || major == wantMajor && minor >= wantMinor
}

// hookFS is the file system of the sync hook.
type hookFS struct {
	fuse.RawFileSystem
	barrier func(context.Context) error
	log     *slog.Logger
}

// hookMount is one mount of a hookFS.
type hookMount struct {
	fd   int // from fsmount(2)
	conn *fuseconn.Conn
}

// SyncFs implements fuseconn.Syncer.
func (fs *hookFS) SyncFs(<-chan struct{}, *fuse.InHeader) fuse.Status {
	if err := serveMachineSync(fs.barrier); err != nil {
		fs.log.Warn(machineSyncFailed, "err", err)
		return fuse.EIO // never ENOSYS, after which the kernel would not ask again
	}
	return fuse.OK
}

// GetAttr implements fuse.RawFileSystem, for programs such as lsof that examine all descriptors.
func (fs *hookFS) GetAttr(_ <-chan struct{}, _ *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	out.Attr = fuse.Attr{Ino: fuse.FUSE_ROOT_ID, Mode: unix.S_IFDIR | 0o500, Nlink: 2}
	return fuse.OK
}

// keepMounted serves the mount, and replaces it whenever the kernel has aborted it, as after SIGSTOP. It never
// unmounts a live one: that would wait for this process's own reply.
func (fs *hookFS) keepMounted(m *hookMount) {
	for {
		m.conn.Serve()
		_ = m.conn.Close()
		_ = unix.Close(m.fd)
		var err error
		if m, err = fs.mount(); err != nil {
			fs.log.Warn("sync no longer waits for the mounts: use 'strake flush'", "err", err)
			return
		}
	}
}

func (fs *hookFS) mount() (*hookMount, error) {
	loop, err := openEmptyLoopDevice()
	if err != nil {
		return nil, fmt.Errorf("set up a loop device: %w", err)
	}
	defer loop.Close()
	device, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("open /dev/fuse: %w", err)
	}
	m := &hookMount{}
	if m.fd, err = mountDetached(loop.Name(), device); err != nil {
		_ = unix.Close(device)
		return nil, fmt.Errorf("mount fuseblk: %w", err)
	}
	m.conn, err = fuseconn.Open(device, fs, fuseconn.Options{
		Capabilities: fuse.CAP_REQUEST_TIMEOUT, RequestTimeout: hookRequestTimeout,
		MaxWrite: 8 << 10, MaxBackground: 1, MaxMemory: 1 << 20, Log: fs.log,
		OnPanic: func(any) fuse.Status { return fuse.EIO },
	})
	if err != nil {
		_ = unix.Close(m.fd)
		return nil, err
	}
	return m, nil
}

// mountDetached creates a fuseblk file system, and returns the descriptor of a mount that is attached nowhere.
//
// The end of such a file system waits for the reply to DESTROY. When a process exits, the kernel releases its mounts
// only after all its files, so /dev/fuse is closed by then and nothing waits. That would not hold for the descriptor
// from fsopen(2).
func mountDetached(source string, device int) (int, error) {
	config, err := unix.Fsopen("fuseblk", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return -1, err
	}
	defer func() { _ = unix.Close(config) }()
	for key, value := range map[string]string{
		"source": source, "subtype": "strake-sync", "fd": strconv.Itoa(device), "rootmode": "40000", "user_id": "0", "group_id": "0",
	} {
		if err := unix.FsconfigSetString(config, key, value); err != nil {
			return -1, err
		}
	}
	if err := unix.FsconfigCreate(config); err != nil {
		return -1, err
	}
	return unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, 0)
}

// openEmptyLoopDevice returns a loop device that is freed when its last user closes it. Its size is 0, so that
// nothing takes it for a disk.
func openEmptyLoopDevice() (*os.File, error) {
	control, err := os.OpenFile("/dev/loop-control", os.O_RDWR, 0)
	if err != nil {
		return nil, err
	}
	defer control.Close()
	backing, err := unix.MemfdCreate("strake-sync", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	defer func() { _ = unix.Close(backing) }()
	config := unix.LoopConfig{Fd: uint32(backing), Info: unix.LoopInfo64{Flags: unix.LO_FLAGS_AUTOCLEAR}}
	for range 64 { // another process may take the free device first
		n, err := unix.IoctlRetInt(int(control.Fd()), unix.LOOP_CTL_GET_FREE)
		if err != nil {
			return nil, err
		}
		loop, err := os.OpenFile("/dev/loop"+strconv.Itoa(n), os.O_RDWR, 0)
		if err != nil {
			return nil, err
		}
		if err = unix.IoctlLoopConfigure(int(loop.Fd()), &config); err == nil {
			return loop, nil
		}
		_ = loop.Close()
		if !errors.Is(err, unix.EBUSY) {
			return nil, err
		}
	}
	return nil, unix.EBUSY
}
