package local

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// readAhead detects sequential reads on one handle and sizes its prefetch window. It affects only speed, never the
// bytes that a read returns.
type readAhead struct {
	mu           sync.Mutex
	next         int64 // offset of the next sequential read
	seqReads     int   // length of the current run of sequential reads
	seqBytes     int64 // bytes read in that run
	prevSeqBytes int64 // seqBytes before the last read
	prefetchEnd  int64 // offset up to which data has been prefetched
	cold         bool  // the last read needed stored data, not only dirty data
}

// recordRead records a read. It reports whether the read is sequential, and whether the previous one needed stored data.
func (f *file) recordRead(off int64, n int) (sequential, cold bool) {
	a := &f.ahead
	a.mu.Lock()
	defer a.mu.Unlock()
	// The kernel's own read-ahead, and the requests of a client's queue, may arrive a little out of order.
	slack := max(1<<20, 8*int64(n))
	if off >= a.next-slack && off <= a.next+slack && (a.seqReads > 0 || off == a.next) {
		a.seqReads++
	} else {
		a.seqReads, a.seqBytes, a.prefetchEnd, a.cold = 0, 0, 0, false
	}
	a.prevSeqBytes = a.seqBytes
	a.seqBytes += int64(n)
	a.next = off + int64(n)
	return a.seqReads > 0, a.cold
}

// setCold records whether a sequential read needed stored data, and returns its argument.
func (a *readAhead) setCold(stored bool) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.cold = stored
	return stored
}

// Window sizes, in bytes. The window grows in few steps, because each step costs a request to a bucket.
const (
	// readAheadThreshold is how much must have been read sequentially before read-ahead starts. The last read does not
	// count: the kernel makes it up to four times as large as the application asked for.
	readAheadThreshold = 256 << 10
	// initialReadAhead is the window until the reader has read as much.
	initialReadAhead = 1 << 20
	// steadyReadAhead is the minimum window from then on. It keeps several requests in flight.
	steadyReadAhead = 4 << 20
)

// windowSize returns how many bytes to read ahead, before Options.ReadAheadBytes caps it. hinted means that the reader has
// announced a longer read. REQUIRES a.mu.
func (a *readAhead) windowSize(hinted bool) int64 {
	switch {
	case hinted || a.prevSeqBytes >= initialReadAhead:
		return max(steadyReadAhead, 2*a.seqBytes)
	case a.prevSeqBytes >= readAheadThreshold:
		return initialReadAhead
	}
	return 0
}

// readAhead prefetches [at, end) and the window after it, once half of the previous window is consumed. It runs before
// the read: one reader has several reads in flight, and each would otherwise fetch its few chunks separately.
func (f *file) readAhead(ctx context.Context, at, end int64) {
	if f.fs.o.ReadAheadBytes <= 0 || f.flags&(vfs.OpenDirect|vfs.OpenUncached) != 0 {
		return
	}
	hintedEnd, hinted := vfs.ReadEnd(ctx)
	a := &f.ahead
	a.mu.Lock()
	window := min(f.fs.o.ReadAheadBytes, a.windowSize(hinted))
	from, upto := max(a.prefetchEnd, at), end+window
	if hinted {
		upto = min(upto, hintedEnd)
	}
	if window == 0 || from-end > window/2 || from >= upto {
		a.mu.Unlock()
		return
	}
	a.prefetchEnd = upto
	a.mu.Unlock()
	if got := f.prefetch(ctx, from, upto); got < upto {
		a.mu.Lock()
		defer a.mu.Unlock()
		if a.prefetchEnd == upto { // the next read asks for the rest
			a.prefetchEnd = got
		}
	}
}

// maxAheadExtents roughly limits the extents of one prefetch.
const maxAheadExtents = 8192

// prefetch starts loading the chunks of [at, end) and returns the offset up to which the blob store accepted them. It
// passes one list, so that the store can coalesce neighbours in a segment.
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
