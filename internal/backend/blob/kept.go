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
	// keptBytes is the size of a kept block. One begins every keptStride bytes of a segment: they
	// overlap, so that a small frame ends in the block in which it begins.
	keptBytes  = 5 << 20
	keptStride = keptBytes - 256<<10
	// keptCache is the smallest cache that keeps blocks: in less, they would push out what was read ahead.
	keptCache = 32 << 20
	// smallRequest is the size in bytes below which a request is worth saving.
	smallRequest = 2 << 20
	// A read that takes scatteredFrom small requests is scattered, as is one that uses a kept block.
	// One that takes manyRequests need not follow another to have its blocks fetched.
	scatteredFrom, manyRequests = 3, 8
	// maxAsked bounds the blocks of which it is remembered that they were asked.
	maxAsked = 1024
)

// keptBlocks serves scattered reads of a bucket. A file that was written in random order
// has its frames all over its segments, so each step of a reader needs a few from
// everywhere, and the next step their neighbours. If such a read asks a block that was asked
// before, the block is fetched whole, and kept in the chunk cache as stored. Frames are
// verified when they are taken out. Safe for concurrent use.
//
// That is a bet on the reader going on. The stake is bounded: each block adds its size to
// a debt, and each frame that is needed of a bucket takes its own off.
type keptBlocks struct {
	s *Store

	mu    sync.Mutex
	debt  int64              // bytes; guarded by mu
	asked map[cache.Key]bool // lately; guarded by mu
}

// keptKey is a block's key in the cache. No chunk's hash has so many zeros and repeats in it.
func keptKey(id fsapi.SegmentID, block int64) cache.Key {
	var k cache.Key
	k.Chunk[0] = id[len(id)-1] + byte(block)                                                     //nolint:gosec // it only spreads blocks over the cache's shards
	binary.LittleEndian.PutUint64(k.Chunk[8:], binary.LittleEndian.Uint64(id[8:])+uint64(block)) //nolint:gosec // not negative
	copy(k.Chunk[16:], id[:])
	return k
}

// borrow adds n bytes to the debt, unless that would be more than may be read ahead, or kept.
func (k *keptBlocks) borrow(n int64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.debt+n > min(k.s.o.Prefetch, k.s.o.CacheBytes/2) {
		return false
	}
	k.debt += n
	return true
}

// earn takes n bytes off the debt.
func (k *keptBlocks) earn(n int) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.debt = max(k.debt-int64(n), 0)
}

// askedBefore notes that a block is asked, and reports whether it was lately.
func (k *keptBlocks) askedBefore(key cache.Key) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	before := k.asked[key]
	if k.asked == nil || len(k.asked) >= maxAsked {
		k.asked = map[cache.Key]bool{}
	}
	k.asked[key] = true
	return before
}

// askedBlock is a block in which small requests begin.
type askedBlock struct {
	of       *segmentRead
	block    int64
	requests int
	urgency  int
}

// askedBlocks are the blocks of buckets in which small requests begin, and the number of those.
func askedBlocks(segments []*segmentRead) (asked []askedBlock, small int) {
	for _, g := range segments {
		for _, r := range g.requests {
			if !g.cost.bucket || r.size() >= smallRequest {
				continue
			}
			block := r[0].off / keptStride
			if n := len(asked); n == 0 || asked[n-1].of != g || asked[n-1].block != block {
				asked = append(asked, askedBlock{of: g, block: block, urgency: r[0].n})
			}
			b := &asked[len(asked)-1]
			b.requests, b.urgency = b.requests+1, min(b.urgency, r.urgency())
			small++
		}
	}
	return asked, small
}

// plan begins the loads of the blocks that save the most requests. The caller must do
// every step, and before any that reads a frame: readers wait for them.
func (k *keptBlocks) plan(segments []*segmentRead) (steps []step) {
	if k.s.o.CacheBytes < keptCache {
		return nil
	}
	asked, small := askedBlocks(segments)
	if small < scatteredFrom && !slices.ContainsFunc(segments, func(g *segmentRead) bool { return g.kept }) {
		return nil
	}
	slices.SortStableFunc(asked, func(a, b askedBlock) int { return cmp.Compare(b.requests, a.requests) })
	for _, b := range asked {
		key, off := keptKey(b.of.id, b.block), b.block*keptStride
		size := min(keptBytes, b.of.at.size-off)
		again := k.askedBefore(key) || b.requests > 1 && small >= manyRequests
		if !again || size <= 0 || !k.s.absent(key) || !k.borrow(size) {
			continue
		}
		ld, mine := k.s.loads.begin(key)
		if !mine {
			k.earn(int(size))
			continue
		}
		steps = append(steps, step{b.urgency, func(ctx context.Context) {
			defer k.s.loads.end(key, ld)
			k.load(ctx, b.of, key, off, size)
		}})
	}
	return steps
}

// load brings a block into the cache. If it cannot, the reads of its frames find out why.
func (k *keptBlocks) load(ctx context.Context, g *segmentRead, key cache.Key, off, size int64) {
	src, buf := k.s.sources(g.id, g.at, 0)[0], k.s.pool.Get(int(size))
	if readLong(ctx, src, off, buf.B) != nil {
		k.s.pool.Put(buf)
		return
	}
	k.s.cache.PutAhead(key, buf)
	k.s.report(src.faults(), true) // shards that others stood in for
}

// has reports whether the bytes [off, end) of a segment are kept, or on their way.
func (k *keptBlocks) has(id fsapi.SegmentID, off, end int64) bool {
	return fitsBlock(off, end) && !k.s.absent(keptKey(id, off/keptStride))
}

// fitsBlock reports whether [off, end) ends in the block in which it begins.
func fitsBlock(off, end int64) bool { return off%keptStride+end-off <= keptBytes }

// read fills p with a segment's bytes from off, unverified, and reports whether they were
// kept. It waits for those on their way. The caller asks the drive for those that are not.
func (k *keptBlocks) read(ctx context.Context, id fsapi.SegmentID, off int64, p []byte) bool {
	if !fitsBlock(off, off+int64(len(p))) {
		return false
	}
	key := keptKey(id, off/keptStride)
	k.s.loads.wait(ctx, key)
	c := k.s.cache.Get(key)
	if c == nil {
		k.askedBefore(key)
		return false
	}
	defer c.Release()
	return copy(p, c.Bytes()[min(int(off%keptStride), len(c.Bytes())):]) == len(p)
}
