package blob

import (
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/blob/slab"
)

// A segment is written in blocks of blockSize bytes. A batch has at most maxBlocks at a time, which bounds its memory.
const (
	blockSize = 2 << 20
	maxBlocks = 4
)

// writeBlock buffers part of a segment on its way to the drives. Several goroutines seal frames into it. Replicas write
// it only after ready is closed, and the buffer returns to the pool only after all have released it.
type writeBlock struct {
	buf      *slab.Buf
	used     int          // bytes reserved; accessed only by the owner of the batch's output
	unsealed atomic.Int32 // reservations not yet filled, plus one while more may follow
	ready    chan struct{}
	refs     atomic.Int32 // replicas that have not written it
	queued   atomic.Int32 // replicas that have not taken it
	pool     *slab.Pool
	tokens   chan struct{} // nil if the block belongs to a segment image, which frees the buffer
}

// newBlock waits until the batch may have another block.
func newBlock(pool *slab.Pool, tokens chan struct{}, n, replicas int) *writeBlock {
	if tokens != nil {
		tokens <- struct{}{}
	}
	b := &writeBlock{buf: pool.Get(max(n, blockSize)), ready: make(chan struct{}), pool: pool, tokens: tokens}
	b.unsealed.Store(1)
	b.refs.Store(int32(replicas))
	b.queued.Store(int32(replicas))
	return b
}

// reserve returns the next n bytes, or false if they do not fit. Call markFilled after filling them.
func (b *writeBlock) reserve(n int) ([]byte, bool) {
	if b.used+n > len(b.buf.B) {
		return nil, false
	}
	p := b.buf.B[b.used : b.used+n : b.used+n]
	b.used += n
	b.unsealed.Add(1)
	return p, true
}

// markFilled completes one reservation. One extra call declares that no more will follow.
func (b *writeBlock) markFilled() {
	if b.unsealed.Add(-1) == 0 {
		close(b.ready)
	}
}

// markHandedOver records that one replica's drive writer has the block, and bounds the memory from now on.
func (b *writeBlock) markHandedOver() {
	if b.queued.Add(-1) == 0 {
		<-b.tokens
	}
}

// release drops one replica's reference. It may never be called if a drive call was abandoned.
func (b *writeBlock) release() {
	if b.refs.Add(-1) == 0 {
		b.pool.Put(b.buf)
	}
}
