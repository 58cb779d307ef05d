package kv

import (
	"context"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// historyEntry is one committed batch in the linked list that validation and tails traverse. Trimming first clears its
// ops, and later unlinks it from its successor.
type historyEntry struct {
	Position
	totalBytes int64 // cumulative size of all batches up to and including this one
	next       atomic.Pointer[historyEntry]
	ops        atomic.Pointer[[]byte]
	unlinked   atomic.Bool
}

// successor returns the next entry and its operations, or nil if e is the newest. ok is false if the next batch has
// been trimmed or abridged.
func (e *historyEntry) successor() (next *historyEntry, ops []byte, ok bool) {
	next, ops, ok = e.abridgedSuccessor()
	if next != nil && int64(len(ops))+entryOverhead < next.totalBytes-e.totalBytes {
		return nil, nil, false
	}
	return next, ops, ok
}

// successorFunc is historyEntry.successor or historyEntry.abridgedSuccessor.
type successorFunc func(*historyEntry) (next *historyEntry, ops []byte, ok bool)

// abridgedSuccessor is like successor, but accepts an abridged batch.
func (e *historyEntry) abridgedSuccessor() (next *historyEntry, ops []byte, ok bool) {
	n := e.next.Load()
	if n == nil {
		return nil, nil, !e.unlinked.Load()
	}
	p := n.ops.Load()
	if p == nil {
		return nil, nil, false
	}
	return n, *p, true
}

// history retains the most recent batches, without gaps, up to a byte limit. The engine's commit lock serializes
// appends; traversal takes no lock.
type history struct {
	maxBytes       int64
	retainUnsynced bool                         // never trim unsynced batches: they are replayed after a log failure
	head           atomic.Pointer[historyEntry] // newest visible
	durable        atomic.Pointer[historyEntry] // newest durable
	bytes          atomic.Int64                 // of the retained batches, as if none were abridged
	pins           atomic.Int64                 // readers that need whole batches; nothing is abridged while there are any

	mu       sync.Mutex
	oldest   *historyEntry   // position before the oldest retained batch; guarded by mu
	abridged *historyEntry   // the newest abridged batch, or nil; guarded by mu
	waiting  chans.Broadcast // notified by the next publish, skipTo or close
	closed   bool            // guarded by mu
}

// entryOverhead is the memory that an entry uses in addition to its operations, in bytes.
const entryOverhead = 128

func newHistory(limit int64, retainUnsynced bool, base Position) *history {
	h := &history{maxBytes: limit, retainUnsynced: retainUnsynced}
	e := &historyEntry{Position: base}
	h.oldest = e
	h.head.Store(e)
	h.durable.Store(e)
	return h
}

func newEntry(p Position, ops []byte) *historyEntry {
	e := &historyEntry{Position: p}
	e.ops.Store(&ops)
	return e
}

// fork returns a copy of h in which every batch is durable. The copies share the operations. It must not run
// concurrently with publish.
func (h *history) fork(limit int64, retainUnsynced bool) *history {
	h.mu.Lock()
	cur := h.oldest
	h.mu.Unlock()
	f := newHistory(limit, retainUnsynced, cur.Position)
	for {
		next, ops, ok := cur.successor()
		if !ok { // trimmed meanwhile
			return newHistory(limit, retainUnsynced, h.head.Load().Position)
		}
		if next == nil {
			return f
		}
		f.publish(newEntry(next.Position, ops))
		f.markDurable(f.head.Load())
		cur = next
	}
}

// publish appends e and wakes waiting tails.
func (h *history) publish(e *historyEntry) {
	cost := int64(len(*e.ops.Load())) + entryOverhead
	h.bytes.Add(cost)
	prev := h.head.Load()
	e.totalBytes = prev.totalBytes + cost
	prev.next.Store(e)
	h.head.Store(e)
	h.mu.Lock()
	h.trimLocked()
	h.waiting.Notify()
	h.mu.Unlock()
}

// markDurable records that all batches up to and including e are durable.
func (h *history) markDurable(e *historyEntry) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if e.Seq < h.durable.Load().Seq { // a later sync finished first
		return
	}
	h.durable.Store(e)
	h.trimLocked()
}

func (h *history) unsyncedBytes() int64 {
	return h.head.Load().totalBytes - h.durable.Load().totalBytes
}

// skipTo discards all batches and restarts the history at p.
func (h *history) skipTo(p Position) {
	h.mu.Lock()
	defer h.mu.Unlock()
	before := h.head.Load()
	e := &historyEntry{Position: p, totalBytes: before.totalBytes}
	h.head.Store(e)
	h.durable.Store(e)
	before.unlinked.Store(true)
	h.oldest = e
	h.bytes.Store(0)
	h.waiting.Notify()
}

// trimLocked drops the oldest batches until the history fits its limit. It keeps the newest batch and honours
// retainUnsynced. REQUIRES h.mu.
func (h *history) trimLocked() {
	newest, durable := h.head.Load(), h.durable.Load().Seq
	for h.bytes.Load() > h.maxBytes {
		before, victim := h.oldest, h.oldest.next.Load()
		if victim == nil || victim == newest || h.retainUnsynced && victim.Seq > durable {
			return
		}
		h.bytes.Add(before.totalBytes - victim.totalBytes)
		victim.ops.Store(nil)
		before.unlinked.Store(true)
		before.next.Store(nil)
		h.oldest = victim
	}
}

