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
	// In a slab that is being filled, blocks occupy mem[head:used]. Otherwise both are 0.
	head, used int32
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
	if p, ok := ps.classes[c].Get().(*page); ok {
		p.refs, p.head, p.used = 1, 0, 0
		return p
	}
	return &page{mem: make([]byte, minPageSize<<c), refs: 1}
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
	ps.classes[pageClass(len(p.mem))].Put(p)
}

func (ps *pagePool) charge(delta int64) {
	ps.inUse.Add(delta)
	ps.budget.charge(delta)
}

// refundAll returns to the budget the memory of data that a closed volume could not store.
func (ps *pagePool) refundAll() { ps.charge(-ps.inUse.Load()) }
