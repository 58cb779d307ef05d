package local

import "slices"

const (
	blockShift = 16
	blockSize  = 1 << blockShift
	blockMask  = blockSize - 1
)

// span is a range of bytes [lo, hi) within a block.
type span struct{ lo, hi int32 }

// dirtyBlock buffers the written spans of one aligned 64 KiB block of a file until they are stored. Guarded by node.mu.
//
// A block either still needs flushing (from flushedTo on), or is being flushed entirely. In both states, readers prefer its bytes
// to stored ones. Memory that a flush refers to is never overwritten: a write there first moves the block to a new page.
type dirtyBlock struct {
	idx        int64
	dirty      bool
	dropped    bool        // no longer in the node's map
	flushedTo  int32       // if dirty: bytes below this offset are already part of flush
	flush      *inodeFlush // the last flush that took bytes of the block, until it completes
	pg         *page
	off        int32 // index in pg.mem of block offset base
	base       int32 // first block offset that pg covers
	capacity   int32 // bytes of pg that belong to this block
	pinnedTo   int32 // a flush may refer to the bytes below this offset
	seqBytes   int32 // bytes known to be written sequentially just before this block
	spans      []span
	inlineSpan [1]span // backs spans in the usual case of one span
}

// bytes returns the memory of block offsets [lo, hi), which pg must cover.
func (b *dirtyBlock) bytes(lo, hi int32) []byte {
	return b.pg.mem[b.pageOffset(lo):b.pageOffset(hi):b.pageOffset(hi)]
}

// size returns the total length of the spans.
func (b *dirtyBlock) size() int64 {
	var n int64
	for _, s := range b.spans {
		n += int64(s.hi - s.lo)
	}
	return n
}

// unflushedBytes returns how many bytes of a dirty block no flush has taken yet.
func (b *dirtyBlock) unflushedBytes() int64 {
	var n int64
	for _, s := range b.spans {
		n += int64(max(s.hi, b.flushedTo) - max(s.lo, b.flushedTo))
	}
	return n
}

// write copies p to block offset lo.
func (b *dirtyBlock) write(ps *pagePool, lo int32, p []byte) {
	hi := lo + int32(len(p))
	b.makeWritable(ps, lo, hi)
	copy(b.bytes(lo, hi), p)
	b.addSpan(lo, hi)
}

// makeWritable moves the block to a new page unless its page covers [lo, hi) and no flush refers to that range.
func (b *dirtyBlock) makeWritable(ps *pagePool, lo, hi int32) {
	if b.pg != nil && lo >= max(b.base, b.pinnedTo) && hi <= b.base+b.capacity {
		return
	}
	newLo, newHi := lo, hi
	if len(b.spans) > 0 {
		newLo = min(lo, b.spans[0].lo)
		newHi = max(hi, b.spans[len(b.spans)-1].hi)
	}
	base := newLo &^ (minPageSize - 1)
	pg := ps.get(int(newHi - base))
	capacity := min(int32(len(pg.mem)), blockSize-base)
	for _, s := range b.spans {
		if s.lo >= lo && s.hi <= hi {
			continue
		}
		copy(pg.mem[s.lo-base:s.hi-base], b.bytes(s.lo, s.hi))
	}
	ps.put(b.pg)
	b.pg, b.off, b.base, b.capacity, b.pinnedTo = pg, 0, base, capacity, 0
}

// pageOffset converts a block offset to an index in pg.mem.
func (b *dirtyBlock) pageOffset(lo int32) int32 { return b.off - b.base + lo }

// addSpan adds [lo, hi) to the spans, joining those that touch it.
func (b *dirtyBlock) addSpan(lo, hi int32) {
	if b.spans == nil {
		b.inlineSpan[0] = span{lo, hi}
		b.spans = b.inlineSpan[:1:1]
		return
	}
	i := 0
	for i < len(b.spans) && b.spans[i].hi < lo {
		i++
	}
	j := i
	for j < len(b.spans) && b.spans[j].lo <= hi {
		lo, hi = min(lo, b.spans[j].lo), max(hi, b.spans[j].hi)
		j++
	}
	b.spans = slices.Replace(b.spans, i, j, span{lo, hi})
}

// removeSpan takes [lo, hi) out of the spans; it reports whether any are left.
func (b *dirtyBlock) removeSpan(lo, hi int32) bool {
	remaining := make([]span, 0, len(b.spans)+1)
	for _, s := range b.spans {
		if s.lo < lo {
			remaining = append(remaining, span{s.lo, min(s.hi, lo)})
		}
		if s.hi > hi {
			remaining = append(remaining, span{max(s.lo, hi), s.hi})
		}
	}
	b.spans = remaining
	return len(remaining) > 0
}
