package local

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
)

// A flush must end a chunk where the data ends. If the file then grows, that boundary is a seam: the content did not
// choose it, so the same bytes written at another pace would neither deduplicate nor repair this file (D21). The tail of
// the file, from the chunk before its first seam, is therefore cut again: with the next flush once enough was appended
// (reopenTailLocked), and when the last writer has closed it (mergeTail). If either fails, the seam just stays.
//
// Cutting again stores bytes twice, so a flush that nobody waits for avoids the seam. It leaves the incomplete last chunk of
// a growing file, such as a recording, in memory for the next flush (holdsBack).

const (
	// mergeCreditFactor is how many bytes mergeTail may rewrite for each one written. A log that is opened for each line would
	// otherwise have its last chunk rewritten each time.
	mergeCreditFactor = 8
	// maxHolds is how many timed flushes may leave the same byte in memory.
	maxHolds = 2
	// minHoldBytes is the least that a file must have grown by. A slower one, such as a log, would complete no chunk in time.
	minHoldBytes   = 128 << 10
	maxTailExtents = 4096
	tailTimeout    = 5 * time.Second // a write must not wait long for the drives of older data
)

// fileTail follows the sequential writes to a file. The zero value suits an empty file. Guarded by node.mu.
type fileTail struct {
	end    int64 // of the bytes that flushes have taken
	cut    int64 // where their last chunk begins
	forced bool  // a flush, not the content, chose the boundary at end
	seam   int64 // offset of the first seam; 0: none
	credit int64 // bytes that mergeTail may rewrite
	// held has the end of the written bytes at each of the last flushes that held back, oldest first. All before held[0] is overdue.
	held [maxHolds + 1]int64
}

// recutBytes returns how much must follow a seam before a flush removes it. Small appends thus stay cheap, and no byte
// is stored much more than twice.
func recutBytes(c policy.Chunking) int64 { return int64(max(c.Max, c.Fixed, maxSmallFileBytes)) }

// appendsLocked reports whether [off, end) continues the sequential writes or the stored file. It may overlap them, since
// page caches write their last page again. REQUIRES n.mu.
func appendsLocked(n *node, off, end int64) bool {
	return off <= n.tail.end && n.tail.end < end || off <= n.committedSize && n.committedSize < end
}

// seamWith returns the first seam, or 0, if the next chunk began at off.
func (t *fileTail) seamWith(off int64, c policy.Chunking) int64 {
	switch {
	case t.seam != 0:
		return min(t.seam, off)
	case off == t.end && !t.forced, c.Fixed > 0 && off%int64(c.Fixed) == 0:
		return 0
	}
	return off
}

// noteChunked records that [off, end) was cut into chunks, of which the last begins at cut.
func noteChunked(n *node, off, cut, end int64, forced bool, c policy.Chunking) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if t := &n.tail; appendsLocked(n, off, end) {
		t.end, t.cut, t.forced, t.seam = end, cut, forced, t.seamWith(off, c)
		t.credit = min(t.credit+mergeCreditFactor*(end-off), mergeCreditFactor*recutBytes(c))
	}
}

// restartAt forgets the seams, and expects the next chunk at off.
func (t *fileTail) restartAt(off int64) { t.end, t.cut, t.forced, t.seam = off, 0, false, 0 }

