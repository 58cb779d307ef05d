package kv

// Mirror keeps further copies of an engine's log, which a sync waits for.
type Mirror interface {
	// Begin starts to store the batches up to head, in parallel with the engine's own log, which has those up to durable. wait
	// returns when they are stored, or the Mirror has given up: it cannot fail a sync. Calls do not overlap, and block further
	// syncs, so neither may wait for an Update or a Sync.
	Begin(durable, head Seq) (wait func())
}

// Mirrorer is an Engine whose log can be mirrored. Safe for concurrent use.
type Mirrorer interface {
	// SetMirror makes later syncs use m; nil: none. The engine must not have Config.MaxConcurrentSyncs.
	SetMirror(m Mirror)
	// ReadLog returns the committed batches after one, up to last, and the stamp of the batch after; 0 if that is not known. ok is
	// false unless all are retained whole, as those that are not durable are.
	ReadLog(after, last Seq) (before Position, batches []LogEntry, ok bool)
}

// LogEntry is a committed batch. Ops is encoded as ReadOps expects, and must not be changed.
type LogEntry struct {
	Position
	Ops []byte
}

// AppendTo appends the batch to dst as AppendBatch does.
func (e LogEntry) AppendTo(dst []byte) []byte {
	start := len(dst)
	dst = append(append(dst, make([]byte, batchHeader)...), e.Ops...)
	sealBatch(dst[start:], e.Seq, e.Stamp)
	return dst
}

var _ Mirrorer = (*engine)(nil)

// SetMirror implements Mirrorer.
func (e *engine) SetMirror(m Mirror) { e.mirror.Store(&m) }

// ReadLog implements Mirrorer.
func (e *engine) ReadLog(after, last Seq) (before Position, batches []LogEntry, ok bool) {
	cur := e.history.durable.Load() // a seek walks the whole history
	if cur.Seq != after {
		var err error
		if cur, err = e.history.seek(after + 1); err != nil {
			return before, nil, false
		}
	}
	for before = cur.Position; cur.Seq < last; {
		next, ops, ok := cur.successor()
		if !ok || next == nil {
			return before, nil, false
		}
		batches, cur = append(batches, LogEntry{next.Position, ops}), next
	}
	return before, batches, true
}

// beginMirror starts mirroring the batches up to head. wait must return before they count as durable. REQUIRES e.syncMu.
func (e *engine) beginMirror(head *historyEntry) (wait func()) {
	if m := e.mirror.Load(); m != nil && *m != nil && head.Seq > e.DurableSeq() {
		return (*m).Begin(e.DurableSeq(), head.Seq)
	}
	return func() {}
}
