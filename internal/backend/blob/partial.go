package blob

import (
	"context"
	"encoding/binary"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob/cache"
	"github.com/strakefs/strake/internal/backend/blob/frame"
	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/lru"
)

// A read of part of a chunk fetches only the blocks that it needs. What these decode to is cached in pages of
// frame.PageSize, which stay valid when the chunk is rewritten with other blocks.

// pageKey returns the cache key of the page that has byte off of the chunk.
func (r *chunkRead) pageKey(off int) cache.Key {
	return cache.Key{Volume: r.vol, Chunk: r.chunk.ID, Page: uint32(off/frame.PageSize) + 1}
}

// copyFromPages serves the read from cached pages, and reports whether all were there.
func (r *chunkRead) copyFromPages() bool {
	for off, p := r.off, r.p; len(p) > 0; {
		page := r.s.cache.Get(r.pageKey(off))
		if page == nil {
			return false
		}
		n := copy(p, page.Bytes()[min(off%frame.PageSize, len(page.Bytes())):])
		if page.Release(); n == 0 { // the extent is wrong about the chunk's length, which the frame will show
			return false
		}
		off, p = off+n, p[n:]
	}
	return true
}

// loadPages serves the read through the cache's pages. Concurrent reads that begin in the same page share a fetch.
func (r *chunkRead) loadPages(ctx context.Context) error {
	k := r.pageKey(r.off)
	if ld, started := r.s.loads.begin(k); started {
		defer r.s.loads.end(k, ld)
	} else {
		r.s.loads.wait(ctx, k)
	}
	if r.copyFromPages() {
		return nil
	}
	r.cachePages = true
	return r.fetch(drive.WithoutReadAhead(ctx))
}

// fetchBlocks serves the read from the blocks of the frame at loc.
func (r *chunkRead) fetchBlocks(ctx context.Context, src segmentSource, loc fsapi.Location) error {
	l, known := r.s.layouts.get(&r.chunk, loc)
	if !known {
		err := withBytes(ctx, src, r.s.pool, int64(loc.Offset), frame.HeadSize(r.chunk.Len, loc.Length), func(head []byte) (err error) {
			l, err = r.parseLayout(head, loc)
			return err
		})
		if err != nil {
			return err
		}
	}
	span := l.Span(r.off, len(r.p))
	err := withBytes(ctx, src, r.s.pool, int64(loc.Offset)+int64(span.Off), span.End-span.Off, func(sealed []byte) error {
		return r.decodeSpan(l, span, sealed)
	})
	if err == nil && !known {
		r.s.layouts.put(&r.chunk, loc, l)
	}
	return err
}

// decodeIntoPages decodes a whole span, caches it, and serves the read from it.
func (r *chunkRead) decodeIntoPages(l *frame.Layout, span frame.Span, sealed []byte) error {
	plain := r.s.pool.Get(span.PlainEnd - span.PlainOff)
	defer r.s.pool.Put(plain)
	if err := l.Decode(r.s.codecs, plain.B, span.PlainOff, sealed); err != nil {
		return err
	}
	copy(r.p, plain.B[r.off-span.PlainOff:])
	for off := span.PlainOff; off < span.PlainEnd; off += frame.PageSize {
		page := r.s.pool.Get(min(frame.PageSize, span.PlainEnd-off))
		copy(page.B, plain.B[off-span.PlainOff:])
		r.s.cache.Put(r.pageKey(off), page).Release()
	}
	return nil
}

const (
	// maxLayoutBytes bounds the memory of the cached layouts.
	maxLayoutBytes = 8 << 20
	// A layout takes about layoutBytes, and at most layoutBytesPerPage for each page of a compressed chunk.
	layoutBytes, layoutBytesPerPage = 512, 16
)

// layoutCache saves the read of a frame's head. It holds only verified layouts. Safe for concurrent use.
type layoutCache struct {
	mu  sync.Mutex
	lru lru.Cache[fsapi.Chunk, *frame.Layout] // by layoutKey; guarded by mu
}

// layoutKey is the same for all uncompressed frames of a segment, since any of them implies the others.
func layoutKey(c *fsapi.Chunk, loc fsapi.Location) fsapi.Chunk {
	if frame.HasPlainBlocks(c.Len, loc.Length) {
		return fsapi.Chunk{Loc: fsapi.Location{Segment: loc.Segment}}
	}
	return fsapi.Chunk{ID: c.ID, Len: c.Len, Loc: loc}
}

func (lc *layoutCache) get(c *fsapi.Chunk, loc fsapi.Location) (*frame.Layout, bool) {
	lc.mu.Lock()
	l, ok := lc.lru.Get(layoutKey(c, loc))
	lc.mu.Unlock()
	if ok && frame.HasPlainBlocks(c.Len, loc.Length) {
		l = l.Sibling(c.ID, c.Len, loc)
	}
	return l, l != nil
}

func (lc *layoutCache) put(c *fsapi.Chunk, loc fsapi.Location, l *frame.Layout) {
	lc.mu.Lock()
	defer lc.mu.Unlock()
	k := layoutKey(c, loc)
	lc.lru.Put(k, l, layoutBytes+layoutBytesPerPage*int64(k.Len/frame.PageSize))
}

// runDetector notices small reads that go through a chunk in order, without read-ahead. A request for each of their
// blocks would be slower than one for the chunk. Safe for concurrent use; a race or collision only changes what is fetched.
type runDetector [256]atomic.Uint64 // a chunk's hash plus twice the end of its last read, plus 1 if that continued another

// record notes a read, and reports whether it is at least the third in a row.
func (d *runDetector) record(id *fsapi.ChunkID, off, n int) bool {
	slot, start := &d[id[0]], binary.LittleEndian.Uint64(id[8:])+2*uint64(off)
	last, next := slot.Load(), start+2*uint64(n)
	if last == start || last == start+1 {
		next++
	}
	slot.Store(next)
	return last == start+1
}
