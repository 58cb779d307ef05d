//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package osfs

import (
	"os"
	"syscall"
)

func flockExclusive(f *os.File) error {
	for {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err != syscall.EINTR {
			return err
		}
	}
}

// flockRelease ignores errors, because the last close releases the lock in any case.
func flockRelease(fd uintptr) { _ = syscall.Flock(int(fd), syscall.LOCK_UN) }
