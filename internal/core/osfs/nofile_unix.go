//go:build linux || darwin

package osfs

import (
	"math"
	"syscall"
)

// OpenFileLimit returns how many descriptors the process may have now (RLIMIT_NOFILE). The drives together keep at most a quarter
// of them open for later use, and the metadata another quarter.
func OpenFileLimit() int {
	limit := syscall.Rlimit{Cur: 1024}
	_ = syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit) // it fails only for bad arguments
	return int(min(limit.Cur, math.MaxInt32))
}
