package local

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/backend/blob"
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// errRollback aborts a transaction without signalling a failure.
var errRollback = errors.New("transaction rolled back")

const (
	streamThreshold     = 8 << 20   // dirty bytes at which a file is flushed while it is being written
	streamStep          = 2 << 20   // the same for an upload, whose writes neither overtake nor replace each other
	maxSmallFileBytes   = 1 << 20   // dirty bytes up to which a file shares a batch with others
	maxSharedBatchBytes = 32 << 20  // dirty bytes in such a batch
	minSegmentBytes     = 128 << 10 // dirty bytes from which a segment of their own wears a disk less than the journal

	minBackoff = 500 * time.Millisecond
	maxBackoff = 30 * time.Second
)

// writebackError records the failed flushes of a file, like errseq_t in Linux.
type writebackError struct {
	seq     uint64 // counts errors
	err     error  // the newest; nil: it was a loss that has been superseded
	delay   error  // why the data waits for storage, which no handle reports; nil: it does not
	retryAt time.Time
	backoff time.Duration
	lost    *lostWrites // nil: the file has all that was written to it
}

// runFlusher is the loop of a write-back goroutine. Dirty data leaves memory only when its flush has committed, or it is truncated
// or deleted. A failed flush is retried with backoff. Unless it only met an outage, it is reported to the file's
// handles (fsync hides no loss, D6).
func (wb *writeback) runFlusher() {
	for {
		w, ok := wb.queue.next()
		switch {
		case !ok:
			return
		case w.stream != nil:
			wb.streamFile(w.stream)
			w.stream.unpin()
		default:
			local := wb.allLocal(w.group)
			wb.queue.gather.Store(local)
			for _, part := range splitBySync(wb, w.group) {
				wb.flushGroup(part, true, local || wb.budget.underPressure()) // every fsync would wait for a copy in the journal
			}
			wb.queue.finish(w)
			unpinAll(w.group)
		}
	}
}

// allLocal reports whether Options.IsLocal holds for all files of a group.
func (wb *writeback) allLocal(group []*node) bool {
	var last *effectivePolicy
	return wb.o.IsLocal != nil && !slices.ContainsFunc(group, func(n *node) bool {
		pol, err := wb.inherited.policyOf(wb.ctx, n)
		if err != nil || pol == last { // the flush reports the error
			return false
		}
		last = pol
		return !wb.o.IsLocal(pol.Copies)
	})
}

// runTicker wakes the flushers periodically. It sleeps while nothing is dirty, because a server may have many idle volumes.
func (wb *writeback) runTicker() {
	for {
		select {
		case <-wb.queue.startTicker:
		case <-wb.stop:
			return
		}
		for more := true; more; {
			select {
			case <-wb.o.Clock.After(wb.queue.tickInterval()):
				more = wb.queue.tick()
			case <-wb.stop:
				return
			}
		}
	}
}

// streamsLocked reports whether the write of [off, end) makes n due for streamFile. hint is from vfs.WriteEnd. REQUIRES n.mu.
func streamsLocked(n *node, off, end, hint int64) bool {
	dirty := n.data.unflushedBytes
	return dirty >= streamThreshold || hint > end && dirty >= streamStep/2 && off/streamStep != end/streamStep
}

// streamFile moves the dirty data of a large, active file into its open batch.
func (wb *writeback) streamFile(n *node) {
	n.flushMu.Lock()
	n.mu.Lock()
	n.streaming = false
	n.mu.Unlock()
	_ = wb.fillBatches(n, false) // the error is recorded in n
	n.flushMu.Unlock()
	wb.requeue(n)
}

