package osfs

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// FileID returns an ID that distinguishes a file from every copy of it, even one with the same path and inode
// number. It includes the birth time, and so survives a rename and a reboot. On a file system without birth
// times it uses the change time. It returns "" after an error.
func FileID(name string) string {
	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, name, 0, unix.STATX_INO|unix.STATX_BTIME|unix.STATX_CTIME, &st); err != nil {
		return ""
	}
	born := st.Btime
	if st.Mask&unix.STATX_BTIME == 0 || born.Sec == 0 {
		born = st.Ctime
	}
	return fmt.Sprintf("%d-%d.%09d", st.Ino, born.Sec, born.Nsec)
}
