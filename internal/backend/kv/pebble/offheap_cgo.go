//go:build cgo

package pebble

// OffHeap is how many bytes an engine with a cache and memtables of these sizes takes outside Go's heap. With cgo,
// Pebble gets them from C's allocator.
func OffHeap(cache, memTable int64) int64 { return cache + memTables*memTable }
