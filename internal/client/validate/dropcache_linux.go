//go:build linux && (amd64 || arm64)

package validate

import (
	"os"
	"syscall"
)

// dropCache evicts a file from the page cache, so that reads reach the file system. Dirty pages may stay.
func dropCache(f *os.File) {
	const dontNeed = 4 // POSIX_FADV_DONTNEED
	_, _, _ = syscall.Syscall6(syscall.SYS_FADVISE64, f.Fd(), 0, 0, dontNeed, 0, 0)
}