// fillBatches moves dirty data of n into batches and leaves the last one open. Unless all is set, it stops when little
// is left. Full batches run in the background. REQUIRES n.flushMu.
func (wb *writeback) fillBatches(n *node, all bool) error {
	pol, err := wb.inherited.policyOf(wb.ctx, n)
	if err != nil {
		return wb.recordError(n, err)
	}
	if f := n.openBatch; f != nil && !isRunning(f.prev) && f.prev.wait() != nil {
		f.callerHandlesErr = true // it could only repeat an error that is handled already
		wb.abortBatch(n, f, f.prev.err)
	}
	forgetCompletedBatches(n)
	minBytes := min(max(slabSize/4, 2*int64(max(pol.Chunking.Max, pol.Chunking.Fixed))), maxPageSize)
	maxBytes := max(slabSize, minBytes)
	for {
		f, l := wb.openBatch(n, pol)
		n.mu.Lock()
		wb.reopenTailLocked(n, pol, !all)
		pieces, res := l.collectLocked(&wb.pages, max(min(maxBytes, usableSpace(f.blobs)), minBytes))
		size, tailEnd := n.in.Size, n.tail.end
		idle := n.data == nil || n.data.unflushedBytes < streamThreshold/2
		n.mu.Unlock()
		accepted, err := wb.addPieces(f, l, pieces, func(p *flushPiece) bool {
			return res == collectedSome || !all && (p.end() >= size || p.off == tailEnd)
		}, all && len(l.pieces) == len(pieces) && res == collectedAll)
		if err != nil {
			wb.abortBatch(n, f, err)
			return err
		}
		switch {
		case res == needsNewBatch, f.bytes >= wb.o.SegmentBytes:
			if err := wb.startBatch(n, f); err != nil {
				return err
			}
		case res == collectedAll && all:
			return nil
		case f.blobs.Size() > wb.o.SegmentBytes/2 && usableSpace(f.blobs) < minBytes: // more would begin another segment, of a few bytes
			if err := wb.startBatch(n, f); err != nil {
				return err
			}
		case !all && (idle || accepted == 0):
			return nil
		}
	}
}

// usableSpace estimates how much more data fits into the batch's current segment, allowing for frame headers.
func usableSpace(b BlobBatch) int64 { return b.RemainingBytes() * 15 / 16 }

// openBatch returns the batch that accepts n's data, creating it if needed.
func (wb *writeback) openBatch(n *node, pol *effectivePolicy) (*flushBatch, *inodeFlush) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if f := n.openBatch; f != nil {
		return f, f.inodes[0]
	}
	f := wb.newFlushBatch(pol)
	f.prev = n.lastBatch
	l := f.addInodeLocked(n)
	n.openBatch = f
	return f, l
}

// addPieces passes pieces to the blob batch. If mayHoldBack is true for the last piece, the chunker may reject an
// incomplete final chunk, which becomes dirty again. complete means that the flush has no other pieces, so a small file
// may be stored inline.
func (wb *writeback) addPieces(f *flushBatch, l *inodeFlush, pieces []flushPiece, mayHoldBack func(*flushPiece) bool, complete bool) (accepted int64, err error) {
	for i := range pieces {
		p := &pieces[i]
		if complete && len(pieces) == 1 && wb.canInline(l, p) {
			err = f.blobs.AddInline(wb.ctx, l.n.ino, p.data)
			f.bytes += int64(len(p.data))
			noteChunked(l.n, 0, 0, p.end(), true, f.policy.Chunking)
			return accepted + int64(len(p.data)), err
		}
		hold := i == len(pieces)-1 && mayHoldBack(p)
		n, err := f.blobs.Add(wb.ctx, l.n.ino, p.off, p.data, hold)
		if err != nil {
			return accepted, err
		}
		noteChunked(l.n, p.off, f.blobs.LastCut(), p.off+int64(n), !hold, f.policy.Chunking)
		accepted += int64(n)
		f.bytes += int64(n)
		if n < len(p.data) {
			l.redirtyTail(&wb.pages, n)
		}
	}
	return accepted, nil
}

