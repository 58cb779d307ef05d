package osfs

import "unsafe"

// DirectBuffer allocates a buffer whose address is aligned for DirectIO. Its length is n rounded up to
// DirectAlign.
func DirectBuffer(n int) []byte {
	n = (n + DirectAlign - 1) / DirectAlign * DirectAlign
	b := make([]byte, n+DirectAlign)
	skip := int(-uintptr(unsafe.Pointer(unsafe.SliceData(b))) % DirectAlign)
	return b[skip : skip+n : skip+n]
}

// IsDirectAligned reports whether the address of p suits DirectIO.
func IsDirectAligned(p []byte) bool {
	return uintptr(unsafe.Pointer(unsafe.SliceData(p)))%DirectAlign == 0
}
