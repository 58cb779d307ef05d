package extract

import (
	"golang.org/x/sys/unix"
)

// syncFS makes all that was written to the file system of fd durable, and reports whether it can.
func syncFS(fd int) (supported bool, err error) {
	var st unix.Statfs_t
	if unix.Fstatfs(fd, &st) != nil || st.Type == unix.FUSE_SUPER_MAGIC { // the kernel does not pass syncfs on
		return false, nil
	}
	return true, retry(func() error { return unix.Syncfs(fd) })
}
