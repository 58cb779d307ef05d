package meta

import (
	"bytes"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// snapshotReader is a kv.Reader that shows a volume as of a snapshot. A key's value is its first history entry in that
// snapshot or a later one, or else its live value. Unversioned tables show their live values. Reads are untracked,
// because a snapshot never changes.
type snapshotReader struct {
	live  kv.Reader
	snaps []snapRef // from the snapshot on, ascending
	key   []byte    // scratch
}

var _ kv.Reader = (*snapshotReader)(nil)

// Get implements kv.Reader.
func (r *snapshotReader) Get(key []byte) ([]byte, bool, error) {
	if len(key) == 0 || !isVersioned(key[0]) {
		return r.live.Get(key)
	}
	if !r.isVisible(key) {
		return nil, false, nil
	}
	for _, s := range r.snaps {
		r.key = historyKey(r.key, s.id, key)
		v, ok, err := r.live.Get(r.key)
		if err != nil {
			return nil, false, err
		}
		if ok {
			return decodeHistory(r.key, v)
		}
	}
	return r.live.Get(key)
}

// isVisible reports whether a versioned key belongs to an inode older than the snapshot.
func (r *snapshotReader) isVisible(key []byte) bool {
	return len(key) >= inoKeyLen && keyIno(key) < r.snaps[0].inoLimit
}

// Counter implements kv.Reader. Counters are not versioned.
func (r *snapshotReader) Counter(key []byte) (int64, error) { return r.live.Counter(key) }

// Scan implements kv.Reader by merging the live keys with each snapshot's history. A range that starts in a versioned
// table must stay within that table and volume.
func (r *snapshotReader) Scan(from, to []byte, fn func(k, v []byte) (bool, error)) error {
	if len(from) < volKeyLen || !isVersioned(from[0]) {
		return r.live.Scan(from, to, fn)
	}
	m := make([]mergeCursor, 0, len(r.snaps)+1)
	for _, s := range r.snaps {
		m = append(m, historyCursor(s.id, from, to))
	}
	m = append(m, mergeCursor{next: bytes.Clone(from), to: to})
	for {
		k, v, exists, err := popLowest(r.live, m)
		if err != nil || k == nil {
			return err
		}
		m = slices.DeleteFunc(m, func(c mergeCursor) bool { return len(c.page) == 0 && c.next == nil }) // most histories are empty here
		if !exists || !r.isVisible(k) {
			continue
		}
		if more, err := fn(k, v); err != nil || !more {
			return err
		}
	}
}

// popLowest removes the lowest key from all cursors, and returns its value in the first cursor that has it. k is nil at
// the end.
func popLowest(r kv.Reader, m []mergeCursor) (k, v []byte, exists bool, err error) {
	var at *mergeCursor
	for i := range m {
		c := &m[i]
		if err := c.fill(r); err != nil {
			return nil, nil, false, err
		}
		if len(c.page) > 0 && (at == nil || bytes.Compare(c.page[0].k, at.page[0].k) < 0) {
			at = c
		}
	}
	if at == nil {
		return nil, nil, false, nil
	}
	e := at.page[0]
	v, exists = e.v, true
	if at.history {
		if v, exists, err = decodeHistory(e.k, e.v); err != nil {
			return nil, nil, false, err
		}
	}
	for i := range m {
		if c := &m[i]; len(c.page) > 0 && bytes.Equal(c.page[0].k, e.k) {
			c.page = c.page[1:]
		}
	}
	return e.k, v, exists, nil
}

// mergeCursor reads a key range in pages, so that several ranges can be merged.
type mergeCursor struct {
	next, to []byte     // the unread range; next is nil at the end
	history  bool       // the range holds history entries
	page     []keyValue // buffered records, under their live keys
	size     int        // of the last page
}

type keyValue struct{ k, v []byte }

const (
	minCursorPage = 8
	maxCursorPage = 512
)

// historyCursor returns a cursor over a snapshot's history entries for a range of live keys.
func historyCursor(id fsapi.SnapshotID, from, to []byte) mergeCursor {
	c := mergeCursor{next: historyKey(nil, id, from), history: true}
	if to != nil && bytes.HasPrefix(to, from[:volKeyLen]) {
		c.to = historyKey(nil, id, to)
	} else {
		c.to = prefixEnd(nil, historyKey(nil, id, from[:volKeyLen]))
	}
	return c
}

// fill reads the next page if the buffer is empty.
func (c *mergeCursor) fill(r kv.Reader) error {
	if len(c.page) > 0 || c.next == nil {
		return nil
	}
	c.size = min(max(4*c.size, minCursorPage), maxCursorPage)
	c.page = nil
	var last []byte
	err := r.Scan(c.next, c.to, func(k, v []byte) (bool, error) {
		e := keyValue{v: bytes.Clone(v)}
		if c.history {
			e.k = liveKey(k)
		} else {
			e.k = bytes.Clone(k)
		}
		c.page = append(slices.Grow(c.page, c.size-len(c.page)), e)
		if len(c.page) < c.size {
			return true, nil
		}
		last = bytes.Clone(k)
		return false, nil
	})
	c.next = nil
	if last != nil {
		c.next = append(last, 0)
	}
	return err
}

// ViewAt is like View for a snapshot of the volume; id 0 selects the live tree. Usage and quotas are not those of the
// snapshot. It returns fsapi.NotExist if the snapshot is missing or being deleted.
func (s *Store) ViewAt(ctx context.Context, vol fsapi.VolumeID, id fsapi.SnapshotID, fn func(tx *Tx) error) error {
	if id == 0 {
		return s.View(ctx, vol, fn)
	}
	tx := takeTx(s)
	defer s.releaseTx(tx)
	return s.engine.View(ctx, func(r kv.Reader) error {
		rec, err := readVolume(r, vol)
		if err != nil {
			return err
		}
		if err := tx.beginAt(rec, id, r); err != nil {
			return err
		}
		return fn(tx)
	})
}

// AtSnapshot returns a read-only view of a snapshot that is valid until tx ends, or fsapi.NotExist. For id 0 it returns tx.
func (tx *Tx) AtSnapshot(id fsapi.SnapshotID) (*Tx, error) {
	if id == 0 {
		return tx, nil
	}
	if err := tx.readVolume(); err != nil {
		return nil, err
	}
	old := newTx(tx.s)
	return old, old.beginAt(tx.volume, id, tx.peek)
}

// beginAt prepares tx to read a snapshot.
func (tx *Tx) beginAt(rec volumeRecord, id fsapi.SnapshotID, live kv.Reader) error {
	i, err := rec.snapshotIndex(id)
	if err != nil {
		return err
	}
	tx.begin(rec.ID, &snapshotReader{live: live, snaps: rec.snaps[i:]}, nil)
	tx.inSnapshotView = true
	tx.inheritanceChanged() // bypass the caches, which describe the live tree
	tx.volume, tx.haveVolume = rec, true
	tx.volume.policyCount, tx.volume.quotaCount = 1, 0 // there may have been policies
	return nil
}

// eachChangedKey calls fn, in order, for each live key in [from, to) that has an entry in the history of any of ids.
func eachChangedKey(r kv.Reader, ids []fsapi.SnapshotID, from, to []byte, fn func(k []byte) error) error {
	m := make([]mergeCursor, len(ids))
	for i, id := range ids {
		m[i] = historyCursor(id, from, to)
	}
	for {
		k, _, _, err := popLowest(r, m)
		if err != nil || k == nil {
			return err
		}
		if len(k) < inoKeyLen {
			return corrupt(k, "bad key")
		}
		if err := fn(k); err != nil {
			return err
		}
	}
}
