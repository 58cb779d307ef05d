//go:build !cgo

package pebble

// OffHeap returns the bytes that an engine with the given cache and memtable sizes allocates outside the Go heap: none
// without cgo.
func OffHeap(_, _ int64) int64 { return 0 }
