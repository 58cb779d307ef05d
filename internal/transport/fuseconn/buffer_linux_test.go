package fuseconn

import (
	"slices"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The kernel copies a request to a killed process only if that needs no new page.
func TestNewBuffersAreResident(t *testing.T) {
	const maxWrite, count = 1 << 20, 32 // more than the heap has used before
	pool, page := newBufferPool(maxWrite, 2*count*maxWrite), unix.Getpagesize()
	var held []*requestBuffer
	for range count {
		b := pool.get()
		held = append(held, b)
		pages := make([]byte, residentBytes/page)
		_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&(*b)[0])), uintptr(len(pages)*page), uintptr(unsafe.Pointer(&pages[0])))
		if absent := slices.IndexFunc(pages, func(p byte) bool { return p&1 == 0 }); errno != 0 || absent >= 0 {
			t.Fatalf("page %d of buffer %d is not in memory: %v", absent, len(held), errno)
		}
	}
}
