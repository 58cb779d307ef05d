//go:build unix

package osfs

import (
	"io/fs"
	"syscall"
)

// OwnerOf returns the user and the group of a file. Both are 0 if the system has no such ids.
func OwnerOf(info fs.FileInfo) (uid, gid int) {
	if st, ok := info.Sys().(*syscall.Stat_t); ok {
		return int(st.Uid), int(st.Gid)
	}
	return 0, 0
}
