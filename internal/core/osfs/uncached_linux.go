package osfs

import (
	"fmt"
	"os"
	"path"

	"golang.org/x/sys/unix"
)

func pread(fd int, p []byte, off int64) (int, error) { return unix.Pread(fd, p, off) }

func setDirect(fd int, on bool) error {
	flags := 0
	if on {
		flags = unix.O_DIRECT
	}
	_, err := unix.FcntlInt(uintptr(fd), unix.F_SETFL, flags)
	return err
}

// evict drops the clean pages of a file from the page cache, and those that its FUSE server would answer from.
func evict(fd int) error {
	if name := fuseBacking(fd); name != "" {
		if below, err := unix.Open(name, unix.O_RDONLY|unix.O_CLOEXEC|unix.O_NONBLOCK, 0); err == nil { // a device needs root
			_ = unix.Fadvise(below, 0, 0, unix.FADV_DONTNEED)
			_ = unix.Close(below)
		}
	}
	return unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED)
}

// fuseBacking returns what the FUSE server of a file reads through the page cache: the block device of ntfs-3g or exfat-fuse, or
// the file on a branch of mergerfs. Otherwise it returns "".
func fuseBacking(fd int) string {
	var st unix.Stat_t
	var on unix.Statfs_t
	if unix.Fstat(fd, &st) != nil {
		return ""
	}
	if unix.Major(st.Dev) == 0 {
		var name [unix.PathMax]byte
		n, err := unix.Fgetxattr(fd, "user.mergerfs.fullpath", name[:])
		if err != nil || unix.Fstatfs(fd, &on) != nil || on.Type != unix.FUSE_SUPER_MAGIC {
			return ""
		}
		return string(name[:n])
	}
	if unix.Fstatfs(fd, &on) != nil || on.Type != unix.FUSE_SUPER_MAGIC {
		return ""
	}
	node, err := os.Readlink(fmt.Sprintf("/sys/dev/block/%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev)))
	if err != nil {
		return ""
	}
	return "/dev/" + path.Base(node)
}
