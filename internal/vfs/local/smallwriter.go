package local

import "time"

// A large copy to slow storage fills the budget and the flush batches for minutes. Small writers, such as a database, must
// not wait behind it. They are told apart by two things: their files have little dirty data, and they call fsync. The
// second is remembered for the directory too, because SQLite and others create a new file for each commit.

// syncMemory is for how long after an fsync another one is expected. It exceeds PostgreSQL's checkpoint interval.
const syncMemory = 10 * time.Minute

// writerState is what the Budget knows of the file that a write goes to.
type writerState struct {
	pages       *pagePool // of its volume
	dirtyBytes  int64     // including those in running flushes
	expectsSync bool      // it was synced within syncMemory, or is open for writing beside a file that was
}

// noteSync records an fsync of n. The caller does not hold n.mu.
func noteSync(wb *writeback, n *node) {
	until := wb.now().Add(syncMemory).Unix()
	if n.isDir() || n.expectSyncUntil.Swap(until) == until {
		return
	}
	n.mu.RLock()
	parent := n.in.Parent
	n.mu.RUnlock()
	if dir := wb.names.nodes.pinCached(parent); dir != nil {
		dir.expectSyncUntil.Store(until)
		dir.unpin()
	}
}

// writerStateOf returns the state of n. The caller does not hold n.mu.
func writerStateOf(wb *writeback, n *node) writerState {
	n.mu.RLock()
	dirty, open, parent := n.dirtyBytesLocked(), n.writers > 0, n.in.Parent
	n.mu.RUnlock()
	until := n.expectSyncUntil.Load()
	if open {
		if dir := wb.names.nodes.pinCached(parent); dir != nil {
			until = max(until, dir.expectSyncUntil.Load())
			dir.unpin()
		}
	}
	return writerState{pages: &wb.pages, dirtyBytes: dirty, expectsSync: wb.now().Unix() < until}
}

// splitBySync divides a group from the flush queue into the parts that may share batches. An fsync waits for the whole
// batch that has its file, so files that expect one are kept apart, unless the others have little data.
func splitBySync(wb *writeback, group []*node) [][]*node {
	var first, rest, last []*node
	var restBytes int64
	for _, n := range group {
		switch w := writerStateOf(wb, n); {
		case !w.expectsSync:
			rest, restBytes = append(rest, n), restBytes+w.dirtyBytes
		case w.dirtyBytes <= maxSmallFileBytes:
			first = append(first, n)
		default: // it may be small again by its turn
			last = append(last, n)
		}
	}
	if restBytes <= maxGroupCommitBytes {
		return [][]*node{group}
	}
	return [][]*node{first, rest, last}
}
