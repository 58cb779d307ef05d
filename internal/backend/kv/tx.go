package kv

import (
	"bytes"
	"errors"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// arena allocates copies of small values in chunks. They stay valid until the view is closed.
type arena struct{ cur []byte }

const arenaChunk = 4 << 10

func (a *arena) copy(b []byte) []byte {
	if len(b) == 0 {
		return []byte{}
	}
	if len(b) > arenaChunk/2 {
		return bytes.Clone(b)
	}
	if len(b) > cap(a.cur)-len(a.cur) {
		a.cur = make([]byte, 0, arenaChunk)
	}
	n := len(a.cur)
	a.cur = append(a.cur, b...)
	return a.cur[n:len(a.cur):len(a.cur)]
}

// view implements Reader over a store snapshot, which it opens on the first read.
type view struct {
	e            *engine
	r            StoreReader
	minSeq       Seq  // r contains at least the batches up to this one
	issuesTokens bool // see CacheValidator
	arena        arena
}

var _ Reader = (*view)(nil)

func (v *view) open() error {
	if v.r != nil {
		return nil
	}
	v.minSeq = v.e.LastSeq()
	r, err := v.e.store.NewReader()
	if err != nil {
		return err
	}
	v.r = r
	return nil
}

// close releases the snapshot and invalidates all returned values.
func (v *view) close() error {
	v.arena.cur = v.arena.cur[:0]
	if v.r == nil {
		return nil
	}
	r := v.r
	v.r = nil
	return r.Close()
}

func (v *view) getNoCopy(key []byte) ([]byte, bool, error) {
	if !validKey(key) {
		return nil, false, errInvalidKey(key)
	}
	if err := v.open(); err != nil {
		return nil, false, err
	}
	return v.r.Get(key)
}

// Get implements Reader.
func (v *view) Get(key []byte) ([]byte, bool, error) {
	val, ok, err := v.getNoCopy(key)
	if err != nil || !ok {
		return nil, false, err
	}
	return v.arena.copy(val), true, nil
}

// Counter implements Reader.
func (v *view) Counter(key []byte) (int64, error) {
	val, ok, err := v.getNoCopy(key)
	if err != nil || !ok {
		return 0, err
	}
	return DecodeCounter(val), nil
}

// Scan implements Reader.
func (v *view) Scan(from, to []byte, fn func(key, value []byte) (bool, error)) error {
	from, to = clampRange(from, to)
	if bytes.Compare(from, to) >= 0 {
		return nil
	}
	if err := v.open(); err != nil {
		return err
	}
	return v.r.Scan(from, to, fn)
}

// clampRange excludes the reserved keys from a range.
func clampRange(from, to []byte) (lo, hi []byte) {
	end := []byte{Reserved}
	if to == nil || bytes.Compare(to, end) > 0 {
		to = end
	}
	return from, to
}

// tx implements Tx. It overlays buffered writes on a snapshot, and records its reads for validation at commit.
type tx struct {
	view
	base      *historyEntry // the read set is validated against the batches after this one
	reads     readSet
	writes    writeSet
	stamp     clock.Stamp // UpdateOptions.Stamp
	scanning  int         // Scans in progress
	staleRead bool        // a key accepted by UnchangedSince may have changed before the snapshot was opened
}

var _ Tx = (*tx)(nil)

func (t *tx) reset() {
	t.base = nil
	t.reads.reset()
	t.writes.reset()
	t.scanning, t.staleRead = 0, false
}

// errStaleRead aborts an attempt whose cached values may not match its snapshot. Update retries it.
var errStaleRead = errors.New("kv: a cached value changed before the snapshot was opened")

// setBase records the newest batch before the first read. The snapshot may contain later batches, which at worst causes
// a spurious conflict.
func (t *tx) setBase() {
	if t.base == nil {
		t.base = t.e.history.head.Load()
	}
}

// open opens the snapshot and checks that the keys accepted by UnchangedSince are still unchanged since base. The check is
// sound because a batch updates the version table before it becomes visible.
func (t *tx) open() error {
	if t.r == nil {
		t.setBase()
		if err := t.view.open(); err != nil {
			return err
		}
		t.staleRead = t.reads.partitionSuspects(t.e.versions, t.base.Seq) > 0
	}
	if t.staleRead {
		return errStaleRead
	}
	return nil
}

// UnchangedSince implements Tx.
func (t *tx) UnchangedSince(key []byte, since Seq) bool {
	hash := t.e.versions.hash(key)
	if t.writes.find(hash, key) != nil {
		return false
	}
	t.setBase() // must precede the version check
	if since <= t.e.openSeq || since > t.base.Seq || t.e.versions.slot(hash).Load() > uint64(since) {
		return false
	}
	t.reads.addKey(hash)
	return true
}

// Get implements Reader.
func (t *tx) Get(key []byte) ([]byte, bool, error) { return t.get(key, true) }

// Peek implements Tx.
func (t *tx) Peek(key []byte) ([]byte, bool, error) { return t.get(key, false) }

// Counter implements Reader.
func (t *tx) Counter(key []byte) (int64, error) { return t.counter(key, true) }

// PeekCounter implements Tx.
func (t *tx) PeekCounter(key []byte) (int64, error) { return t.counter(key, false) }

func (t *tx) get(key []byte, track bool) ([]byte, bool, error) {
	hash := t.e.versions.hash(key)
	if w := t.writes.find(hash, key); w != nil {
		switch w.kind {
		case OpPut:
			return w.val.slice(t.writes.enc), true, nil
		case OpDelete:
			return nil, false, nil
		default:
			n, err := t.counter(key, track)
			if n == 0 || err != nil {
				return nil, false, err
			}
			return AppendCounter(nil, n), true, nil
		}
	}
	if err := t.open(); err != nil {
		return nil, false, err
	}
	if track {
		t.reads.addKey(hash)
	}
	return t.view.Get(key)
}

func (t *tx) counter(key []byte, track bool) (int64, error) {
	hash := t.e.versions.hash(key)
	var bufferedDelta int64
	if w := t.writes.find(hash, key); w != nil {
		switch {
		case w.kind == OpPut:
			return DecodeCounter(w.val.slice(t.writes.enc)), nil
		case w.kind == OpDelete:
			return 0, nil
		case w.afterDelete:
			return t.writes.delta(w), nil
		}
		bufferedDelta = t.writes.delta(w)
	}
	if err := t.open(); err != nil {
		return 0, err
	}
	if track {
		t.reads.addKey(hash)
	}
	n, err := t.view.Counter(key)
	return n + bufferedDelta, err
}

// Scan implements Reader.
func (t *tx) Scan(from, to []byte, fn func(key, value []byte) (bool, error)) error {
	from, to = clampRange(from, to)
	if bytes.Compare(from, to) >= 0 {
		return nil
	}
	last, done, err := t.scanMerged(from, to, fn)
	switch {
	case done:
		t.reads.addRange(from, to, false)
	case last != nil:
		t.reads.addRange(from, last, true)
	}
	return err
}

// PeekScan implements Tx.
func (t *tx) PeekScan(from, to []byte, fn func(key, value []byte) (bool, error)) error {
	from, to = clampRange(from, to)
	if bytes.Compare(from, to) >= 0 {
		return nil
	}
	_, _, err := t.scanMerged(from, to, fn)
	return err
}

// scanMerged scans the snapshot overlaid with the buffered writes. done reports that it reached the end of the range;
// otherwise last is the key at which fn stopped.
func (t *tx) scanMerged(from, to []byte, fn func(key, value []byte) (bool, error)) (last []byte, done bool, err error) {
	if err := t.open(); err != nil {
		return nil, false, err
	}
	t.scanning++
	defer func() { t.scanning-- }()
	m := scanMerger{w: &t.writes, buffered: t.writes.sortedRange(from, to), fn: fn}
	err = t.r.Scan(from, to, m.emitStored)
	if err == nil && !m.stopped {
		err = m.emitBufferedBefore(nil)
	}
	return m.last, err == nil && !m.stopped, err
}

// scanMerger merges stored keys and buffered writes in key order.
type scanMerger struct {
	w        *writeSet
	buffered []int32 // sorted indexes into w.keys that remain to be emitted
	fn       func(key, value []byte) (bool, error)
	last     []byte // the key that fn stopped or failed at
	stopped  bool
}

// emitStored emits the buffered writes before a stored key, then the key or the write that overrides it.
func (m *scanMerger) emitStored(key, value []byte) (bool, error) {
	if err := m.emitBufferedBefore(key); err != nil || m.stopped {
		return false, err
	}
	if len(m.buffered) > 0 {
		w := &m.w.keys[m.buffered[0]]
		if k := w.key.slice(m.w.enc); bytes.Equal(k, key) {
			m.buffered = m.buffered[1:]
			err := m.emitBuffered(w, value)
			return !m.stopped, err
		}
	}
	err := m.emit(key, value)
	return !m.stopped, err
}

// emitBufferedBefore emits the buffered writes with keys below limit, or all of them if limit is nil.
func (m *scanMerger) emitBufferedBefore(limit []byte) error {
	for len(m.buffered) > 0 && !m.stopped {
		w := &m.w.keys[m.buffered[0]]
		if limit != nil && bytes.Compare(w.key.slice(m.w.enc), limit) >= 0 {
			return nil
		}
		m.buffered = m.buffered[1:]
		if err := m.emitBuffered(w, nil); err != nil {
			return err
		}
	}
	return nil
}

// emitBuffered emits the result of applying w to the stored value, unless the key no longer exists.
func (m *scanMerger) emitBuffered(w *keyWrite, stored []byte) error {
	switch w.kind {
	case OpPut:
		return m.emit(w.key.slice(m.w.enc), w.val.slice(m.w.enc))
	case OpAdd:
		n := m.w.delta(w)
		if !w.afterDelete {
			n += DecodeCounter(stored)
		}
		if n != 0 {
			return m.emit(w.key.slice(m.w.enc), AppendCounter(nil, n))
		}
	}
	return nil
}

func (m *scanMerger) emit(key, value []byte) error {
	more, err := m.fn(key, value)
	if err != nil || !more {
		m.stopped = true
		m.last = bytes.Clone(key)
	}
	return err
}

// Put implements Tx.
func (t *tx) Put(key, value []byte) {
	if t.mayWrite(key) {
		t.writes.put(t.e.versions.hash(key), key, value)
	}
}

// Delete implements Tx.
func (t *tx) Delete(key []byte) {
	if t.mayWrite(key) {
		t.writes.delete(t.e.versions.hash(key), key)
	}
}

// Add implements Tx.
func (t *tx) Add(key []byte, delta int64) {
	if t.mayWrite(key) {
		t.writes.add(t.e.versions.hash(key), key, delta)
	}
}

// mayWrite fails the transaction if a Scan is in progress, because a write would invalidate the scan's sorted index.
func (t *tx) mayWrite(key []byte) bool {
	if t.scanning == 0 {
		return true
	}
	if t.writes.err == nil {
		t.writes.err = fsapi.Errorf(fsapi.Invalid, "kv: write of %.32q inside a Scan; collect the keys and write after it", key)
	}
	return false
}
