package local

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/policy"
)

// Programs such as mv delete their source once close(2) has succeeded, so a closed file may be only in memory for no more
// than seconds (D33). A sync at each close would make small files many times slower. A close therefore returns at once
// while a closeWindow expects write-back to store the file in time, and otherwise waits as fsync does.

// awaitClose returns when a modified file is durable, or is expected to be within seconds. It waits out an outage until ctx
// ends. The caller holds no lock.
func (wb *writeback) awaitClose(ctx context.Context, n *node) error {
	n.noteClosed()
	c, atRisk := wb.stateAtClose(n)
	if atRisk {
		if err := wb.admitOrSync(ctx, c); err != nil {
			return err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closedBytes = max(n.closedBytes, c.written) // only now: a concurrent close of n must count these bytes, too
	return nil
}

// admitOrSync adds a file to its window, or makes it durable.
func (wb *writeback) admitOrSync(ctx context.Context, c closedFile) error {
	n := c.n
	pol, err := wb.inherited.policyOf(ctx, n)
	if err != nil {
		return err
	}
	if pol.Ack == policy.AckAsync { // not even fsync waits for scratch data
		return nil
	}
	w := wb.windows.of(pol)
	step := wb.chooseCloseStep(w, c, pol)
	if step == closeAtOnce {
		return nil
	}
	// Without the ack class: a copy in a bucket is not needed to survive a crash.
	err = awaitSync(ctx, wb.volume, &policy.Policy{Copies: pol.Copies}, func(ctx context.Context) error {
		if err := wb.storeForClose(ctx, w, n, step); err != nil {
			if step == closeAfterTest { // the drives have failed it
				step = closeAfterSync
			}
			return err
		}
		return wb.o.Meta.Sync(ctx)
	})
	if err != nil {
		w.noteFailure()
		return err
	}
	w.noteSynced(step, c.at)
	return nil
}

// storeForClose commits what step asks for.
func (wb *writeback) storeForClose(ctx context.Context, w *closeWindow, n *node, step closeStep) (err error) {
	switch step {
	case closeAtOnce, closeAfterLog:
		return nil
	case closeAfterSync:
	case closeAfterTest: // if the drives are unavailable, the journal may still take the file below
		err = wb.testDrives(ctx, n)
	case closeAfterAll:
		err = detach(ctx, wb.volume, func() error {
			wb.flushDueFiles(w, 0, false)
			return nil
		})
	}
	if err != nil {
		return err
	}
	return flushInterruptibly(ctx, wb, n)
}

// stateAtClose returns the state of n at a close, and whether a crash could lose any of it.
func (wb *writeback) stateAtClose(n *node) (c closedFile, atRisk bool) {
	n.mu.RLock()
	c = closedFile{n: n, change: n.in.Change, written: n.writtenBytes, bytes: min(n.writtenBytes-n.closedBytes, n.dirtyBytesLocked()), at: wb.now()}
	if c.logBytes = logBytesPerFile; c.bytes <= maxJournaledBytes {
		c.logBytes += c.bytes
	}
	if n.in.Size <= int64(wb.o.MaxInlineBytes) { // it goes into the metadata
		c.bytes = 0
	}
	unlinked, uncommitted, seq := n.in.Nlink == 0, n.isModifiedLocked(), n.seq
	n.mu.RUnlock()
	return c, !unlinked && (uncommitted || !wb.o.Meta.IsDurable(seq))
}

func (wb *writeback) chooseCloseStep(w *closeWindow, c closedFile, pol *effectivePolicy) closeStep {
	if blocked := wb.o.Outages.SyncBlocked; blocked != nil && blocked(pol.Copies, false) != nil {
		return closeAfterSync
	}
	if c.n.awaitsRetry() { // the next attempt may be half a minute away
		return closeAfterSync
	}
	if wb.o.Intents != nil && (!c.n.allowLogging() || wb.o.Intents.Volatile) {
		return closeAfterSync
	}
	journalBytes := int64(maxJournaledBytes)
	if wb.o.IsLocal != nil && wb.o.IsLocal(pol.Copies) {
		journalBytes = minSegmentBytes - 1
	}
	step, watch := w.admit(c, journalBytes)
	if watch {
		wb.watchWindow(w)
	}
	return step
}

func (wb *writeback) watchWindow(w *closeWindow) {
	if !wb.closed.Load() {
		wb.tasks.Go(func() { wb.storeClosedFiles(w) })
	}
}

// noteMtimeSet treats the mtime that a program has set on the server's mount like a closed file. rsync sets it after the close,
// and then deletes its source. The caller does not hold n.mu.
func (wb *writeback) noteMtimeSet(ctx context.Context, n *node) {
	n.mu.RLock()
	c, closeFollows := closedFile{n: n, change: n.in.Change, at: wb.now()}, n.writtenBytes > n.closedBytes && n.writers > 0
	n.mu.RUnlock()
	if closeFollows || wb.o.Outages == nil {
		return
	}
	pol, err := wb.inherited.policyOf(ctx, n)
	if err != nil || pol.Ack == policy.AckAsync { // write-back reports the error
		return
	}
	if w := wb.windows.of(pol); w.add(c) {
		wb.watchWindow(w)
	}
}

// awaitsRetry reports whether the last write-back of n has failed.
func (n *node) awaitsRetry() bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.flushErr != nil && n.flushErr.backoff > 0
}

// testDrives tries to store a small file in a segment, as a large one is anyway. The file's window learns the outcome. It
// fails only if ctx ends.
func (wb *writeback) testDrives(ctx context.Context, n *node) error {
	n.pin()
	return detach(ctx, wb.volume, func() error {
		defer n.unpin()
		b := smallFileBatcher{wb: wb, maxBytes: maxSharedBatchBytes, forceSegments: true, collectAll: true}
		b.addForSync(n)
		b.flush()
		return nil
	})
}

// storeClosedFiles stores the files of a window when it fills up, or when the flushers have not done so in time: those may all
// be waiting for the drives of another policy. It returns when the window is empty.
func (wb *writeback) storeClosedFiles(w *closeWindow) {
	if wb.o.Intents != nil { // this goroutine may come to wait for a drive
		done := make(chan struct{})
		defer close(done)
		wb.tasks.Go(func() { wb.logOverdueFiles(w, done) })
	}
	for {
		age, full := wb.o.FlushAge+closeSlack/2, false
		select {
		case <-wb.o.Clock.After(closeSlack / 2):
		case <-w.hurry:
			age, full = 0, true
		case <-wb.stop:
			return
		}
		if !w.keepWatching() {
			return
		}
		wb.flushDueFiles(w, age, full)
	}
}

// flushDueFiles tries to store the files of a window that were closed at least age ago.
func (wb *writeback) flushDueFiles(w *closeWindow, age time.Duration, preferSegments bool) {
	for group := range slices.Chunk(w.takeDue(age), maxFlushGroup) {
		wb.flushClosedFiles(group, preferSegments)
	}
}

// flushClosedFiles makes one attempt to store files, which stay on the flush queue.
func (wb *writeback) flushClosedFiles(files []closedFile, preferSegments bool) {
	b := smallFileBatcher{wb: wb, maxBytes: maxSharedBatchBytes, preferSegments: preferSegments, collectAll: true}
	for _, c := range files {
		c.n.pin()
		if !c.isStored() {
			b.addForSync(c.n)
		}
	}
	b.flush()
	tried := map[*node]bool{}
	for _, c := range files {
		if !c.isStored() && !tried[c.n] { // it is large, or the batch has failed: alone, it may fit into the journal
			tried[c.n] = true
			_ = wb.flushNode(c.n) // the error is recorded in the node
		}
		c.n.unpin()
	}
}
