package local

import (
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// minEarlyFlushBytes is the least that an early flush takes. Each makes a segment, so later ones take as much as
// the file has stored already.
const minEarlyFlushBytes = 4 << 20

// An early flush offloads the staged writes of an upload (see offload.go) while its body still arrives, so that the
// node's link carries the copies out and the body in at the same time.
//
// It ends with the last complete chunk, and the rest stays staged. The file thus has the chunks that a
// single flush would give it, and deduplicates alike.

// startEarlyFlushLocked starts an early flush in the background if one is due. After a failure the writes stay staged. REQUIRES n.mu.
func (wb *writeback) startEarlyFlushLocked(n *node) {
	writes := earlyWritesLocked(n)
	if wb.o.StoreStaged == nil || len(writes) == 0 || writes[0].triedEarly || wb.closed.Load() || !n.flushMu.TryLock() {
		return
	}
	writes[0].triedEarly = true
	n.pin()
	wb.tasks.Go(func() {
		defer n.unpin()
		wb.tryOffload(n, 0, true)
		n.flushMu.Unlock()
		wb.requeue(n)
	})
}

// earlyWritesLocked returns the staged writes for an early flush, or nil unless they are enough and continue the stored
// file in order. It omits the newest, so that the flush is sealed as one that leaves the file dirty. REQUIRES n.mu.
func earlyWritesLocked(n *node) []stagedWrite {
	if len(n.staged) == 0 || len(n.flushes) > 0 || n.hasBufferedData() {
		return nil
	}
	end, last := n.committedSize, len(n.staged)-1
	if n.staged[last].Off-end < max(minEarlyFlushBytes, end) {
		return nil
	}
	for i := range n.staged {
		w := &n.staged[i]
		if w.Off != end || w.sizeBefore != end {
			return nil
		}
		end = w.End()
	}
	return n.staged[:last]
}

// commit records what the other machine has stored. Each early flush is cut back to the end of its last extent.
func (o *offloadBatch) commit(stored *fsapi.StoredData) (kv.Seq, error) {
	for _, l := range o.early {
		off := l.pieces[0].off
		end := off
		for i := range stored.Extents {
			if e := &stored.Extents[i]; e.Ino == l.n.ino {
				end = max(end, e.End())
			}
		}
		l.n.mu.Lock()
		l.pieces, l.attr.Size = []flushPiece{{off: off, stagedLen: end - off}}, end
		for i := range l.n.staged {
			if w := &l.n.staged[i]; w.flush == l {
				w.flushEnd = end
			}
		}
		l.n.mu.Unlock()
	}
	return o.wb.commit(o.inodes, stored)
}
