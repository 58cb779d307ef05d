package pebble

import "sync/atomic"

// Bounds of one database's MaxOpenFiles. Pebble keeps up to 64 tables and 10 other files open, however few it is allowed.
const minOpenFiles, maxOpenFiles = 74, 1000

// openFiles is shared by all stores of the process, as the limit is.
var openFiles fileBudget

// fileBudget divides a quarter of the process's descriptors among its databases. Safe for concurrent use.
type fileBudget struct{ taken atomic.Int64 }

// take returns the share of one more database, under the process's limit. That is half of what is left, since Pebble cannot
// shrink a share when the node joins another metadata group.
func (b *fileBudget) take(limit int) int {
	for {
		taken := b.taken.Load()
		n := min(max((int64(limit/4)-taken)/2, minOpenFiles), maxOpenFiles)
		if b.taken.CompareAndSwap(taken, taken+n) {
			return int(n)
		}
	}
}

func (b *fileBudget) release(n int) { b.taken.Add(-int64(n)) }
