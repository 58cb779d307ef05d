//go:build unix

package connection

import (
	"os"
	"syscall"
)

// lockDir keeps other callers out until unlock is called, as far as the file system allows.
func lockDir(dir string) (unlock func()) {
	f, err := os.Open(dir)
	if err != nil {
		return func() {}
	}
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_EX)
	return func() { _ = f.Close() }
}