// canInline reports whether p is the whole content of a small file.
func (wb *writeback) canInline(l *inodeFlush, p *flushPiece) bool {
	if p.off != 0 || len(p.data) > wb.o.MaxInlineBytes {
		return false
	}
	l.n.mu.RLock()
	defer l.n.mu.RUnlock()
	return int64(len(p.data)) == l.n.in.Size && (l.truncateAt == 0 || l.n.committedSize <= l.n.in.Size)
}

// sealBatch closes a batch to more data and fixes its attributes. REQUIRES node.flushMu of its files.
func (wb *writeback) sealBatch(f *flushBatch) {
	for _, l := range f.inodes {
		l.n.mu.Lock()
		l.sealLocked()
		if l.n.openBatch == f {
			l.n.openBatch = nil
		}
		l.n.mu.Unlock()
	}
}

// startBatch seals a full batch and runs it in the background. It first waits until at most one other batch of n is
// running, so that one can be written while a slow drive syncs the other.
func (wb *writeback) startBatch(n *node, f *flushBatch) error {
	if err := n.prevBatch.wait(); err != nil {
		wb.abortBatch(n, f, err)
		return err
	}
	wb.sealBatch(f)
	n.prevBatch, n.lastBatch = n.lastBatch, f
	wb.tasks.Go(func() { _ = f.run(blob.Segment) })
	return nil
}

// abortBatch fails a batch that has not started. Its data becomes dirty again.
func (wb *writeback) abortBatch(n *node, f *flushBatch, err error) {
	wb.sealBatch(f)
	f.blobs.Abort()
	if f.prev != nil {
		<-f.prev.done
	}
	n.prevBatch, n.lastBatch = nil, nil
	f.complete(0, err)
}

// flushNode stores all data and attributes of n that are dirty or staged at the call. It does not sync the metadata log.
// Later writes go on streaming to the drives while it waits for them.
func (wb *writeback) flushNode(n *node) error {
	n.syncMu.Lock()
	defer n.syncMu.Unlock()
	n.flushMu.Lock()
	if n.lastStagedSeq() != 0 {
		defer n.flushMu.Unlock()
		return wb.flushNodeLocked(n)
	}
	return unlockAndFinish(n, wb.sealDirty(n))
}

// unlockAndFinish releases n.flushMu and calls finish, which completes n.lastBatch.
func unlockAndFinish(n *node, finish func() error) error {
	n.flushMu.Unlock()
	err := finish()
	if n.flushMu.TryLock() { // else it is left to the next flush
		forgetCompletedBatches(n)
		n.flushMu.Unlock()
	}
	return err
}

// flushNodeLocked is flushNode. REQUIRES n.flushMu.
func (wb *writeback) flushNodeLocked(n *node) error {
	last := n.lastStagedSeq() // read first, so that flushDirty stores all that precedes this write
	if last == 0 {
		return wb.flushDirty(n)
	}
	size := n.attr().Size
	if err := wb.flushDirty(n); err != nil {
		return err
	}
	if err := wb.flushStaged(n, last); err != nil || n.storedSize() >= size {
		return err
	}
	return wb.flushDirty(n) // newer dirty data kept the size from being stored
}

// flushDirty stores n's dirty data, but not its staged writes. REQUIRES n.flushMu.
func (wb *writeback) flushDirty(n *node) error {
	defer forgetCompletedBatches(n)
	return wb.sealDirty(n)()
}

// sealDirty moves all dirty data of n into sealed batches. The caller must then call finish, which needs no lock and
// returns when they have committed. REQUIRES n.flushMu.
func (wb *writeback) sealDirty(n *node) (finish func() error) {
	if !wb.needsFlush(n) || n.onlyStaged() {
		wb.abortIfDeleted(n)
		return n.lastBatch.wait
	}
	if err := wb.fillBatches(n, true); err != nil {
		return func() error { return err }
	}
	f := n.openBatch
	if f == nil { // the inode has gone
		return n.lastBatch.wait
	}
	wb.sealBatch(f)
	if f.isEmpty() {
		wb.dropEmptyBatch(f)
		return n.lastBatch.wait
	}
	n.prevBatch, n.lastBatch = n.lastBatch, f
	return func() error { return f.run(blob.Auto) }
}

