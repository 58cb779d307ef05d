package osfs

import (
	"errors"
	"syscall"
)

// syncFully calls full, or plain if the file system does not know full. After any other error it must not try again:
// a second sync may succeed although the data is lost.
//
// It is for macOS, where full is F_FULLFSYNC. Package os falls back only on ENOTSUP, the answer of SMB.
func syncFully(full, plain func() error) error {
	if err := full(); !unknownControl(err) {
		return err
	}
	return plain()
}

// unknownControl reports whether an error of fcntl(2) says that the file system does not implement the command.
func unknownControl(err error) bool {
	return Unsupported(err) || errors.Is(err, syscall.ENOTTY) || errors.Is(err, syscall.EINVAL)
}
