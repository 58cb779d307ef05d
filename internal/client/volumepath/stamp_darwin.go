package volumepath

import (
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// stampOf returns the stamp of dir. Opening the directory makes the NFS client revalidate its cached attributes.
func stampOf(dir string) stamp {
	f, err := os.Open(dir)
	if err != nil {
		return stamp{err: err}
	}
	defer f.Close()
	var st unix.Stat_t
	err = unix.Fstat(int(f.Fd()), &st)
	return stamp{change: time.Unix(st.Ctim.Unix()), err: err}
}
