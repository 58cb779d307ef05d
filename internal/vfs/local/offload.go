package local

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// offloadTable tracks flushes of staged writes (see staged.go). The machine that buffers the bytes stores them, and the
// leader then commits the metadata (data first, D1). Concurrent flushes with the same machine and storage policy share a batch, and
// so its segments. No machine waits for another. Safe for concurrent use.
type offloadTable struct {
	lastSeq atomic.Uint64 // of the newest stagedWrite
	bytes   atomic.Int64  // of all stagedWrites

	mu    sync.Mutex
	open  map[offloadKey]*offloadBatch // those that take more files; guarded by mu
	slots map[uint32]chan struct{}     // a semaphore per machine; guarded by mu
}

type offloadKey struct {
	machine uint32
	policy  string
}

// offloadBatch is a flushBatch of staged writes. offloadTable.mu guards it while it is open.
type offloadBatch struct {
	flushBatch
	key    offloadKey
	pieces []vfs.StagedRange // of all its files
	early  []*inodeFlush     // see earlyflush.go
	slots  chan struct{}     // of its machine
}

const (
	offloadConcurrency = 4                // per machine; further files join the waiting batch
	offloadLinger      = time.Millisecond // minimum wait for other files to join
	maxOffloadPieces   = 4096             // beyond which it takes no more files
	// offloadTimeout limits how long another machine may take to store a batch: one of its drives may hang, and the leader can use
	// others. It is far below the age at which upkeep deletes a segment without a record (safe deletion, D4).
	offloadTimeout = 2 * time.Minute
)

// lastStagedSeq returns the sequence number of n's newest staged write, or 0.
func (n *node) lastStagedSeq() uint64 {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if len(n.staged) == 0 {
		return 0
	}
	return n.staged[len(n.staged)-1].seq
}

// hasStagedUpTo reports whether n has a staged write numbered seq or lower.
func (n *node) hasStagedUpTo(seq uint64) bool {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return len(n.staged) > 0 && n.staged[0].seq <= seq
}

// flushStaged stores n's staged writes up to number last. It offloads them if possible, and otherwise fetches them.
// REQUIRES n.flushMu, and that all older dirty data is stored.
func (wb *writeback) flushStaged(n *node, last uint64) error {
	offloading := wb.o.StoreStaged != nil
	for n.hasStagedUpTo(last) {
		if offloading = offloading && wb.tryOffload(n, last, false); offloading {
			continue
		}
		if err := wb.fetchStaged(n, last, wb.flushDirty); err != nil {
			return err
		}
	}
	return nil
}

// drainStaged stores or fetches n's staged writes, so that a new write can proceed. While dirty memory is available,
// unreachable drives must not fail that write.
func (wb *writeback) drainStaged(n *node) error {
	n.flushMu.Lock()
	defer n.flushMu.Unlock()
	last := n.lastStagedSeq()
	_ = wb.flushNodeLocked(n) // the next fsync reports the error
	for n.hasStagedUpTo(last) {
		if err := wb.fetchStaged(n, last, wb.flushIfOverBudget); err != nil {
			return err
		}
	}
	return nil
}

// flushIfOverBudget flushes n's dirty data if the budget is exceeded. REQUIRES n.flushMu.
func (wb *writeback) flushIfOverBudget(n *node) error {
	if wb.budget.Used() <= wb.budget.max.Load() {
		return nil
	}
	return wb.flushDirty(n)
}

// flushStagedFiles flushes files concurrently, so that they share offload batches.
func (wb *writeback) flushStagedFiles(nodes []*node) {
	const atOnce = 64
	var all errgroup.Group
	all.SetLimit(atOnce)
	for _, n := range nodes {
		all.Go(func() error { return wb.flushNode(n) })
	}
	_ = all.Wait() // each node has its error on record
}

// tryOffload has the buffering machine store n's oldest staged writes, and reports success. early is for an early flush.
// REQUIRES n.flushMu.
func (wb *writeback) tryOffload(n *node, last uint64, early bool) bool {
	pol, err := wb.inherited.policyOf(wb.ctx, n)
	if err != nil {
		return false
	}
	o, first := wb.joinOffload(n, pol, last, early)
	if o == nil {
		return false
	}
	if first {
		wb.runOffload(o)
	}
	<-o.done
	return o.err == nil
}

