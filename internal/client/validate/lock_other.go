//go:build !unix || solaris || aix

package validate

import (
	"errors"
	"os"
	"syscall"
)

// lockFile does nothing on this platform, so concurrent runs are not detected.
func lockFile(*os.File) error { return nil }

func isNoSpace(err error) bool { return errors.Is(err, syscall.ENOSPC) }