// abortIfDeleted frees the open batch of a deleted inode. REQUIRES n.flushMu.
func (wb *writeback) abortIfDeleted(n *node) {
	n.mu.RLock()
	f, gone := n.openBatch, n.gone
	n.mu.RUnlock()
	if f != nil && gone {
		wb.abortBatch(n, f, errGone(n.ino))
	}
}

func (wb *writeback) dropEmptyBatch(f *flushBatch) {
	f.blobs.Abort()
	for _, l := range f.inodes {
		l.n.mu.Lock()
		l.detachLocked()
		l.n.mu.Unlock()
	}
	close(f.done)
}

// wait waits for a started batch, and so for those before it, and returns their error. f may be nil.
func (f *flushBatch) wait() error {
	if f == nil {
		return nil
	}
	<-f.done
	return f.err
}

// forgetCompletedBatches keeps a past failure, whose data is dirty again, from failing the next batch. REQUIRES n.flushMu.
func forgetCompletedBatches(n *node) {
	if n.openBatch == nil && !isRunning(n.lastBatch) {
		n.prevBatch, n.lastBatch = nil, nil
	}
}

// dirtyBytes returns how many bytes of n no flush has taken yet.
func (n *node) dirtyBytes() int64 {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if n.data == nil {
		return 0
	}
	return n.data.unflushedBytes
}

// isRunning reports whether a started batch has not completed. f may be nil.
func isRunning(f *flushBatch) bool {
	if f == nil {
		return false
	}
	return !chans.IsClosed(f.done)
}

// isSmallLocked reports whether n can share a batch with other files. REQUIRES n.mu.
func (n *node) isSmallLocked() bool {
	return len(n.flushes) == 0 && len(n.staged) == 0 && (n.data == nil || n.data.unflushedBytes <= maxSmallFileBytes)
}

func (wb *writeback) needsFlush(n *node) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if n.gone {
		return false
	}
	return n.dirtyLocked()
}

// flushGroup flushes files taken from the queue: small ones in shared batches, then those with staged writes, then
// large ones singly. It never waits for a node.flushMu while holding another. preferSegments is for
// write-back that nobody waits for: see smallFileBatcher. So is timed: see holdsBack.
func (wb *writeback) flushGroup(group []*node, timed, preferSegments bool) {
	g := smallFileBatcher{wb: wb, maxBytes: maxSharedBatchBytes, timed: timed, preferSegments: preferSegments}
	var big, withStaged []*node
	for _, n := range group {
		n.mu.Lock()
		n.queued = false
		gone := n.gone
		small, hasStaged := n.isSmallLocked(), len(n.staged) > 0
		n.mu.Unlock()
		switch {
		case !gone && small:
			g.addQueued(n)
		case hasStaged:
			withStaged = append(withStaged, n)
		default:
			big = append(big, n)
		}
	}
	g.flush()
	for _, f := range g.failed {
		wb.retryEach(f)
	}
	wb.flushStagedFiles(withStaged)
	for _, n := range big {
		if wb.flushLargeFile(n, timed) {
			wb.postponeFlush(n)
		}
	}
	for _, n := range group {
		wb.flushOverdueTail(n)
		wb.mergeTail(n)
		wb.requeue(n)
	}
}

func unpinAll(nodes []*node) {
	for _, n := range nodes {
		n.unpin()
	}
}

