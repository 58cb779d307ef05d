package blob

import (
	"sync"

	"github.com/strakefs/strake/internal/backend/blob/cache"
	"github.com/strakefs/strake/internal/backend/blob/slab"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// maxPrefetches bounds the calls of Prefetch whose chunks are being loaded at a time.
	maxPrefetches = 64
	// prefetchWidth is how many requests each has under way.
	prefetchWidth = 32
)

// Prefetch starts loading the chunks of extents into the cache, the first ones first, as
// many as Options.Prefetch bytes allow at a time; it does not block, and leaves
// out the rest. It returns how many of the extents it did not leave out. Neighbours in a
// segment come in one request, in whatever order the extents name them: one long list takes
// fewer requests than several short ones.
func (s *Store) Prefetch(vol fsapi.VolumeID, exts []fsapi.Extent) int {
	var missing []int
	for i := range exts {
		if e := &exts[i]; e.Kind == fsapi.ExtentData && s.absent(cache.Key{Volume: vol, Chunk: e.Chunk}) {
			missing = append(missing, i)
		}
	}
	if len(missing) == 0 {
		return len(exts)
	}
	p := &prefetch{multiRead: multiRead{s: s, vol: vol}}
	n := s.prefetching.admit(p, exts, missing)
	if n > 0 && !s.background(p.load) {
		for i := range p.chunks {
			p.arrived(i, nil, closed("prefetch"))
		}
		s.prefetching.end()
		n = 0
	}
	if n < len(missing) {
		return missing[n]
	}
	return len(exts)
}

// prefetch is the chunks that one call of Prefetch loads.
type prefetch struct {
	multiRead
	loads []*load // by chunk
}

// add makes the load of an extent's chunk p's, unless it has been begun.
func (p *prefetch) add(e *fsapi.Extent) bool {
	ld, mine := p.s.loads.begin(cache.Key{Volume: p.vol, Chunk: e.Chunk})
	if mine {
		p.chunks, p.loads = append(p.chunks, fsapi.Chunk{ID: e.Chunk, Len: e.ChunkLen, Loc: e.Loc}), append(p.loads, ld)
	}
	return mine
}

func (p *prefetch) load() {
	defer p.s.prefetching.end()
	p.done = p.arrived
	p.run(p.s.ctx, prefetchWidth)
}

// arrived ends a chunk's load. After an error, a reader who has joined it loads alone.
func (p *prefetch) arrived(n int, plain *slab.Buf, err error) {
	k, ld := cache.Key{Volume: p.vol, Chunk: p.chunks[n].ID}, p.loads[n]
	if ld.err = err; err == nil {
		p.s.stats.prefetched.Add(1)
		p.s.cache.PutAhead(k, plain)
	}
	p.s.prefetching.release(memoryOf(p.chunks[n].Len))
	p.s.loads.end(k, ld)
}

// prefetching is the account of what is being prefetched. Safe for concurrent use.
type prefetching struct {
	mu    sync.Mutex // taken before that of loads
	calls int        // guarded by mu
	bytes int64      // of chunks that have not arrived; guarded by mu
}

// admit adds to p the first of the missing extents, as many as there is room for, and says how
// many. Unless that is 0, the caller calls end. A little room is not used for a part of them:
// that would make many small requests.
func (a *prefetching) admit(p *prefetch, exts []fsapi.Extent, missing []int) int {
	limit := p.s.o.Prefetch
	var need int64
	for _, i := range missing {
		need += memoryOf(exts[i].ChunkLen)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.calls == maxPrefetches || limit-a.bytes < min(need, p.s.o.requestBytes()) {
		return 0
	}
	n := 0
	for ; n < len(missing); n++ {
		e := &exts[missing[n]]
		if a.bytes+memoryOf(e.ChunkLen) > limit {
			break
		}
		if p.add(e) {
			a.bytes += memoryOf(e.ChunkLen)
		}
	}
	if n > 0 {
		a.calls++
	}
	return n
}

func (a *prefetching) release(bytes int64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.bytes -= bytes
}

func (a *prefetching) end() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls--
}