// holdsBack decides whether a timed flush leaves the incomplete last chunk of n dirty. If so, the caller must call
// flushOverdueTail after that flush. It does not if some dirty bytes precede a close (D33). REQUIRES n.flushMu.
func (wb *writeback) holdsBack(n *node) bool {
	if wb.o.Budget.underPressure() || wb.o.Budget.hasWaiters() {
		return false
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	active := n.writers > 0 && !n.gone && wb.now().Sub(n.lastWrite) < wb.o.FlushAge
	if !active || n.data == nil || n.data.unflushedBytes < minHoldBytes || n.data.unflushedBytes > n.writtenBytes-n.closedBytes {
		return false
	}
	end, ok := appendedEndLocked(n)
	if ok {
		held := &n.tail.held
		copy(held[:], held[1:])
		held[maxHolds] = end
	}
	return ok
}

// appendedEndLocked returns the end of n's dirty bytes, if they are one run that continues the tail and nothing else has
// changed the content. Storing only their start then leaves a prefix of the file. REQUIRES n.mu.
func appendedEndLocked(n *node) (end int64, ok bool) {
	if n.truncatedAt() != noTruncate || len(n.staged) > 0 {
		return 0, false
	}
	end, left := n.tail.end, n.data.unflushedBytes
	for left > 0 {
		b, at := n.data.blocks[end>>blockShift], int32(end&blockMask)
		if b == nil || !b.dirty || len(b.spans) != 1 || max(b.spans[0].lo, b.flushedTo) != at || b.spans[0].hi <= at {
			return 0, false
		}
		end, left = end+int64(b.spans[0].hi-at), left-b.unflushedBytes()
	}
	return end, true
}

// flushAlone is flushNodeLocked for a file from the queue, which may hold back if timed is set. REQUIRES n.flushMu.
func (wb *writeback) flushAlone(n *node, timed bool) {
	defer forgetCompletedBatches(n)
	if timed && wb.holdsBack(n) {
		if wb.fillBatches(n, false) != nil { // errors are recorded in n
			return
		}
		if f := n.openBatch; f != nil && f.bytes > 0 {
			if wb.startBatch(n, f) == nil {
				_ = f.wait()
			}
			return
		}
	}
	_ = wb.flushNodeLocked(n)
}

// flushOverdueTail flushes n completely if bytes have been held back maxHolds times. The caller holds no node.flushMu.
func (wb *writeback) flushOverdueTail(n *node) {
	n.mu.Lock()
	overdue := n.tail.end < n.tail.held[0]
	n.tail.held[0] = 0
	n.mu.Unlock()
	if overdue {
		_ = wb.flushNode(n) // the error is recorded in n
	}
}

// dueSeamLocked returns the seam that the next flush should remove, or 0, and where the appended dirty bytes begin. Any
// seam is due if the batch stays open for more (streaming), since it could not be removed later. REQUIRES n.mu.
func dueSeamLocked(n *node, c policy.Chunking, streaming bool) (seam, dirtyFrom int64) {
	d := n.data
	uncommitted := slices.ContainsFunc(n.flushes, func(l *inodeFlush) bool { return len(l.pieces) > 0 || len(l.blocks) > 0 })
	if d == nil || n.truncatedAt() != noTruncate || uncommitted || len(n.staged) > 0 {
		return 0, 0
	}
	for _, end := range [...]int64{n.committedSize, n.tail.end} {
		b := d.blocks[end>>blockShift]
		if b == nil || len(b.spans) != 1 {
			continue
		}
		start := b.idx << blockShift
		dirtyFrom = start + int64(max(b.spans[0].lo, b.flushedTo))
		seam = n.tail.seamWith(dirtyFrom, c)
		if appendsLocked(n, dirtyFrom, start+int64(b.spans[0].hi)) && (streaming || dirtyFrom+d.unflushedBytes-seam >= recutBytes(c)) {
			return seam, dirtyFrom
		}
	}
	return 0, 0
}

// hasDueSeam reports whether n needs reopenTailLocked, and so a batch of its own.
func hasDueSeam(n *node, pol *effectivePolicy) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	seam, _ := dueSeamLocked(n, pol.Chunking, false)
	return seam != 0
}

