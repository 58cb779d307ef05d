//go:build unix && !solaris && !aix

package validate

import (
	"errors"
	"os"
	"syscall"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// lockFile locks the journal until f is closed, or returns fsapi.Busy. On a file system without locks it
// succeeds, and concurrent runs are not detected.
func lockFile(f *os.File) error {
	err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return fsapi.Errorf(fsapi.Busy, "another strake validate works in this directory: wait for it, or give a directory of its own")
	}
	return nil
}

func isNoSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}