// flushLargeFile flushes a large file. If the file is still being written, its last bytes stay dirty to complete a
// chunk, unless a writer (maybe its own) is waiting for memory and no running batch will free any. It reports whether
// nothing more can be done until the next write.
func (wb *writeback) flushLargeFile(n *node, timed bool) (postpone bool) {
	n.flushMu.Lock()
	defer n.flushMu.Unlock()
	n.mu.RLock()
	busy := !n.gone && len(n.staged) == 0 && wb.now().Sub(n.lastWrite) < wb.o.FlushAge/5
	n.mu.RUnlock()
	if !busy || wb.o.Budget.hasWaiters() && !isRunning(n.lastBatch) {
		wb.flushAlone(n, timed)
		return false
	}
	if wb.fillBatches(n, false) != nil {
		return false
	}
	if f := n.openBatch; f != nil && wb.now().Sub(f.started) >= wb.o.FlushAge {
		_ = wb.startBatch(n, f)
		return false
	}
	if wb.o.Budget.hasWaiters() && n.lastBatch != nil {
		<-n.lastBatch.done // the running batch frees memory for the waiting writer
		return false
	}
	return true
}

// postponeFlush queues n for the next tick.
func (wb *writeback) postponeFlush(n *node) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.gone && n.dirtyLocked() {
		wb.queue.postponeLocked(n, wb.now())
	}
}

// requeue queues n if it is dirty or a batch of it is running: only the queue keeps it cached, and known to flushVolume.
// The caller holds no node.flushMu.
func (wb *writeback) requeue(n *node) {
	n.mu.Lock()
	abandoned := n.gone && n.openBatch != nil
	if !n.gone && !n.queued && (n.dirtyLocked() || len(n.flushes) > 0) {
		wb.queue.pushLocked(n, wb.now())
	}
	n.mu.Unlock()
	if abandoned {
		_ = wb.flushNode(n) // only frees the open batch
	}
}

// smallFileBatcher packs many small files into shared batches.
type smallFileBatcher struct {
	wb *writeback
	// maxBytes limits the dirty bytes of a batch with several files.
	maxBytes int64
	// preferSegments keeps batches of minSegmentBytes out of the journal, which is faster but writes them several times.
	preferSegments bool
	forceSegments  bool  // keeps smaller ones out, too
	timed          bool  // addQueued may hold back
	heldBytes      int64 // that the files of batch have held back
	// failed collects the failed batches with several files, or all failed ones if collectAll is set. Their errors are
	// not recorded in the files. The caller handles them after the last flush, when no node.flushMu is held.
	failed     []*flushBatch
	collectAll bool
	batch      *flushBatch
	locked     []*node // the files of batch, whose node.flushMu is held
}

// addQueued adds a file from the queue, unless another goroutine is flushing it.
func (b *smallFileBatcher) addQueued(n *node) {
	fs := b.wb
	if !n.flushMu.TryLock() {
		return
	}
	if n.lastBatch != nil || n.openBatch != nil {
		fs.flushAlone(n, b.timed)
		n.flushMu.Unlock()
		return
	}
	if !fs.needsFlush(n) { // fsync has stored it since it was queued
		n.flushMu.Unlock()
		return
	}
	pol, err := fs.inherited.policyOf(fs.ctx, n)
	if err != nil {
		_ = fs.recordError(n, err)
		n.flushMu.Unlock()
		return
	}
	if hasDueSeam(n, pol) {
		fs.flushAlone(n, b.timed)
		n.flushMu.Unlock()
		return
	}
	b.addLocked(n, pol)
}

// addForSync adds n if it is dirty. It returns false if the caller must flush n separately.
func (b *smallFileBatcher) addForSync(n *node) bool {
	if !n.flushMu.TryLock() {
		return false
	}
	n.mu.RLock()
	gone, dirty := n.gone, n.dirtyLocked()
	small := n.isSmallLocked()
	n.mu.RUnlock()
	if gone || !small || n.lastBatch != nil || n.openBatch != nil {
		n.flushMu.Unlock()
		return false
	}
	if !dirty {
		n.flushMu.Unlock()
		return true
	}
	pol, err := b.wb.inherited.policyOf(b.wb.ctx, n)
	if err != nil || hasDueSeam(n, pol) {
		n.flushMu.Unlock()
		return false
	}
	b.addLocked(n, pol)
	return true
}

