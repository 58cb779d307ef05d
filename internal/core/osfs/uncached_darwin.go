package osfs

import (
	"errors"

	"golang.org/x/sys/unix"
)

func pread(fd int, p []byte, off int64) (int, error) { return unix.Pread(fd, p, off) }

// setDirect sets F_NOCACHE, which keeps pages out of the cache but still reads those that are in it.
func setDirect(fd int, on bool) error {
	value := 0
	if on {
		value = 1
	}
	_, err := unix.FcntlInt(uintptr(fd), unix.F_NOCACHE, value)
	return err
}

// evict drops the pages of a file from the cache. macOS has no posix_fadvise.
func evict(fd int) error {
	var st unix.Stat_t
	if err := unix.Fstat(fd, &st); err != nil || st.Size == 0 {
		return err
	}
	pages, err := unix.Mmap(fd, 0, int(st.Size), unix.PROT_READ, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	return errors.Join(unix.Msync(pages, unix.MS_SYNC|unix.MS_INVALIDATE), unix.Munmap(pages))
}