// reopenTailLocked makes the stored tail dirty again if a seam is due, so that it is cut together with the appended bytes.
// REQUIRES n.flushMu and n.mu, which it releases while it reads.
func (wb *writeback) reopenTailLocked(n *node, pol *effectivePolicy, streaming bool) {
	wb.reopenRunningTailLocked(n, pol)
	seam, dirtyFrom := dueSeamLocked(n, pol.Chunking, streaming)
	generation := n.extents.generation
	if seam == 0 {
		return
	}
	n.mu.Unlock()
	ctx, cancel := context.WithTimeout(wb.ctx, tailTimeout)
	defer cancel()
	exts := wb.tailExtents(ctx, n, pol, seam, dirtyFrom)
	data := wb.readTail(ctx, n, exts)

	n.mu.Lock()
	_, still := dueSeamLocked(n, pol.Chunking, streaming)
	n.tail.restartAt(dirtyFrom)
	if data == nil || still != dirtyFrom || n.extents.generation != generation {
		return
	}
	d, from := n.data, exts[0].Off
	if b := d.blocks[from>>blockShift]; b != nil && int64(b.flushedTo) >= from&blockMask {
		d.discardRange(&wb.pages, from&^blockMask, from) // these bytes are stored, and the write below would make them dirty
	}
	d.read(data, from, nil) // buffered bytes are newer (W1)
	d.write(&wb.pages, data, from, 0)
	n.tail.end = from
}

// reopenRunningTailLocked handles an append behind a flush that still waits for the drives. The last chunk of that flush
// is still buffered, and becomes dirty again. If that would leave a seam, it waits until the tail is stored. REQUIRES
// n.flushMu, an open batch, and n.mu, which it releases while it waits.
func (wb *writeback) reopenRunningTailLocked(n *node, pol *effectivePolicy) {
	d, t := n.data, &n.tail
	if d == nil || !t.forced || !isRunning(n.lastBatch) || n.openBatch.bytes > 0 || keepsSeams(pol) {
		return
	}
	seam := t.seamWith(t.end, pol.Chunking)
	if next := d.blocks[t.end>>blockShift]; seam == 0 || next == nil || !next.dirty {
		return
	}
	data, first, at := make([]byte, t.end-t.cut), d.blocks[t.cut>>blockShift], int32(t.cut&blockMask)
	if seam != t.end || len(n.staged) > 0 || len(d.read(data, t.cut, nil)) > 0 || first.dirty && first.flushedTo < at {
		n.mu.Unlock()
		<-n.lastBatch.done
		n.mu.Lock()
		return
	}
	d.write(&wb.pages, data, t.cut, 0) // which leaves the memory of the running flush alone
	d.unflushedBytes -= first.unflushedBytes()
	first.flushedTo = at
	d.unflushedBytes += first.unflushedBytes()
	t.restartAt(t.cut)
}

// keepsSeams reports whether an fsync may have promised a copy in a bucket, which new chunks would get only later (D2).
func keepsSeams(pol *effectivePolicy) bool { return pol.Ack == policy.AckRemote && len(pol.Copies) > 1 }

// needsMergeLocked reports whether n is closed and stored, and has a seam. REQUIRES n.mu.
func needsMergeLocked(n *node) bool {
	return n.tail.seam != 0 && n.writers == 0 && !n.gone && len(n.flushes) == 0 && !n.hasDirtyDataLocked()
}

