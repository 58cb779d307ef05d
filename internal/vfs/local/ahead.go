package local

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// readAhead watches a handle for reading from one end to the other.
type readAhead struct {
	mu     sync.Mutex
	next   int64 // where a sequential read would go on
	runs   int   // sequential reads up to here
	read   int64 // bytes of them
	before int64 // the same, without the last one
	upto   int64 // prefetched up to here
	cold   bool  // the last of them read stored data
}

// sequential notes a read and says whether it goes on where another ended, and
// whether that one read stored data.
func (f *file) sequential(off int64, n int) (seq, cold bool) {
	a := &f.ahead
	a.mu.Lock()
	defer a.mu.Unlock()
	// The kernel's own read-ahead may arrive a little out of order.
	if off >= a.next-1<<20 && off <= a.next+1<<20 && (a.runs > 0 || off == a.next) {
		a.runs++
	} else {
		a.runs, a.read, a.upto, a.cold = 0, 0, 0, false
	}
	a.before = a.read
	a.read += int64(n)
	a.next = off + int64(n)
	return a.runs > 0, a.cold
}

// found notes whether a sequential read read stored data, and returns it.
func (a *readAhead) found(stored bool) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cold = stored
	return stored
}

// The window grows in few steps, since each costs a request of a bucket. All are bytes.
const (
	// streamFrom is how much a reader must have read and come back for more, to have anything read ahead.
	// The last read proves nothing: the kernel makes it up to four times as large as a program asked for.
	streamFrom = 256 << 10
	// firstAhead is the window until the reader has read as much.
	firstAhead = 1 << 20
	// fullAhead is the least window from then on, which keeps several requests under way.
	fullAhead = 4 << 20
)

// window is how far to read ahead, before Options.ReadAhead bounds it. told: the reader has said
// that it goes on. REQUIRES a.mu.
func (a *readAhead) window(told bool) int64 {
	switch {
	case told || a.before >= firstAhead:
		return max(fullAhead, 2*a.read)
	case a.before >= streamFrom:
		return firstAhead
	}
	return 0
}

// readAhead asks blob for the chunks of a read of [at, end) and for those that
// follow, when half of what was asked for before has been read. It comes before
// the read: several reads of one reader are under way at a time, and each would
// ask for its own few chunks.
func (f *file) readAhead(ctx context.Context, at, end int64) {
	if f.fs.o.ReadAhead <= 0 || f.flags&vfs.OpenDirect != 0 {
		return
	}
	last, told := vfs.ReadEnd(ctx)
	a := &f.ahead
	a.mu.Lock()
	window := min(f.fs.o.ReadAhead, a.window(told))
	from, upto := max(a.upto, at), end+window
	if told {
		upto = min(upto, last)
	}
	if window == 0 || from-end > window/2 || from >= upto {
		a.mu.Unlock()
		return
	}
	a.upto = upto
	a.mu.Unlock()
	if got := f.prefetch(ctx, from, upto); got < upto {
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.upto == upto { // the next read asks for the rest
			a.upto = got
		}
	}
}

// maxAheadExtents bounds the extents of one step of read-ahead, about.
const maxAheadExtents = 8192

// prefetch asks blob for the chunks of [at, end) and says how far it will load them. They go in one
// list, so that blob can join the neighbours in a segment.
func (f *file) prefetch(ctx context.Context, at, end int64) int64 {
	var list []fsapi.Extent
	next := at
	for next < end && len(list) < maxAheadExtents {
		exts, to, err := f.fs.extentsAt(ctx, f.n, next, end, true)
		if err != nil {
			break
		}
		list, next = append(list, exts...), to
	}
	if n := f.fs.o.Blob.Prefetch(f.fs.vol, list); n < len(list) {
		return max(at, list[n].Off)
	}
	return next
}
