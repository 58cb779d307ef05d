package local

import (
	"cmp"
	"math"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// noTruncate is the truncation offset of a file with no pending truncation.
const noTruncate = math.MaxInt64

// dirtyData is the write-back buffer of a regular file. Guarded by node.mu.
//
//   - W1: the current value of a byte comes from a block that covers it; otherwise from a stored extent, if it lies
//     below every pending truncation; otherwise it is zero.
//   - W2: the flushes of a file commit in the order in which they began. If one fails, all later ones fail too, and
//     their blocks become dirty again.
type dirtyData struct {
	blocks         map[int64]*dirtyBlock
	toFlush        []*dirtyBlock // dirty blocks, unordered; may include dropped or flushing ones
	unflushedBytes int64         // bytes that no flush has taken yet
	bufferedBytes  int64         // bytes in all blocks
	truncateAt     int64         // readers ignore stored extents from here on; the next flush deletes them
	slabOpeners    [6]int64      // the blocks for which the last slabs were made
}

func newDirtyData() *dirtyData {
	return &dirtyData{blocks: make(map[int64]*dirtyBlock, 1), truncateAt: noTruncate}
}

// write buffers p at file offset off. The writer will probably go on up to end, if that lies further.
func (d *dirtyData) write(ps *pagePool, p []byte, off, end int64) {
	if !ps.budget.isAmple() { // many slow uploads must not fill it with empty slabs
		end = 0
	}
	for len(p) > 0 {
		lo := int32(off & blockMask)
		n := min(len(p), blockSize-int(lo))
		d.writeBlock(ps, off>>blockShift, lo, p[:n], max(len(p), int(min(end-off, maxSlab))))
		p, off = p[n:], off+int64(n)
	}
}

// writeBlock buffers p at offset lo of block idx. remaining is the rest of the whole write, including p.
func (d *dirtyData) writeBlock(ps *pagePool, idx int64, lo int32, p []byte, remaining int) {
	b := d.blocks[idx]
	if b == nil {
		b = &dirtyBlock{idx: idx}
		if lo == 0 {
			d.assignSlab(ps, b, remaining)
		}
		d.blocks[idx] = b
	}
	before := int64(0)
	if b.dirty {
		before = b.unflushedBytes()
	}
	if !b.dirty && len(b.spans) > 0 { // an append continues where the running flush ends, so that it splits none of its chunks
		b.flushedTo = b.spans[len(b.spans)-1].hi
	}
	if lo < b.flushedTo {
		b.flushedTo = 0 // bytes that are being flushed will be flushed again with the rest
	}
	size := b.size()
	b.write(ps, lo, p)
	d.bufferedBytes += b.size() - size
	d.markDirty(b)
	d.unflushedBytes += b.unflushedBytes() - before
}

// assignSlab gives a new block of a sequentially written file its place in a slab, so that flushing needs no copy. Writes may
// overtake each other by some MiB, as those of NFS do. For other write patterns it does nothing.
func (d *dirtyData) assignSlab(ps *pagePool, b *dirtyBlock, remaining int) {
	if prev := d.blocks[b.idx-1]; prev != nil && len(prev.spans) > 0 && prev.spans[len(prev.spans)-1].hi == blockSize {
		b.seqBytes = min(prev.seqBytes, maxSlab) + blockSize
		if prev.pg.take(b) {
			return
		}
	}
	first, size, follows := b.idx, min(int(b.seqBytes)+remaining, ps.budget.maxSlabSize()), b.seqBytes > 0
	var before *page // the filled slab that ends nearest before b
	for _, idx := range d.slabOpeners {
		switch opener := d.blocks[idx]; {
		case opener == nil || opener.pg == nil:
		case opener.pg.take(b):
			return
		case opener.pg.end <= b.idx && opener.pg.halfTaken() && (before == nil || opener.pg.end > before.end):
			before = opener.pg
		}
	}
	if before != nil {
		if next := min(2*len(before.mem), ps.budget.maxSlabSize()); b.idx-before.end < int64(next/blockSize*3/4) {
			first, size, follows = before.end, max(size, next), true
		}
	}
	if size < minSlabSize {
		return
	}
	pg := ps.get(size)
	if follows && len(pg.mem) >= 4*slabHeadroom {
		pg.head = slabHeadroom
	}
	pg.first, pg.end = first, first+int64(len(pg.mem)-int(pg.head))/blockSize
	pg.take(b)
	ps.put(pg) // b holds it now
	copy(d.slabOpeners[1:], d.slabOpeners[:])
	d.slabOpeners[0] = b.idx
}

// markDirty queues b for flushing. The caller updates d.unflushedBytes.
func (d *dirtyData) markDirty(b *dirtyBlock) {
	if !b.dirty {
		b.dirty = true
		d.toFlush = append(d.toFlush, b)
	}
}

// dropBlock removes b and releases its page.
func (d *dirtyData) dropBlock(ps *pagePool, b *dirtyBlock) {
	if b.dirty {
		d.unflushedBytes -= b.unflushedBytes()
	}
	d.bufferedBytes -= b.size()
	b.dropped, b.dirty = true, false
	delete(d.blocks, b.idx)
	ps.put(b.pg)
	b.pg = nil
}

// discardRange drops the buffered bytes in [off, end).
func (d *dirtyData) discardRange(ps *pagePool, off, end int64) {
	if end-off > int64(len(d.blocks))<<blockShift {
		for _, b := range d.blocks {
			d.discardInBlock(ps, b, off, end)
		}
		return
	}
	for idx := off >> blockShift; idx<<blockShift < end; idx++ {
		if b := d.blocks[idx]; b != nil {
			d.discardInBlock(ps, b, off, end)
		}
	}
}

func (d *dirtyData) discardInBlock(ps *pagePool, b *dirtyBlock, off, end int64) {
	start := b.idx << blockShift
	lo, hi := max(off-start, 0), min(end-start, blockSize)
	if lo >= hi {
		return
	}
	if lo == 0 && hi == blockSize {
		d.dropBlock(ps, b)
		return
	}
	before := int64(0)
	if b.dirty {
		before = b.unflushedBytes()
	}
	size := b.size()
	if !b.removeSpan(int32(lo), int32(hi)) {
		d.unflushedBytes -= before
		d.bufferedBytes -= size
		b.dirty = false
		d.dropBlock(ps, b)
		return
	}
	d.bufferedBytes += b.size() - size
	if b.dirty {
		d.unflushedBytes += b.unflushedBytes() - before
	}
}

// truncate discards buffered bytes from size on, and hides stored ones.
func (d *dirtyData) truncate(ps *pagePool, size int64) {
	d.discardRange(ps, size, math.MaxInt64)
	d.truncateAt = min(d.truncateAt, size)
}

// isEmpty reports whether there are no blocks and no pending truncation.
func (d *dirtyData) isEmpty() bool { return len(d.blocks) == 0 && d.truncateAt == noTruncate }

// has reports whether the byte at off is buffered.
func (d *dirtyData) has(off int64) bool {
	b, at := d.blocks[off>>blockShift], int32(off&blockMask)
	return b != nil && slices.ContainsFunc(b.spans, func(s span) bool { return s.lo <= at && at < s.hi })
}

// byteRange is the file range [off, end).
type byteRange struct{ off, end int64 }

// read copies buffered bytes into p, which starts at file offset off, and appends the ranges that are not buffered to gaps.
func (d *dirtyData) read(p []byte, off int64, gaps []byteRange) []byteRange {
	end := off + int64(len(p))
	at := off // first byte not yet handled
	for idx := off >> blockShift; idx<<blockShift < end && len(d.blocks) > 0; idx++ {
		b := d.blocks[idx]
		if b == nil {
			continue
		}
		start := idx << blockShift
		for _, s := range b.spans {
			lo, hi := max(start+int64(s.lo), off), min(start+int64(s.hi), end)
			if lo >= hi {
				continue
			}
			if lo > at {
				gaps = append(gaps, byteRange{at, lo})
			}
			copy(p[lo-off:hi-off], b.bytes(int32(lo-start), int32(hi-start)))
			at = hi
		}
	}
	if at < end {
		gaps = append(gaps, byteRange{at, end})
	}
	return gaps
}

// ranges returns the buffered ranges within [off, end), sorted and merged.
func (d *dirtyData) ranges(off, end int64) []byteRange {
	idxs := make([]int64, 0, len(d.blocks))
	for idx := range d.blocks {
		if start := idx << blockShift; start < end && start+blockSize > off {
			idxs = append(idxs, idx)
		}
	}
	slices.Sort(idxs)
	var rs []byteRange
	for _, idx := range idxs {
		start := idx << blockShift
		for _, s := range d.blocks[idx].spans {
			rs = appendRange(rs, byteRange{max(start+int64(s.lo), off), min(start+int64(s.hi), end)})
		}
	}
	return rs
}

// appendRange appends g to rs, merging it with an adjacent last range. g must not start before that range ends.
func appendRange(rs []byteRange, g byteRange) []byteRange {
	if g.off >= g.end {
		return rs
	}
	if n := len(rs); n > 0 && rs[n-1].end == g.off {
		rs[n-1].end = g.end
		return rs
	}
	return append(rs, g)
}

// takeDirtyBlocks empties d.toFlush and returns its dirty blocks, sorted by offset.
func (d *dirtyData) takeDirtyBlocks() []*dirtyBlock {
	bs := d.toFlush[:0]
	for _, b := range d.toFlush {
		if b.dirty && !b.dropped {
			bs = append(bs, b)
		}
	}
	clear(d.toFlush[len(bs):])
	d.toFlush = nil
	slices.SortFunc(bs, func(a, b *dirtyBlock) int { return cmp.Compare(a.idx, b.idx) })
	return bs
}

// attrMask is a set of attributes that are newer in memory than in the store.
type attrMask uint8

const (
	attrSize attrMask = 1 << iota
	attrMtime
	attrCtime
	attrAtime
	attrChange // the change counter; accompanies all others except attrAtime (N1 in counter.go)
)

// overlayAttrs copies the attributes in f from newer to in. The ctime never goes back.
func overlayAttrs(in *fsapi.Attr, newer *fsapi.Attr, f attrMask) {
	if f&attrSize != 0 {
		in.Size = newer.Size
	}
	if f&attrMtime != 0 {
		in.Mtime, in.Skew = newer.Mtime, newer.Skew
	}
	if f&attrCtime != 0 && newer.Ctime.After(in.Ctime) {
		in.Ctime = newer.Ctime
	}
	if f&attrAtime != 0 {
		in.Atime = newer.Atime
	}
}
