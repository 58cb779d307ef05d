//go:build linux

package fuse

import (
	"slices"
	"testing"
	"unsafe"
)

// The next release reads these records from a running mount's logs. A change needs a new version of mountstate.
func TestRecordLayouts(t *testing.T) {
	if unsafe.Sizeof(uintptr(0)) != 8 {
		t.Skip("the figures are those of 64-bit systems")
	}
	got := []uintptr{
		unsafe.Sizeof(changeHead{}), unsafe.Offsetof(changeHead{}.Kind), uintptr(changeRemovexattr),
		unsafe.Sizeof(write{}), uintptr(writeAllocate), unsafe.Sizeof(cachedEntry{}),
	}
	if want := []uintptr{104, 98, 8, 32, 3, 16}; !slices.Equal(got, want) {
		t.Errorf("the layout is %v, want %v", got, want)
	}
}
