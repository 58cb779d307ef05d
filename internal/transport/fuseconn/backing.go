package fuseconn

import (
	"errors"
	"fmt"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The ioctls for FUSE passthrough, from linux/fuse.h.
const (
	backingOpen  = 0x4010E501 // FUSE_DEV_IOC_BACKING_OPEN
	backingClose = 0x4004E502 // FUSE_DEV_IOC_BACKING_CLOSE
)

// backingMap is struct fuse_backing_map.
type backingMap struct {
	fd    int32
	flags uint32
	_     uint64
}

// RegisterBacking registers f as a passthrough backing file. The kernel reads it directly if a reply to OPEN has
// fuse.FOPEN_PASSTHROUGH and the returned id. It keeps f open until UnregisterBacking, or longer while applications use
// it. It needs fuse.CAP_PASSTHROUGH and root.
func (c *Conn) RegisterBacking(f *os.File) (id int32, err error) {
	m := backingMap{fd: int32(f.Fd())}
	n, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(c.fd), backingOpen, uintptr(unsafe.Pointer(&m)))
	if errno != 0 {
		return 0, fmt.Errorf("register a FUSE passthrough file: %w", errno)
	}
	return int32(n), nil
}

// UnregisterBacking unregisters a backing file.
func (c *Conn) UnregisterBacking(id int32) {
	_, _, _ = unix.Syscall(unix.SYS_IOCTL, uintptr(c.fd), backingClose, uintptr(unsafe.Pointer(&id)))
}

// BackingInUse reports whether applications still have a backing file open or mapped. A mapping outlives RELEASE, because it
// pins only the backing file (backing_file_mmap in fs/backing-file.c). The test is a write lease, which the kernel
// grants only on a file with no other opens (fcntl(2)).
func (c *Conn) BackingInUse(f *os.File) bool {
	_, err := unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	if err == nil {
		_, err = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_UNLCK)
	}
	return errors.Is(err, unix.EAGAIN)
}
