package extract

import (
	"fmt"
	"path/filepath"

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

// pathOf is a path to a staged file for calls that take no directory descriptor. With /proc, it holds
// even if another user renames the staging directory.
func (s *staging) pathOf(name string) string {
	dir := fmt.Sprint("/proc/self/fd/", s.fd)
	if unix.Access(dir, unix.F_OK) != nil {
		dir = s.path
	}
	return filepath.Join(dir, name)
}
