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

// A program that is built with the tag wrongclock is for tests of clocks that jump. Its clock is as many
// seconds ahead as the first eight bytes of the file say that this variable of the environment names: a signed
// integer in the order of the machine. What measures how long things take goes on as before, as in a
// machine whose clock is set.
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

// Now changes what Time.wall says, which has the seconds from its 30th bit on. Time.Add would change the monotonic
// reading, too.
func (wrongClock) Now() time.Time {
	t := time.Now()
	*(*uint64)(unsafe.Pointer(&t)) += uint64(atomic.LoadInt64(ahead())) << 30
	return t
}
