package blob

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"sync"

	"github.com/strakefs/strake/internal/backend/blob/cache"
	"github.com/strakefs/strake/internal/core/fsapi"
)

const (
	// A cached block begins every bucketBlockStride bytes of a segment. Blocks overlap, so that a small frame ends in
	// the block in which it begins.
	bucketBlockBytes  = 5 << 20
	bucketBlockStride = bucketBlockBytes - 256<<10
	// minCacheForBlocks is the smallest chunk cache that takes blocks. In a smaller one they would evict prefetched chunks.
	minCacheForBlocks = 32 << 20
	// smallRequest is the size in bytes below which a request is worth saving.
	smallRequest = 2 << 20
	// A read is scattered if it needs scatteredFrom small requests or uses a cached block. With manyRequests, its
	// blocks are fetched even on their first use.
	scatteredFrom, manyRequests = 3, 8
	// maxRecentBlocks bounds bucketBlockCache.recent.
	maxRecentBlocks = 1024
	// savedRequestFactor is the multiple of its size that a frame from a cached block repays, since it saved a request.
	savedRequestFactor = 4
)

// bucketBlockCache saves requests for scattered reads of a bucket. A file that was written in random order has frames
// all over its segments, so each read needs a few from everywhere, and the next read their neighbours. When such a read
// touches a block for the second time, the whole block is fetched into the chunk cache, still sealed. Frames are
// verified when they are taken out. Safe for concurrent use.
//
// The speculative traffic is bounded: each block adds its size to a limited debt, and each frame that a reader needs
// from a bucket repays its own size. Small files get here one read at a time: see readaround.go.
type bucketBlockCache struct {
	s *Store

	mu     sync.Mutex
	debt   int64                      // bytes; guarded by mu
	recent map[cache.Key]bool         // recently touched blocks; guarded by mu
	demand map[cache.Key]*blockDemand // guarded by mu
}

// bucketBlockKey returns a block's cache key. It has too many zeros and repeats to collide with a chunk hash.
func bucketBlockKey(id fsapi.SegmentID, block int64) cache.Key {
	var k cache.Key
	k.Chunk[0] = id[len(id)-1] + byte(block)                                                     // it only spreads blocks over the cache's shards
	binary.LittleEndian.PutUint64(k.Chunk[8:], binary.LittleEndian.Uint64(id[8:])+uint64(block)) // not negative
	copy(k.Chunk[16:], id[:])
	return k
}

// borrow adds n bytes to the debt, unless that would exceed the prefetch budget or half the cache.
func (bc *bucketBlockCache) borrow(n int64) bool {
	bc.mu.Lock()
	defer bc.mu.Unlock()
	if bc.debt+n > min(bc.s.o.PrefetchBytes, bc.s.o.CacheBytes/2) {
		return false
	}
	bc.debt += n
	return true
}

// repay takes n bytes off the debt.
func (bc *bucketBlockCache) repay(n int) {
	bc.mu.Lock()
	defer bc.mu.Unlock()
	bc.debt = max(bc.debt-int64(n), 0)
}

// markTouched records a use of a block, and reports whether it was also used recently.
func (bc *bucketBlockCache) markTouched(key cache.Key) bool {
	bc.mu.Lock()
	defer bc.mu.Unlock()
	before := bc.recent[key]
	if bc.recent == nil || len(bc.recent) >= maxRecentBlocks {
		bc.recent = map[cache.Key]bool{}
	}
	bc.recent[key] = true
	return before
}

// touchedBlock is a block in which small requests begin.
type touchedBlock struct {
	segment  *segmentRead
	block    int64
	requests int
	priority int
}

