package blob

import (
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob/slab"
)

// A segment is written in blocks of blockSize bytes. A batch has at most maxBlocks at a time, which bounds its memory.
// The first smallBlocksUntil bytes of a replicated segment use blocks of half the size: many such batches may run at once.
// For the same reason, a block in its first fewBlocksUntil bytes counts as two.
const (
	blockSize        = 2 << 20
	smallBlocksUntil = 16 << 20
	fewBlocksUntil   = 8 << 20
	maxBlocks        = 4
)

// diskPageSize is the alignment that a directory drive needs to write a block without copying it. Go aligns buffers of a
// block's size at least so.
const diskPageSize = 4096

// writeBlock buffers part of a segment on its way to the drives. Several goroutines seal frames into it. Replicas write
// it only after ready is closed, and the buffer returns to the pool only after all have released it.
type writeBlock struct {
	buf      *slab.Buf
	used     int          // bytes reserved; belongs to the owner of the batch's output until no more may follow
	unsealed atomic.Int32 // reservations not yet filled, plus one while more may follow
	ready    chan struct{}
	next     *writeBlock  // takes over the last, partial page: see carryTo
	refs     atomic.Int32 // replicas that have not written it
	queued   atomic.Int32 // replicas that have not taken it
	pool     *slab.Pool
	weight   int           // tokens taken
	tokens   chan struct{} // nil if the block belongs to a segment image, which frees the buffer
}

// newBlock waits until the batch may have another block, of n bytes.
func newBlock(pool *slab.Pool, tokens chan struct{}, weight, n, replicas int) *writeBlock {
	for range weight {
		tokens <- struct{}{}
	}
	b := &writeBlock{buf: pool.Get(n), ready: make(chan struct{}), pool: pool, tokens: tokens, weight: weight}
	b.unsealed.Store(1)
	b.refs.Store(int32(replicas))
	b.queued.Store(int32(replicas))
	return b
}

// fits reports whether the block has space for n more bytes.
func (b *writeBlock) fits(n int) bool { return b.used+n <= len(b.buf.B) }

// reserve returns the next n bytes, which must fit. Call markFilled after filling them.
func (b *writeBlock) reserve(n int) []byte {
	p := b.buf.B[b.used : b.used+n : b.used+n]
	b.used += n
	b.unsealed.Add(1)
	return p
}

// markFilled completes one reservation. One extra call declares that no more will follow.
func (b *writeBlock) markFilled() {
	if b.unsealed.Add(-1) > 0 {
		return
	}
	if next := b.next; next != nil {
		b.used -= copy(next.buf.B, b.buf.B[b.used-b.partialPage():b.used])
		next.markFilled()
	}
	close(b.ready)
}

// partialPage returns the number of bytes after the block's last page boundary.
func (b *writeBlock) partialPage() int { return b.used % diskPageSize }

// carryTo moves the block's partial page to the start of the empty block next, as soon as it is filled. All blocks but a
// segment's last thus consist of whole pages, which a disk can take without a copy. Call it before the extra markFilled.
func (b *writeBlock) carryTo(next *writeBlock) {
	next.reserve(b.partialPage())
	b.next = next
}

// markHandedOver records that one replica's drive writer has the block, and bounds the memory from now on.
func (b *writeBlock) markHandedOver() {
	if b.queued.Add(-1) == 0 {
		for range b.weight {
			<-b.tokens
		}
	}
}

// release drops one replica's reference. It may never be called if a drive call was abandoned.
func (b *writeBlock) release() {
	if b.refs.Add(-1) == 0 {
		b.pool.Put(b.buf)
	}
}
