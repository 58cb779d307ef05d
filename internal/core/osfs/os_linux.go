package osfs

import (
	"strings"

	"golang.org/x/sys/unix"
)

// DirectIO is the flag of OpenFile that bypasses the page cache: O_DIRECT of
// open(2). Memory, offsets and lengths must then be multiples of DirectAlign.
// A file system that has none refuses the open with EINVAL. Zero where the
// host knows no such flag.
const DirectIO = unix.O_DIRECT

// SyncData is fdatasync(2).
func (f *osFile) SyncData() error { return f.control("fdatasync", unix.Fdatasync) }

func syncRange(fd int, off, n int64) error {
	err := unix.SyncFileRange(fd, off, n, unix.SYNC_FILE_RANGE_WRITE)
	if Unsupported(err) {
		return nil
	}
	return err
}

// willNeed asks for one window after another. Linux silently shortens the advice to the device's largest request, so
// each step repeats it for the rest of its window.
func willNeed(fd int, off, n int64) error {
	const window, step = 512 << 10, 128 << 10
	for done := int64(0); done < n; done += step {
		if err := unix.Fadvise(fd, off+done, min(window-done%window, n-done), unix.FADV_WILLNEED); err != nil {
			return err
		}
	}
	return nil
}

func preallocate(fd int, off, n int64) error {
	return unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, off, n)
}

func statFS(name string) (Capacity, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(name, &st); err != nil {
		return Capacity{}, err
	}
	unit := st.Frsize
	if unit == 0 {
		unit = st.Bsize
	}
	return Capacity{Total: bytesOf(st.Blocks, unit), Free: bytesOf(st.Bfree, unit), Avail: bytesOf(st.Bavail, unit)}, nil
}

// unionBranches returns the directories that make up a directory of mergerfs, and nil for any other.
func unionBranches(name string) []string {
	const attribute = "user.mergerfs.allpaths"
	var st unix.Stat_t
	if unix.Stat(name, &st) != nil || unix.Major(st.Dev) != 0 {
		return nil
	}
	if _, err := unix.Getxattr(name, attribute, nil); err != nil {
		return nil
	}
	paths := make([]byte, 64<<10) // the most that Linux allows an attribute
	n, err := unix.Getxattr(name, attribute, paths)
	if err != nil {
		return nil
	}
	return strings.Split(string(paths[:n]), "\x00")
}
