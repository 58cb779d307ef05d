package osfs

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// FileID tells a file of this machine from every copy of it. It survives a rename and a reboot. "": it cannot be
// read, or the file system makes up its inode numbers. Copies keep their birth time on macOS, so those must differ.
func FileID(name string) string {
	var on unix.Statfs_t
	var st unix.Stat_t
	if unix.Statfs(name, &on) != nil || unix.Stat(name, &st) != nil {
		return ""
	}
	if kind := unix.ByteSliceToString(on.Fstypename[:]); kind != "apfs" && kind != "hfs" {
		return ""
	}
	return fmt.Sprintf("%d-%d.%09d", st.Ino, st.Btim.Sec, st.Btim.Nsec)
}
