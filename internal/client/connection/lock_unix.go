//go:build unix

package connection

import (
	"os"
	"syscall"
)

// lockDir takes an exclusive flock on dir. If the file system does not allow that, it proceeds without the lock.
func lockDir(dir string) (unlock func()) {
	f, err := os.Open(dir)
	if err != nil {
		return func() {}
	}
	_ = syscall.Flock(int(f.Fd()), syscall.LOCK_EX)
	return func() { _ = f.Close() }
}
