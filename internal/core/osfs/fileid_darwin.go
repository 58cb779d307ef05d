package osfs

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// FileID returns an ID that distinguishes a file from every copy of it, and survives a rename and a reboot.
// Copies keep their birth time on macOS, so it relies on inode numbers. It returns "" after an error, and on
// file systems whose inode numbers may not be stable.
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
