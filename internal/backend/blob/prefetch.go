package blob

import (
	"cmp"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob/cache"
	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// maxPrefetches bounds the calls of Prefetch whose chunks are being loaded at a time.
	maxPrefetches = 64
	// prefetchWidth is how many requests each has in flight.
	prefetchWidth = 32
)

// Prefetch starts loading the chunks of extents into the cache, in order, up to Options.PrefetchBytes bytes in flight. It
// waits for no drive, and returns how many leading extents it accepted. Neighbours in a segment share a request whatever
// their order, so one long list needs fewer requests than several short ones. Large uncompressed chunks in local
// directories go to the kernel's page cache instead, and do not count against that limit.
func (s *Store) Prefetch(vol fsapi.VolumeID, exts []fsapi.Extent) int {
	return s.prefetch(multiRead{s: s, vol: vol}, exts)
}

// ReadAhead is Prefetch for a reader that goes on sequentially beyond exts. once says that it reads them with ReadOnce. Large
// uncompressed chunks on local disks are then left to its own reads, large compressed ones bypass the page cache, and all
// local chunks leave this store's cache when they have been read.
func (s *Store) ReadAhead(vol fsapi.VolumeID, exts []fsapi.Extent, once bool) int {
	return s.prefetch(multiRead{s: s, vol: vol, scan: true, once: once}, exts)
}

func (s *Store) prefetch(m multiRead, exts []fsapi.Extent) int {
	var missing []int
	kernel := kernelPrefetch{s: s, once: m.once}
	for i := range exts {
		if e := &exts[i]; e.Kind == fsapi.ExtentData && s.needsLoad(cache.Key{Volume: m.vol, Chunk: e.Chunk}) && !kernel.add(e) {
			missing = append(missing, i)
		}
	}
	kernel.start()
	if len(missing) == 0 {
		return len(exts)
	}
	p := &prefetchJob{multiRead: m, wanted: wantedBytes(exts)}
	n := s.prefetching.reserve(p, exts, missing)
	if n > 0 && !s.goBackground(p.load) {
		for i := range p.chunks {
			p.finishChunk(i, nil, closedError("prefetch"))
		}
		s.prefetching.end()
		n = 0
	}
	if n < len(missing) {
		return missing[n]
	}
	return len(exts)
}

// prefetchJob is the chunks that one call of Prefetch loads.
type prefetchJob struct {
	multiRead
	loads  []*pendingLoad          // by chunk
	wanted map[fsapi.ChunkID]int64 // see wantedBytes
}

// wantedBytes returns how much a reader of exts takes from each chunk that was partly overwritten. It omits chunks that
// may have further extents before or after the list.
func wantedBytes(exts []fsapi.Extent) (wanted map[fsapi.ChunkID]int64) {
	from, to := exts[0].Off, exts[0].End()
	for i := range exts {
		if exts[i].Off == to {
			to = exts[i].End()
		}
	}
	for i := range exts {
		e := &exts[i]
		if start := e.Off - int64(e.ChunkOff); e.Len < int64(e.ChunkLen) && start >= from && start+int64(e.ChunkLen) <= to {
			if wanted == nil {
				wanted = map[fsapi.ChunkID]int64{}
			}
			wanted[e.Chunk] += e.Len
		}
	}
	return wanted
}

// add registers the load of an extent's chunk, unless one is in flight.
func (p *prefetchJob) add(e *fsapi.Extent) bool {
	ld, started := p.s.loads.begin(cache.Key{Volume: p.vol, Chunk: e.Chunk})
	if started {
		p.chunks, p.loads = append(p.chunks, chunkOf(e)), append(p.loads, ld)
	}
	return started
}

func (p *prefetchJob) load() {
	defer p.s.prefetching.end()
	p.done = p.finishChunk
	p.run(p.s.ctx, prefetchWidth)
}

// finishChunk ends a chunk's load. After an error, waiting readers fetch the chunk themselves.
func (p *prefetchJob) finishChunk(n int, plain *slab.Buf, err error) {
	k, ld := cache.Key{Volume: p.vol, Chunk: p.chunks[n].ID}, p.loads[n]
	if ld.err = err; err == nil {
		p.s.stats.prefetched.Add(1)
		if c := &p.chunks[n]; (p.once || c.Len >= minUncachedRead) && p.isLocal(c) { // the kernel's page cache serves a second reader
			p.s.cache.PutStreamed(k, plain, int(cmp.Or(p.wanted[c.ID], int64(c.Len))))
		} else {
			p.s.cache.PutPrefetched(k, plain)
		}
	}
	p.s.prefetching.release(memoryOf(p.chunks[n].Len))
	p.s.loads.end(k, ld)
}

// prefetchBudget bounds the calls and bytes of prefetches in flight. Safe for concurrent use.
type prefetchBudget struct {
	mu    sync.Mutex // taken before loadGroup.mu
	calls int        // guarded by mu
	bytes int64      // of chunks that have not arrived; guarded by mu
}

// reserve adds to p as many leading missing extents as the budget allows, and returns their number. Unless that is 0,
// the caller must call end. A small remainder of the budget stays unused, since it would cause many small requests.
func (b *prefetchBudget) reserve(p *prefetchJob, exts []fsapi.Extent, missing []int) int {
	limit := p.s.o.PrefetchBytes
	var need int64
	for _, i := range missing {
		need += memoryOf(exts[i].ChunkLen)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.calls == maxPrefetches || limit-b.bytes < min(need, p.s.o.requestBytes()) {
		return 0
	}
	n := 0
	for ; n < len(missing); n++ {
		e := &exts[missing[n]]
		if b.bytes+memoryOf(e.ChunkLen) > limit {
			break
		}
		if p.add(e) {
			b.bytes += memoryOf(e.ChunkLen)
		}
	}
	if n > 0 {
		b.calls++
	}
	return n
}

func (b *prefetchBudget) release(bytes int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.bytes -= bytes
}

func (b *prefetchBudget) end() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.calls--
}