// addLocked adds n's dirty data. REQUIRES n.flushMu, which finishBatch unlocks.
func (b *smallFileBatcher) addLocked(n *node, pol *effectivePolicy) {
	fs := b.wb
	if b.batch != nil && (b.batch.policy.key != pol.key || b.batch.bytes+n.dirtyBytes() > b.maxBytes) {
		b.flush()
	}
	if b.batch == nil {
		b.batch = fs.newFlushBatch(pol)
	}
	hold, offered := b.timed && fs.holdsBack(n), n.dirtyBytes()
	n.mu.Lock()
	l := b.batch.addInodeLocked(n)
	pieces, res := l.collectLocked(&fs.pages, slabSize)
	n.mu.Unlock()
	b.locked = append(b.locked, n)
	accepted, err := fs.addPieces(b.batch, l, pieces, func(*flushPiece) bool { return hold }, res == collectedAll)
	if err != nil {
		b.abort(err)
	} else if hold {
		b.heldBytes += offered - accepted
	}
}

func (b *smallFileBatcher) flush() {
	f := b.batch
	if f == nil {
		return
	}
	b.seal()
	mode := blob.Auto
	heldFromSegment := b.heldBytes > 0 && f.bytes > 0 && f.bytes+b.heldBytes > maxJournaledBytes // the journal would write the rest twice
	if b.forceSegments || heldFromSegment || b.preferSegments && f.bytes >= minSegmentBytes {
		mode = blob.Segment
	}
	run := func() error { return f.run(mode) }
	if n := b.locked[0]; len(b.locked) == 1 && f.bytes >= minSegmentBytes { // it may be the start of a large write
		n.lastBatch, b.locked = f, nil
		_ = unlockAndFinish(n, run)
	} else {
		_ = run()
	}
	b.finishBatch()
}

// abort fails a batch that could not be filled.
func (b *smallFileBatcher) abort(err error) {
	f := b.batch
	b.seal()
	f.blobs.Abort()
	f.complete(0, err)
	b.finishBatch()
}

func (b *smallFileBatcher) seal() {
	b.wb.sealBatch(b.batch)
	b.batch.callerHandlesErr = b.collectAll || len(b.batch.inodes) > 1
}

// finishBatch unlocks the files of a completed batch and collects it if it has failed.
func (b *smallFileBatcher) finishBatch() {
	f := b.batch
	for _, n := range b.locked {
		n.flushMu.Unlock()
	}
	b.batch, b.locked, b.heldBytes = nil, nil, 0
	if f.err != nil && f.callerHandlesErr {
		b.failed = append(b.failed, f)
	}
}

// retryEach handles the failure of a shared batch. One file may have caused it, so each is retried alone, unless the
// error concerns the whole store.
func (wb *writeback) retryEach(f *flushBatch) {
	for _, l := range f.inodes {
		switch fsapi.KindOf(f.err) {
		case fsapi.IO, fsapi.NoSpace, fsapi.Closed, fsapi.Interrupted, fsapi.Fenced:
			_ = wb.recordError(l.n, f.err)
		default:
			_ = wb.flushNode(l.n)
		}
	}
}

// completeFlush frees the flushed data on success, and marks it dirty again on failure.
func (wb *writeback) completeFlush(l *inodeFlush, seq kv.Seq, err error) {
	n := l.n
	n.mu.Lock()
	defer n.mu.Unlock()
	l.detachLocked()
	for i := range l.pieces {
		wb.pages.put(l.pieces[i].pg)
	}
	n.completeStagedLocked(l, err == nil)
	switch {
	case err != nil && !n.gone:
		l.redirtyLocked()
		if !l.batch.callerHandlesErr {
			wb.recordErrorLocked(n, err)
		}
	case l.committed == nil: // the inode has gone
		wb.discardLocked(n)
	default:
		wb.applyCommitLocked(l, seq)
	}
	l.pieces, l.blocks = nil, nil
}

