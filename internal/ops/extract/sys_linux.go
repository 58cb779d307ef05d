package extract

import (
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// canSyncFS reports whether syncfs(2) works for fd. The kernel does not forward it to FUSE servers.
func canSyncFS(fd int) bool {
	var st unix.Statfs_t
	return unix.Fstatfs(fd, &st) == nil && st.Type != unix.FUSE_SUPER_MAGIC
}

// syncFS calls syncfs(2) on the file system of fd. If supported is false, the caller must sync each file.
func syncFS(fd int) (supported bool, err error) {
	if !canSyncFS(fd) {
		return false, nil
	}
	return true, retry(func() error { return unix.Syncfs(fd) })
}

// pathOf returns the path of a staged file, for system calls that take no directory descriptor. If /proc is
// mounted, the path stays valid even if another user renames the staging directory.
func (s *staging) pathOf(name string) string {
	dir := fmt.Sprint("/proc/self/fd/", s.fd)
	if unix.Access(dir, unix.F_OK) != nil {
		dir = s.path
	}
	return filepath.Join(dir, name)
}
