//go:build unix && (!linux || clientonly)

package transfer

import (
	"io/fs"
	"syscall"
)

func inodeOf(fi fs.FileInfo) (id FileID, nlink uint32) {
	st := fi.Sys().(*syscall.Stat_t)
	return FileID{uint64(st.Dev), st.Ino}, uint32(st.Nlink)
}
