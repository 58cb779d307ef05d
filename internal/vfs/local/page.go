package local

import (
	"math/bits"
	"sync"
	"sync/atomic"
)

// page is a reference-counted buffer for the dirty bytes of one block, or of many consecutive blocks (a slab). Bytes
// that a flush refers to must not change: see dirtyBlock.pinnedTo. node.mu guards all fields except mem.
type page struct {
	mem  []byte
	refs int // from blocks and flush pieces
	// A slab has a fixed place for each of the file's blocks [first, end), from mem[head] on at its creation. So they are
	// contiguous in whatever order they are written. In other pages these fields are zero.
	first, end int64
	head       int32
	taken      [maxSlab / blockSize / 64]uint64 // a bit for each place: a flush may refer to it after its block has gone
}

// take gives b its place in the slab, unless it has none or that was used before. p may be nil.
func (p *page) take(b *dirtyBlock) bool {
	if p == nil || b.idx < p.first || b.idx >= p.end {
		return false
	}
	i := b.idx - p.first
	word, bit := &p.taken[i/64], uint64(1)<<(i%64)
	if *word&bit != 0 {
		return false
	}
	*word |= bit
	p.refs++
	b.pg, b.off, b.capacity = p, int32(len(p.mem))-int32(p.end-b.idx)*blockSize, blockSize
	return true
}

// halfTaken reports whether p is a slab with at least half of its places taken.
func (p *page) halfTaken() bool {
	n := 0
	for _, word := range p.taken {
		n += bits.OnesCount64(word)
	}
	return n > 0 && 2*int64(n) >= p.end-p.first
}

const (
	minPageSize = 4 << 10
	slabSize    = 4 << 20 // bytes passed to the chunker at a time, unless chunks are larger
	maxPageSize = 32 << 20

	// Sequential writes go straight into slabs, which saves a copy when flushing. Slabs grow with the amount written, from minSlabSize
	// to maxSlab. A large slab leaves slabHeadroom bytes free at its start, for the incomplete last chunk of its predecessor.
	minSlabSize  = 256 << 10
	maxSlab      = 8 << 20
	slabHeadroom = 1 << 20
)

// pageClasses is the number of size classes: 4 KiB, 8 KiB ... maxPageSize.
const pageClasses = 14

// pagePool recycles page memory by size class and charges the budget for what is
// in use.
type pagePool struct {
	budget  *Budget
	inUse   atomic.Int64 // bytes
	copied  atomic.Int64 // bytes copied into slabs so far
	classes [pageClasses]sync.Pool
	failure writebackFailure // the volume's latest; guarded by budget.mu
}

func pageClass(n int) int {
	if n <= minPageSize {
		return 0
	}
	return bits.Len(uint(n-1)) - 12
}

// get returns a page of at least n bytes, with one reference and arbitrary content. n must not exceed maxPageSize.
func (ps *pagePool) get(n int) *page {
	c := pageClass(n)
	ps.charge(int64(minPageSize) << c)
	if minPageSize<<c == maxSlab {
		return &page{mem: ps.budget.idle.get(), refs: 1}
	}
	if p, ok := ps.classes[c].Get().(*page); ok {
		*p = page{mem: p.mem, refs: 1}
		return p
	}
	return &page{mem: make([]byte, minPageSize<<c), refs: 1}
}

// getForFlush is get for memory that the budget has not admitted. In a small budget, rounding up to a size class could
// take the whole headroom of small writers, so such a page gets its exact size and is not recycled.
func (ps *pagePool) getForFlush(n int) *page {
	if unused := minPageSize<<pageClass(n) - n; !ps.budget.underPressure() || int64(unused) <= ps.budget.headroom()/8 {
		return ps.get(n)
	}
	ps.charge(int64(n))
	return &page{mem: make([]byte, n), refs: 1}
}

// put drops one reference. p may be nil.
func (ps *pagePool) put(p *page) {
	if p == nil {
		return
	}
	p.refs--
	if p.refs > 0 {
		return
	}
	ps.charge(-int64(len(p.mem)))
	if len(p.mem) == maxSlab {
		ps.budget.idle.put(p.mem)
		return
	}
	if c := pageClass(len(p.mem)); len(p.mem) == minPageSize<<c {
		ps.classes[c].Put(p)
	}
}

func (ps *pagePool) charge(delta int64) {
	ps.inUse.Add(delta)
	ps.budget.charge(delta)
}

// refundAll returns to the budget the memory of data that a closed volume could not store.
func (ps *pagePool) refundAll() { ps.charge(-ps.inUse.Load()) }