// minWholeBytes is how many bytes of the newest batches are never abridged. Running transactions validate against them.
const minWholeBytes = 2 << 20

// abridge implements Engine.Abridge. Unsynced batches stay whole, for a replay after a log failure.
func (h *history) abridge(seq Seq, keep func(key []byte) bool) {
	for seq = min(seq, h.durable.Load().Seq); h.abridgeNext(seq, keep); {
	}
}

// abridgeNext abridges the oldest whole batch, if it may. It takes h.mu for one batch only, because commits need it.
func (h *history) abridgeNext(seq Seq, keep func(key []byte) bool) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	prev := h.abridged
	if prev == nil || prev.Seq < h.oldest.Seq {
		prev = h.oldest
	}
	e, ops, _ := prev.successor()
	if e == nil || e.Seq > seq || h.head.Load().totalBytes-e.totalBytes < minWholeBytes || h.pins.Load() > 0 {
		return false
	}
	var kept []byte
	for it := ReadOps(ops); it.Next(); {
		if keep(it.Op.Key) {
			kept = appendOp(kept, &it.Op)
		}
	}
	e.ops.Store(&kept)
	h.abridged = e
	return true
}

// lastAbridged returns the newest abridged batch, or 0.
func (h *history) lastAbridged() Seq {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.abridged == nil {
		return 0
	}
	return h.abridged.Seq
}

// awaitSuccessor blocks until e has a successor or is unlinked. It fails if ctx ends or the history closes.
func (h *history) awaitSuccessor(ctx context.Context, e *historyEntry) error {
	for {
		h.mu.Lock()
		if e.next.Load() != nil || e.unlinked.Load() {
			h.mu.Unlock()
			return nil
		}
		if h.closed {
			h.mu.Unlock()
			return errClosed()
		}
		c := h.waiting.Next()
		h.mu.Unlock()
		select {
		case <-c:
		case <-ctx.Done():
			return errInterrupted(ctx)
		}
	}
}

// close fails all current and future waiters.
func (h *history) close() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closed = true
	h.waiting.Notify()
}

// stampOf returns the stamp of a retained batch, or of the batch just before the oldest retained one.
func (h *history) stampOf(seq Seq) (stamp clock.Stamp, known bool) {
	h.mu.Lock()
	e := h.oldest
	h.mu.Unlock()
	for e != nil && e.Seq < seq {
		e = e.next.Load()
	}
	if e == nil || e.Seq != seq || e.Stamp == 0 {
		return 0, false
	}
	return e.Stamp, true
}

// seek finds the entry whose successor is, or will be, the batch `from`.
func (h *history) seek(from Seq) (*historyEntry, error) {
	h.mu.Lock()
	e := h.oldest
	h.mu.Unlock()
	head := h.head.Load()
	last := head.Seq
	if from == last+1 {
		return head, nil
	}
	if from <= e.Seq || from > last+1 {
		return nil, fsapi.Errorf(fsapi.NotExist,
			"kv: batch %d is not retained (only %d to %d are); take a snapshot and follow from there", from, e.Seq+1, last)
	}
	for e.Seq+1 < from {
		next, _, ok := e.abridgedSuccessor()
		if !ok || next == nil {
			return nil, errTrimmed(e.Seq + 1)
		}
		e = next
	}
	return e, nil
}

func errTrimmed(seq Seq) error {
	return fsapi.Errorf(fsapi.NotExist, "kv: batch %d is no longer retained; take a snapshot and follow from there", seq)
}

// tail implements Tail. cur is the entry that it returned last.
type tail struct {
	h         *history
	cur       *historyEntry
	successor successorFunc
	closed    context.Context
	close     context.CancelFunc
}

var _ Tail = (*tail)(nil)

// Next implements Tail.
func (t *tail) Next(ctx context.Context) (Batch, error) {
	for {
		if t.closed.Err() != nil {
			return Batch{}, errClosed()
		}
		next, ops, ok := t.successor(t.cur)
		if !ok {
			return Batch{}, errTrimmed(t.cur.Seq + 1)
		}
		if next == nil {
			if err := t.wait(ctx); err != nil {
				return Batch{}, err
			}
			continue
		}
		decoded, err := decodeOps(ops)
		if err != nil {
			return Batch{}, err
		}
		t.cur = next
		return Batch{Seq: next.Seq, Stamp: next.Stamp, Ops: decoded}, nil
	}
}

// wait blocks until the next batch is published, ctx ends or the tail is closed.
func (t *tail) wait(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(t.closed, cancel)()
	err := t.h.awaitSuccessor(ctx, t.cur)
	if err != nil && t.closed.Err() != nil {
		return errClosed()
	}
	return err
}

// Close implements Tail.
func (t *tail) Close() { t.close() }