// joinOffload adds n's oldest staged writes to a batch, which the caller must run if first is set. It returns nil if
// there are none, or if a pending truncation must be stored before them. It includes writes after number last only if n
// has no dirty data, which the stored size would otherwise cover.
func (wb *writeback) joinOffload(n *node, pol *effectivePolicy, last uint64, early bool) (o *offloadBatch, first bool) {
	all := &wb.offloads
	all.mu.Lock()
	defer all.mu.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	staged, dirty := n.staged, n.hasBufferedData()
	if i := slices.IndexFunc(staged, func(h stagedWrite) bool { return h.seq > last }); dirty && i >= 0 {
		staged = staged[:i]
	}
	if early {
		staged = earlyWritesLocked(n)
	}
	if len(staged) == 0 || n.truncatedAt() != noTruncate {
		return nil, false
	}
	maxBytes := wb.o.SegmentBytes * 15 / 16 // the frames' headers must fit into the segment, too
	writes, bytes := oldestWrites(staged, maxBytes)
	key := offloadKey{writes[0].Node, pol.key}
	if o = all.open[key]; o == nil || o.bytes+bytes > maxBytes || len(o.pieces) >= maxOffloadPieces {
		o, first = all.beginLocked(key), true
		o.flushBatch = flushBatch{wb: wb, policy: pol, started: wb.now(), done: make(chan struct{}), callerHandlesErr: true}
	}
	l := o.addInodeLocked(n)
	for i := range writes {
		writes[i].flush, writes[i].flushEnd = l, writes[i].End()
		l.staged = append(l.staged, writes[i].StagedWrite)
	}
	for _, p := range visiblePieces(n.ino, writes, 0, fsapi.MaxFileSize) {
		l.pieces = append(l.pieces, flushPiece{off: p.Off, stagedLen: p.N})
		o.pieces = append(o.pieces, p)
		o.bytes += p.N
	}
	if early {
		o.pieces[len(o.pieces)-1].More = true
		o.early = append(o.early, l)
	}
	if !dirty {
		l.coveredSize = n.sizeBeforeStaged()
	}
	l.sealLocked()
	return o, first
}

// oldestWrites returns the longest prefix of staged that fits into maxBytes, but at least one write, and its size.
func oldestWrites(staged []stagedWrite, maxBytes int64) (writes []stagedWrite, bytes int64) {
	n := 0
	for ; n < len(staged) && (n == 0 || bytes+staged[n].N <= maxBytes); n++ {
		bytes += staged[n].N
	}
	return staged[:n], bytes
}

// beginLocked opens another offload. REQUIRES t.mu.
func (t *offloadTable) beginLocked(key offloadKey) *offloadBatch {
	if t.open == nil {
		t.open, t.slots = map[offloadKey]*offloadBatch{}, map[uint32]chan struct{}{}
	}
	if t.slots[key.machine] == nil {
		t.slots[key.machine] = make(chan struct{}, offloadConcurrency)
	}
	o := &offloadBatch{key: key, slots: t.slots[key.machine]}
	t.open[key] = o
	return o
}

// close lets no more files join o.
func (t *offloadTable) close(o *offloadBatch) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.open[o.key] == o {
		delete(t.open, o.key)
	}
}

// runOffload has the other machine store the batch, commits the metadata and completes each flush.
func (wb *writeback) runOffload(o *offloadBatch) {
	time.Sleep(offloadLinger)
	o.slots <- struct{}{}
	wb.offloads.close(o)
	ctx, cancel := context.WithTimeout(wb.ctx, offloadTimeout)
	defer cancel()
	stored, err := wb.o.StoreStaged(ctx, wb.vol, o.policy.class, o.pieces)
	<-o.slots
	var seq kv.Seq
	if err == nil {
		seq, err = o.commit(stored)
	}
	if o.err = err; err == nil {
		wb.stats.countFlush(&o.flushBatch)
	} else {
		wb.o.Log.Debug("fetching staged data from another node, because it is not stored from there", "files", len(o.inodes), "bytes", o.bytes, "err", err)
	}
	for _, l := range o.inodes {
		wb.completeFlush(l, seq, err)
	}
	close(o.done)
}
