//go:build !cgo

package pebble

// OffHeap is how many bytes an engine with a cache and memtables of these sizes takes outside Go's heap: none
// without cgo.
func OffHeap(_, _ int64) int64 { return 0 }
