package osfs

import (
	"errors"
	"math"
	"syscall"
)

// enotsupp is the kernel-internal ENOTSUPP, which package syscall lacks. NFS leaks it to programs if the server
// has no hard links or locks.
const enotsupp = syscall.Errno(524)

// Unsupported reports whether err means that the file system does not support the operation.
func Unsupported(err error) bool {
	return errors.Is(err, errors.ErrUnsupported) || errors.Is(err, enotsupp)
}

// Linkless reports whether an error of Link means that hard links are unsupported, or that the file has too
// many.
func Linkless(err error) bool {
	return Unsupported(err) || errors.Is(err, syscall.EPERM) || errors.Is(err, syscall.EMLINK)
}

// Lockless reports whether an error of Lock means that locks are unsupported, as on some mounts of a NAS.
func Lockless(err error) bool { return Unsupported(err) || errors.Is(err, syscall.ENOLCK) }

// lockError normalizes an error of flock(2) on a writable file. SMB returns EACCES instead of EWOULDBLOCK if another
// machine holds the lock.
func lockError(err error) error {
	if errors.Is(err, syscall.EACCES) {
		return syscall.EWOULDBLOCK
	}
	return err
}

// bytesOf returns blocks times unit, capped to fit an int64. Some unbounded file systems report more than that.
func bytesOf(blocks uint64, unit int64) int64 {
	if unit <= 0 {
		return 0
	}
	return int64(min(blocks, uint64(math.MaxInt64/unit))) * unit
}
