package mountpoint

import (
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// inUse reports whether a program has a regular file open: the kernel then refuses a write lease (fcntl(2)). A file
// that cannot have leases is judged by its age.
func inUse(name string, fi fs.FileInfo) bool {
	f, err := os.Open(name)
	if err != nil {
		return false // the upload will fail, too
	}
	defer f.Close() // releases the lease
	_, err = unix.FcntlInt(f.Fd(), unix.F_SETLEASE, unix.F_WRLCK)
	return errors.Is(err, unix.EAGAIN) || err != nil && recent(fi)
}