// mergeTail removes the seams of a closed file. Like defragmentation it changes no attribute. The caller holds no node.flushMu.
func (wb *writeback) mergeTail(n *node) {
	due := func() (fileTail, bool) {
		n.mu.RLock()
		defer n.mu.RUnlock()
		return n.tail, needsMergeLocked(n) && n.tail.end > int64(wb.o.MaxInlineBytes)
	}
	if _, ok := due(); !ok {
		return
	}
	n.flushMu.Lock()
	defer n.flushMu.Unlock()
	ctx, cancel := context.WithTimeout(wb.ctx, tailTimeout)
	defer cancel()
	t, ok := due()
	pol, err := wb.inherited.policyOf(ctx, n)
	if !ok || err != nil {
		return
	}
	old := wb.tailExtents(ctx, n, pol, t.seam, t.end)
	if len(old) > 0 && t.end-old[0].Off > t.credit {
		return
	}
	data := wb.readTail(ctx, n, old)
	if data != nil {
		if err := wb.swapTail(ctx, n, pol, old, data); err != nil {
			wb.o.Log.Debug("the last chunks of a file are not merged", "ino", n.ino, "err", err)
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.tail.seam, n.tail.credit = 0, t.credit-int64(len(data))
	n.extents.clear()
}

// swapTail stores data again and replaces its extents old, unless these have changed or are shared.
func (wb *writeback) swapTail(ctx context.Context, n *node, pol *effectivePolicy, old []fsapi.Extent, data []byte) error {
	b := wb.o.Blob.NewBatch(ctx, wb.vol, pol.class)
	defer b.Abort()
	if _, err := b.Add(ctx, n.ino, old[0].Off, data, false); err != nil {
		return err
	}
	stored, err := b.Finish(ctx, blob.Auto)
	if err != nil {
		return err
	}
	s := &meta.Swap{Ino: n.ino, Copies: pol.Copies, Stored: stored, Parts: []meta.SwapPart{{Old: old}}, Verified: map[fsapi.ChunkID]bool{}}
	for _, e := range stored.Extents {
		s.Parts[0].New, s.Verified[e.Chunk] = append(s.Parts[0].New, e.Extent), true // Add has checked the duplicates
	}
	return wb.updateShared(func(tx *meta.Tx) error {
		swapped, err := tx.Swap(s)
		if err != nil || len(swapped) > 0 {
			return err
		}
		// Programs often delete a file right after its close. With a record, the unused segments are freed by the next
		// garbage collection, and need not wait for the daily orphan sweep.
		return tx.RecordStored(&fsapi.StoredData{Segments: stored.Segments})
	})
}

// tailExtents returns the adjoining extents from the one before seam to the last, which must reach end. It returns nil if
// the file has no such tail, as when it is overwritten in place, or if rewriting it would lower what it survives.
func (wb *writeback) tailExtents(ctx context.Context, n *node, pol *effectivePolicy, seam, end int64) []fsapi.Extent {
	if keepsSeams(pol) || end-seam > 2*recutBytes(pol.Chunking)+slabSize {
		return nil
	}
	exts, err := wb.loadExtents(ctx, n, seam-1, end+blockSize, maxTailExtents)
	exts = slices.DeleteFunc(exts, func(e fsapi.Extent) bool { return e.Kind == fsapi.ExtentUnwritten })
	if err != nil || len(exts) == 0 {
		return nil
	}
	if last := exts[len(exts)-1].End(); last < end || last >= end+blockSize {
		return nil
	}
	for i := range exts {
		if i > 0 && exts[i].Off != exts[i-1].End() || !wb.hasOnlyFirstCopy(ctx, &exts[i], pol) {
			return nil
		}
	}
	return exts
}

// hasOnlyFirstCopy reports whether an extent is stored no better than a new write is, which gets its further copies later.
func (wb *writeback) hasOnlyFirstCopy(ctx context.Context, e *fsapi.Extent, pol *effectivePolicy) bool {
	if e.Kind == fsapi.ExtentInline {
		return true
	}
	c, err := wb.o.Meta.Chunk(ctx, wb.vol, e.Chunk)
	if err != nil || c.Loc.Segment.IsJournal() {
		return err == nil
	}
	s, err := wb.o.Meta.Segment(ctx, c.Loc.Segment)
	return err == nil && len(s.Copies) == 1 && s.Copies[0].MatchesLayout(pol.Copies[0]) && s.Copies[0].Count() <= pol.Copies[0].Width()
}

// readTail returns the bytes of adjoining extents, or nil if there are none or they cannot be read.
func (wb *writeback) readTail(ctx context.Context, n *node, exts []fsapi.Extent) []byte {
	if len(exts) == 0 {
		return nil
	}
	data := make([]byte, exts[len(exts)-1].End()-exts[0].Off)
	for i := range exts {
		e := &exts[i]
		if err := wb.o.Blob.ReadExtent(blob.Scanning(ctx), wb.vol, e, 0, data[e.Off-exts[0].Off:][:e.Len]); err != nil {
			wb.o.Log.Debug("the last chunks of a file cannot be read, and keep their boundaries", "ino", n.ino, "err", err)
			return nil
		}
	}
	return data
}