// touchedBlocks returns the bucket blocks in which small requests begin, and the number of those requests.
func touchedBlocks(segments []*segmentRead) (touched []touchedBlock, small int) {
	for _, g := range segments {
		for _, r := range g.requests {
			if !g.cost.bucket || r.size() >= smallRequest {
				continue
			}
			block := r[0].off / bucketBlockStride
			if n := len(touched); n == 0 || touched[n-1].segment != g || touched[n-1].block != block {
				touched = append(touched, touchedBlock{segment: g, block: block, priority: r[0].n})
			}
			b := &touched[len(touched)-1]
			b.requests, b.priority = b.requests+1, min(b.priority, r.priority())
			small++
		}
	}
	return touched, small
}

// planLoads registers the loads of the blocks that save the most requests. The caller must run every step, before any
// step that reads a frame, because readers wait for them.
func (bc *bucketBlockCache) planLoads(segments []*segmentRead) (steps []readStep) {
	if bc.s.o.CacheBytes < minCacheForBlocks {
		return nil
	}
	touched, small := touchedBlocks(segments)
	if small < scatteredFrom && !slices.ContainsFunc(segments, func(g *segmentRead) bool { return g.usesBlocks }) {
		return nil
	}
	slices.SortStableFunc(touched, func(a, b touchedBlock) int { return cmp.Compare(b.requests, a.requests) })
	for _, b := range touched {
		again := bc.markTouched(bucketBlockKey(b.segment.id, b.block)) || b.requests > 1 && small >= manyRequests
		if !again {
			continue
		}
		if load := bc.beginLoad(b.segment.id, b.segment.location, b.block); load != nil {
			steps = append(steps, readStep{b.priority, load})
		}
	}
	return steps
}

// beginLoad registers the load of a block, which the caller must run. It returns nil if the block is cached or being
// loaded, or the debt is too high.
func (bc *bucketBlockCache) beginLoad(id fsapi.SegmentID, at *segmentLocation, block int64) (load func(context.Context)) {
	key, off := bucketBlockKey(id, block), block*bucketBlockStride
	size := min(bucketBlockBytes, at.size-off)
	if size <= 0 || !bc.s.needsLoad(key) || !bc.borrow(size) {
		return nil
	}
	ld, started := bc.s.loads.begin(key)
	if !started {
		bc.repay(int(size))
		return nil
	}
	return func(ctx context.Context) {
		defer bc.s.loads.end(key, ld)
		bc.loadBlock(ctx, bc.s.hedger.hedgeReads(ctx, bc.s.sources(id, at, 0))[0], key, off, size)
	}
}

// loadBlock fetches a block into the cache. It ignores errors, which the reads of its frames will report.
func (bc *bucketBlockCache) loadBlock(ctx context.Context, src segmentSource, key cache.Key, off, size int64) {
	buf := bc.s.pool.Get(int(size))
	if readLong(ctx, src, off, buf.B) != nil {
		bc.s.pool.Put(buf)
		return
	}
	bc.s.cache.PutPrefetched(key, buf)
	bc.s.reportBadParts(src.faults(), true) // shards that had to be reconstructed
}

// has reports whether bytes [off, end) of a segment are cached or being loaded.
func (bc *bucketBlockCache) has(id fsapi.SegmentID, off, end int64) bool {
	return fitsBlock(off, end) && !bc.s.needsLoad(bucketBlockKey(id, off/bucketBlockStride))
}

// fitsBlock reports whether [off, end) ends in the block in which it begins.
func fitsBlock(off, end int64) bool { return off%bucketBlockStride+end-off <= bucketBlockBytes }

// read fills p with a segment's unverified bytes from off, waiting for a load in flight. If it returns false, the
// caller must read the drive.
func (bc *bucketBlockCache) read(ctx context.Context, id fsapi.SegmentID, off int64, p []byte) bool {
	if !fitsBlock(off, off+int64(len(p))) {
		return false
	}
	key := bucketBlockKey(id, off/bucketBlockStride)
	bc.s.loads.wait(ctx, key)
	c := bc.s.cache.Get(key)
	if c == nil {
		bc.markTouched(key)
		return false
	}
	defer c.Release()
	return copy(p, c.Bytes()[min(int(off%bucketBlockStride), len(c.Bytes())):]) == len(p)
}
