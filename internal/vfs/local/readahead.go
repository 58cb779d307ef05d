package local

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// readAhead detects sequential reads on one handle and sizes its prefetch window. It affects only speed, never the
// bytes that a read returns.
type readAhead struct {
	mu           sync.Mutex
	next         int64 // offset of the next sequential read
	runs         int   // counts the runs of sequential reads
	seqReads     int   // length of the current run of sequential reads
	seqBytes     int64 // bytes read in that run
	prevSeqBytes int64 // seqBytes before the last read
	prefetchEnd  int64 // offset up to which data has been prefetched
	fragmentsEnd int64 // the same for fragments, which are prefetched further
	pageCacheEnd int64 // offset up to which prefetches have gone through the page cache
	complete     bool  // the last prefetch was accepted in full
	cold         bool  // the last read needed stored data, not only dirty data

	planning chan struct{} // closed when the read that is starting a prefetch has done so; nil: there is none
}

// reorderSlack returns by how many bytes sequential reads of n bytes may be out of order: those of the kernel's own
// read-ahead, or of a client's queue.
func reorderSlack(n int64) int64 { return max(1<<20, 8*n) }

// recordRead records a read. It reports whether the read is sequential, and whether the previous one needed stored data.
func (f *file) recordRead(off int64, n int) (sequential, cold bool) {
	a := &f.ahead
	a.mu.Lock()
	defer a.mu.Unlock()
	slack := reorderSlack(int64(n))
	if off >= a.next-slack && off <= a.next+slack && (a.seqReads > 0 || off == a.next) {
		a.seqReads++
	} else {
		a.seqReads, a.seqBytes, a.prefetchEnd, a.fragmentsEnd, a.cold = 0, 0, 0, 0, false
		a.runs, a.pageCacheEnd, a.complete = a.runs+1, 0, false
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

// awaitPlanLocked waits while another read starts the prefetch that a read up to end needs. It would otherwise fetch its chunks
// one by one, and the prefetch then load them again. It returns false if the caller has nothing to plan. REQUIRES a.mu, which it
// releases while it waits.
func (a *readAhead) awaitPlanLocked(ctx context.Context, end int64) bool {
	for a.planning != nil && end > a.prefetchEnd && ctx.Err() == nil {
		done := a.planning
		a.mu.Unlock()
		select {
		case <-done:
		case <-ctx.Done():
		}
		a.mu.Lock()
	}
	return a.planning == nil
}

// readAhead prefetches [at, end) and the window after it, once half of the previous window is consumed. It runs before
// the read: one reader has several reads in flight, and each would otherwise fetch its few chunks separately. once says
// that its reads bypass the page cache: see minDirectRead.
func (f *file) readAhead(ctx context.Context, at, end int64, once bool) {
	if f.fs.o.ReadAheadBytes <= 0 || f.flags&(vfs.OpenDirect|vfs.OpenUncached) != 0 {
		return
	}
	limit, hinted := vfs.ReadEnd(ctx)
	if !hinted {
		limit = fsapi.MaxFileSize
	}
	a, windowLimit := &f.ahead, f.windowLimit(ctx, once)
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.awaitPlanLocked(ctx, end) {
		return
	}
	size := a.windowSize(hinted)
	window := min(size, windowLimit)
	p := aheadPlan{from: max(a.prefetchEnd, at), upto: min(end+window, limit), limit: limit, once: once}
	if window == 0 || p.from-end > window/2 || p.from >= p.upto {
		return
	}
	if a.complete && at-a.prefetchEnd <= reorderSlack(end-at) { // this read has overtaken others
		p.from = a.prefetchEnd
	}
	if n := min(fragmentLead*size, f.fs.o.ReadAheadBytes); window >= steadyReadAhead && a.fragmentsEnd < p.upto+n/4 {
		p.fragmentsFrom, p.fragmentBytes = a.fragmentsEnd, n
	}
	run, done := a.runs, make(chan struct{})
	a.planning = done
	a.mu.Unlock()
	got, fragmentsEnd := f.prefetch(ctx, p)
	a.mu.Lock()
	if a.runs == run {
		a.prefetchEnd, a.fragmentsEnd, a.complete = got, max(a.fragmentsEnd, fragmentsEnd), got >= p.upto
		if !once {
			a.pageCacheEnd = got
		}
	}
	a.planning = nil
	close(done)
}

// aheadPlan is what one call of readAhead prefetches.
type aheadPlan struct {
	from, upto int64 // the window
	limit      int64 // the offset at which the reader will stop
	once       bool
	// If the window is scattered, fragmentBytes of the fragments beyond it and beyond fragmentsFrom are added.
	fragmentsFrom, fragmentBytes int64
}

// prefetch starts loading chunks, and returns the offsets up to which the blob store has accepted all, and the fragments. It
// passes one list, so that the store can coalesce neighbours in a segment.
func (f *file) prefetch(ctx context.Context, p aheadPlan) (got, fragmentsEnd int64) {
	list, got := f.appendExtents(ctx, nil, p.from, p.upto)
	if got == p.upto { // the store can free a chunk after its last read only if the list has all its extents
		list, got = f.appendExtents(ctx, list, got, min(chunksEnd(list), p.limit))
	}
	fragmentsEnd = got
	if p.fragmentBytes > 0 && isScattered(list) {
		list, fragmentsEnd = f.appendFragments(ctx, list, max(got, p.fragmentsFrom), min(got+fragmentReach*p.fragmentBytes, p.limit), p.fragmentBytes)
	}
	if n := f.fs.o.Blob.ReadAhead(f.fs.vol, list, p.once); n < len(list) { // the next read asks for the rest
		fragmentsEnd = max(p.from, list[n].Off)
	}
	return min(got, fragmentsEnd), fragmentsEnd
}

const (
	// minDirectRead is the size in bytes from which the sequential reads of a caller with a page cache bypass that cache on
	// the drives (blob.ReadOnce). The kernel makes such requests only when it reads far ahead itself, and so keeps the disk busy.
	minDirectRead = 512 << 10
	// directReadAhead bounds the window of such a reader from a local replica, which comes on top of the kernel's.
	directReadAhead = 6 << 20
)

// inPageCache reports whether a prefetch has already asked the kernel for the stored bytes at off.
func (a *readAhead) inPageCache(off int64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return off < a.pageCacheEnd
}

// windowLimit returns how many bytes of the file may be read ahead.
func (f *file) windowLimit(ctx context.Context, once bool) int64 {
	if isLocal := f.fs.o.IsLocal; isLocal != nil && once {
		if pol, err := f.fs.inherited.policyOf(ctx, f.n); err == nil && len(pol.Copies) > 0 && pol.Copies[0].K == 0 && isLocal(pol.Copies) {
			return min(directReadAhead, f.fs.o.ReadAheadBytes)
		}
	}
	return f.fs.o.ReadAheadBytes
}

// maxAheadExtents roughly limits the extents of one window.
const maxAheadExtents = 8192

// chunksEnd returns the file offset up to which the chunks of exts would reach if nothing had overwritten them.
func chunksEnd(exts []fsapi.Extent) (end int64) {
	for i := range exts {
		e := &exts[i]
		end = max(end, e.Off-int64(e.ChunkOff)+int64(e.ChunkLen))
	}
	return end
}

// appendExtents appends the extents of [at, end) that list lacks, and returns the offset up to which it is complete.
func (f *file) appendExtents(ctx context.Context, list []fsapi.Extent, at, end int64) (_ []fsapi.Extent, next int64) {
	for next = at; next < end && len(list) < maxAheadExtents; {
		exts, to, err := f.fs.extentsAt(ctx, f.n, next, end, true)
		if err != nil {
			break
		}
		if len(list) > 0 && len(exts) > 0 && exts[0].Off == list[len(list)-1].Off {
			exts = exts[1:]
		}
		list, next = append(list, exts...), to
	}
	return list, next
}

// Random writes leave fragments: small chunks, which each flush has stored in one segment in the order of the file. One
// window needs only one or two from each of many segments. So fragments are prefetched further ahead, until they alone
// fill a window, and each request then reads a run of them.
const (
	fragmentLead  = 4  // how many times as fast their window grows
	fragmentReach = 16 // how many times their window is searched for them
	// minScatter is how often the fragments of a window must change their segment for that to be worth it.
	minScatter = 16
	// fragmentPage is how many extents are loaded at a time, and maxFragmentPages how often.
	fragmentPage, maxFragmentPages = 1024, 32
)

func isFragment(e *fsapi.Extent) bool {
	return e.Kind == fsapi.ExtentData && e.ChunkLen < meta.SmallExtentBytes
}

// isScattered reports whether the fragments among exts take turns between segments.
func isScattered(exts []fsapi.Extent) bool {
	var last fsapi.SegmentID
	changes := 0
	for i := range exts {
		if e := &exts[i]; isFragment(e) && e.Loc.Segment != last {
			last, changes = e.Loc.Segment, changes+1
		}
	}
	return changes >= minScatter
}

// appendFragments appends about maxBytes of the fragments of [at, end) to list, and returns the offset that it has reached. It
// bypasses the extent cache, from which it would evict the reader's extents.
func (f *file) appendFragments(ctx context.Context, list []fsapi.Extent, at, end, maxBytes int64) ([]fsapi.Extent, int64) {
	for range maxFragmentPages {
		exts, err := f.fs.loadExtents(ctx, f.n, at, end, fragmentPage)
		if err != nil {
			break
		}
		for i := range exts {
			if e := &exts[i]; isFragment(e) {
				if maxBytes -= max(int64(e.ChunkLen), minPageSize); maxBytes < 0 {
					return list, at
				}
				list = append(list, *e)
			}
			at = exts[i].End()
		}
		if len(exts) < fragmentPage {
			return list, max(at, end)
		}
	}
	return list, at
}