// detachLocked removes f from its node. REQUIRES n.mu.
func (f *inodeFlush) detachLocked() {
	if f.n.openBatch == f.batch {
		f.n.openBatch = nil
	}
	f.n.flushes = slices.DeleteFunc(f.n.flushes, func(x *inodeFlush) bool { return x == f })
}

// applyCommitLocked updates the cached inode after a successful flush. REQUIRES n.mu.
func (wb *writeback) applyCommitLocked(l *inodeFlush, seq kv.Seq) {
	n := l.n
	l.dropStoredBlocksLocked(&wb.pages)
	n.mergeCommittedLocked(l.committed, seq, false)
	n.storedChange = max(n.storedChange, l.coveredChange)
	n.extents.clear()
	n.flushErr = n.flushErr.resetBackoff()
	if n.dirtyAttrs&attrChange != 0 && len(n.flushes) == 0 && !n.hasDirtyDataLocked() {
		wb.queue.pushLocked(n, wb.now()) // an attribute such as the mode changed during the flush
	}
	if n.data != nil && n.data.isEmpty() && len(n.flushes) == 0 {
		n.data = nil
	}
}

// dropStoredBlocksLocked frees the blocks that were not rewritten during the flush. REQUIRES n.mu.
func (f *inodeFlush) dropStoredBlocksLocked(ps *pagePool) {
	for _, b := range f.blocks {
		if b.flush != f || b.dropped {
			continue
		}
		b.flush, b.pinnedTo = nil, 0
		if !b.dirty {
			f.n.data.dropBlock(ps, b)
		}
	}
}

// resetBackoff clears the retry delay but keeps the error, which a handle may still have to report.
func (e *writebackError) resetBackoff() *writebackError {
	if e != nil {
		e.delay, e.retryAt, e.backoff = nil, time.Time{}, 0
	}
	return e
}

// redirtyLocked marks the data and attributes of a failed flush dirty again. REQUIRES n.mu.
func (f *inodeFlush) redirtyLocked() {
	n, d := f.n, f.n.data
	n.dirtyAttrs |= f.attrMask
	if f.modifiesFile() {
		n.dirtyAttrs |= attrChange
	}
	if d == nil {
		return
	}
	d.truncateAt = min(d.truncateAt, f.truncateAt)
	for _, b := range f.blocks {
		if b.flush != f || b.dropped {
			continue
		}
		b.flush, b.pinnedTo = nil, 0
		if b.dirty {
			d.unflushedBytes -= b.unflushedBytes()
		}
		b.flushedTo = 0
		d.markDirty(b)
		d.unflushedBytes += b.unflushedBytes()
	}
}

// recordError records a write-back error for n's handles to report, and returns it. For a deleted inode it discards the
// dirty data and returns nil.
func (wb *writeback) recordError(n *node, err error) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if fsapi.KindOf(err) == fsapi.Stale {
		wb.discardLocked(n)
		return nil
	}
	wb.recordErrorLocked(n, err)
	return err
}

func (wb *writeback) recordErrorLocked(n *node, err error) {
	f := n.flushErr
	if f == nil {
		f = &writebackError{}
		n.flushErr = f
	}
	wasDelayed := f.delay != nil
	if wb.isDelay(err) {
		f.delay = err
		wb.o.Outages.probe()
	} else {
		f.seq++
		f.err, f.delay = err, nil
	}
	f.backoff = min(max(2*f.backoff, minBackoff), maxBackoff)
	f.retryAt = wb.now().Add(f.backoff)
	wb.budget.recordFailure(&wb.pages, err)
	switch {
	case wasDelayed && f.delay != nil: // it has been logged
	case errors.Is(err, fsapi.Lost): // nothing is left to retry
	case !errors.Is(err, fsapi.Fenced):
		wb.warnAbout(n.ino, "write-back failed; the data stays in memory and will be retried", "retry", f.backoff, "err", err)
	case wb.fencedLogged.CompareAndSwap(false, true):
		wb.o.Log.Error("write-back has stopped: data that is not yet stored will be lost when this process exits", "err", err)
	}
	if !n.queued {
		wb.queue.pushLocked(n, wb.now())
	}
}

