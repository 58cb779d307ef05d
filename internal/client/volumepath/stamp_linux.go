package volumepath

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"
)

// stampOf returns the stamp of dir, bypassing the kernel's attribute cache.
func stampOf(dir string) stamp {
	var st unix.Statx_t
	s := stamp{err: unix.EINTR}
	for errors.Is(s.err, unix.EINTR) {
		s.err = unix.Statx(unix.AT_FDCWD, dir, unix.AT_STATX_FORCE_SYNC, unix.STATX_CTIME|unix.STATX_BTIME, &st)
	}
	if s.change = time.Unix(st.Ctime.Sec, int64(st.Ctime.Nsec)); st.Mask&unix.STATX_BTIME != 0 {
		s.birth = time.Unix(st.Btime.Sec, int64(st.Btime.Nsec))
	}
	return s
}
