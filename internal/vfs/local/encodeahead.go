package local

import (
	"context"

	"github.com/strakefs/strake/internal/backend/blob"
)

// A database or a disk image gets many small writes at scattered offsets, and then an fsync. The processor idles while they
// arrive one by one, so the blob store encodes each meanwhile. They are not streamed into a batch: a batch cannot
// replace a page that is written again, and must commit as one, in the journal if it stays small.

// minAheadBytes is how much must be dirty before writes are encoded ahead. A smaller flush gains less than the copies cost.
const minAheadBytes = 32 << 10

// isScatteredWriteLocked reports whether the write of [off, end), which is about to be buffered, will probably become a chunk of its
// own in a flush of many. REQUIRES n.mu.
func isScatteredWriteLocked(n *node, off, end int64) bool {
	d := n.data
	return d != nil && d.unflushedBytes >= minAheadBytes && end-off <= blob.MaxAheadChunk && !d.has(off-1) && !d.has(end)
}

// encodeAhead passes a scattered write to the blob store, if somebody will wait for its flush.
func (wb *writeback) encodeAhead(ctx context.Context, n *node, p []byte, off int64) {
	if wb.now().Unix() >= n.expectSyncUntil.Load() {
		return
	}
	if pol, err := wb.inherited.policyOf(ctx, n); err == nil { // the flush reports an error
		wb.o.Blob.EncodeAhead(wb.vol, pol.class, n.ino, off, p)
	}
}