// discardLocked drops all dirty and staged data of a deleted inode. REQUIRES n.mu.
func (wb *writeback) discardLocked(n *node) {
	n.dirtyAttrs = 0
	n.truncateStagedLocked(0)
	wb.supersedeLossLocked(n, 0, fsapi.MaxFileSize)
	d := n.data
	if d == nil {
		return
	}
	for _, b := range d.blocks {
		d.dropBlock(&wb.pages, b)
	}
	d.truncateAt, d.toFlush = noTruncate, nil
}

// flushVolume stores everything that is dirty at the call, including files that other goroutines have dequeued but not
// yet stored.
func (wb *writeback) flushVolume() error {
	w, busy := wb.queue.takeAll()
	err := wb.flushInParallel(w.group)
	wb.queue.finish(w)
	unpinAll(w.group)
	for _, n := range busy {
		err = cmp.Or(err, wb.flushUnlessReplayed(n))
	}
	unpinAll(busy)
	recordErr := wb.saveLossRecords()
	return cmp.Or(err, recordErr)
}

// flushInParallel flushes dequeued files completely, and returns the first error.
func (wb *writeback) flushInParallel(all []*node) (first error) {
	var mu sync.Mutex
	var wg sync.WaitGroup
	next := make(chan []*node)
	for range min(wb.o.Flushers, len(all)/maxFlushGroup+1) {
		wg.Go(func() {
			for group := range next {
				err := wb.flushGroupFully(group)
				mu.Lock()
				first = cmp.Or(first, err)
				mu.Unlock()
			}
		})
	}
	for group := range slices.Chunk(all, maxFlushGroup) {
		next <- group
	}
	close(next)
	wg.Wait()
	return first
}

// flushGroupFully is flushGroup without skipping or postponing files. It returns the first error.
func (wb *writeback) flushGroupFully(group []*node) (first error) {
	wb.flushGroup(group, false, false)
	for _, n := range group {
		first = cmp.Or(first, wb.flushUnlessReplayed(n))
	}
	return first
}

// flushUnlessReplayed is flushNode, but during shutdown it ignores staged writes that clients will replay to the next server.
func (wb *writeback) flushUnlessReplayed(n *node) error {
	err := wb.flushNode(n)
	wb.mergeTail(n) // before a snapshot can share it
	if errors.Is(err, vfs.ErrServerStopping) || errors.Is(err, vfs.ErrSessionEnding) && wb.closed.Load() {
		return nil
	}
	return err
}

// FlushAll commits all earlier writes to the metadata, and returns the first error. Unlike Syncfs, it neither syncs the
// log nor waits for background copies to a bucket. Safe for concurrent use.
func (fs *FS) FlushAll() error {
	if fs.o.ReadOnly {
		return nil
	}
	return fs.writeback.flushVolume()
}

// Syncfs implements vfs.FS.
func (fs *FS) Syncfs(ctx context.Context) error {
	if fs.o.ReadOnly {
		return nil
	}
	// The calling client has already sent its changes. During shutdown, the others send theirs to the next server.
	if err := fs.leases.recallAll(ctx, vfs.LeaseHolderOf(ctx)); err != nil && !errors.Is(err, vfs.ErrServerStopping) {
		return err
	}
	_, pol, err := fs.inherited.policiesOf(ctx, fsapi.RootIno)
	if err != nil {
		return err
	}
	return awaitSync(ctx, &fs.volume, &pol, func(ctx context.Context) error {
		if err := detach(ctx, &fs.volume, fs.writeback.flushVolume); err != nil {
			return err
		}
		fs.writeback.windows.reset() // people sync before they unplug a disk or a cable
		if err := fs.o.Meta.Sync(ctx); err != nil || pol.Ack != policy.AckRemote {
			return err
		}
		return fs.writeback.syncRemote(ctx, BucketWait{Copies: pol.Copies, Others: AllData})
	})
}
