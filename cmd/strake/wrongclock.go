//go:build wrongclock && linux

package main

import (
	"os"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"

	"github.com/strakefs/strake/internal/core/clock"
)

// The build tag wrongclock is for tests of clock jumps. aheadEnv names a file whose first eight bytes hold the
// offset of the wall clock in seconds, as a signed integer in native byte order. The file is mapped, so a test can
// change the offset at any time. The monotonic clock is unaffected, as when a machine's clock is set.
const aheadEnv = "STRAKE_CLOCK_AHEAD"

var ahead = sync.OnceValue(func() *int64 {
	f, err := os.Open(os.Getenv(aheadEnv))
	if err != nil {
		return new(int64)
	}
	defer f.Close()
	b, err := syscall.Mmap(int(f.Fd()), 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		return new(int64)
	}
	return (*int64)(unsafe.Pointer(&b[0]))
})

// The clock is replaced here, not in its own package, so that the tag recompiles only this one.
func init() { clock.Real = wrongClock{clock.Real} }

type wrongClock struct{ clock.Clock }

// Now adds the offset directly to the field Time.wall, whose seconds start at bit 30. Time.Add would shift the
// monotonic reading, too.
func (wrongClock) Now() time.Time {
	t := time.Now()
	*(*uint64)(unsafe.Pointer(&t)) += uint64(atomic.LoadInt64(ahead())) << 30
	return t
}
