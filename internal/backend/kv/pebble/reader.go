package pebble

import (
	"bytes"
	"errors"
	"io"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// sharedSnapshot is a reference-counted Pebble snapshot. New readers share it until the next commit. It keeps its
// database open.
type sharedSnapshot struct {
	d    *database
	snap *pebble.Snapshot
	seq  uint64 // every batch up to it is in the snapshot
	refs atomic.Int64
}

// acquire takes a reference. It returns false if the snapshot is being closed.
func (s *sharedSnapshot) acquire() bool { return addRef(&s.refs) }

func (s *sharedSnapshot) release() error {
	if s.refs.Add(-1) > 0 {
		return nil
	}
	err := s.snap.Close()
	s.d.release()
	return readError(err)
}

// acquireSnapshot returns a snapshot that contains every batch applied so far.
func (s *store) acquireSnapshot() *sharedSnapshot {
	for {
		d := s.cur.Load()
		seq := d.applied.Load()
		old := d.sharedSnap.Load()
		if old != nil && old.seq >= seq && old.acquire() {
			return old
		}
		if d.acquire() { // fails if d has been replaced
			return d.newSharedSnapshot(old, seq)
		}
	}
}

// newSharedSnapshot creates a snapshot and tries to install it in place of old. The snapshot takes over the caller's
// reference to d.
func (d *database) newSharedSnapshot(old *sharedSnapshot, seq uint64) *sharedSnapshot {
	p := &sharedSnapshot{d: d, snap: d.db.NewSnapshot(), seq: seq}
	p.refs.Store(2)
	if !d.sharedSnap.CompareAndSwap(old, p) {
		p.refs.Store(1)
		return p
	}
	if old != nil {
		_ = old.release()
	}
	if d.retired.Load() { // a concurrent retire may have missed p
		d.dropSharedSnapshot()
	}
	return p
}

// dropSharedSnapshot releases the cached snapshot, which would keep compactions from dropping old versions.
func (d *database) dropSharedSnapshot() {
	if p := d.sharedSnap.Swap(nil); p != nil {
		_ = p.release()
	}
}

// reader implements kv.StoreReader over one snapshot.
type reader struct {
	s        *store
	snapshot *sharedSnapshot
	value    io.Closer        // of the last Get
	it       *pebble.Iterator // an idle iterator for the next Scan, or nil
	// bounded is the iterator whose bounds were set last, to [lower, upper).
	bounded      *pebble.Iterator
	lower, upper []byte
}

var _ kv.StoreReader = (*reader)(nil)

// NewReader implements kv.Store.
func (s *store) NewReader() (kv.StoreReader, error) {
	r := s.readers.Get().(*reader)
	r.s, r.snapshot = s, s.acquireSnapshot()
	return r, nil
}

// Get implements kv.StoreReader.
func (r *reader) Get(key []byte) ([]byte, bool, error) {
	if err := r.releaseValue(); err != nil {
		return nil, false, err
	}
	if r.snapshot.d.deleted.has(key, r.snapshot.seq) {
		return nil, false, nil
	}
	v, closer, err := r.snapshot.snap.Get(key)
	switch {
	case err == nil:
		r.value = closer
		return decodeValue(v)
	case errors.Is(err, pebble.ErrNotFound):
		return nil, false, nil
	}
	return nil, false, readError(err)
}

// releaseValue releases the result of the last Get.
func (r *reader) releaseValue() error {
	if r.value == nil {
		return nil
	}
	err := r.value.Close()
	r.value = nil
	return readError(err)
}

// Scan implements kv.StoreReader.
func (r *reader) Scan(from, to []byte, fn func(key, value []byte) (bool, error)) (err error) {
	it, err := r.takeIterator(from, to)
	if err != nil {
		return readError(err)
	}
	defer func() {
		if cerr := r.returnIterator(it); err == nil {
			err = readError(cerr)
		}
	}()
	for valid := seek(it, from); valid; valid = it.Next() {
		v, err := it.ValueAndErr()
		if err != nil {
			return readError(err)
		}
		v, ok, err := decodeValue(v)
		if err != nil {
			return err
		}
		if !ok {
			continue
		}
		if more, err := fn(it.Key(), v); !more || err != nil {
			return err
		}
	}
	return readError(it.Error())
}

// seek positions it at the first key from on.
func seek(it *pebble.Iterator, from []byte) bool {
	if len(from) == 0 { // Pebble mishandles empty keys
		return it.First()
	}
	return it.SeekGE(from)
}

// takeIterator returns an iterator that includes from and ends at to. It reuses the idle one if possible, which is
// cheaper. New bounds make every level start again, so they stay if they fit: ascending scans of one range, such as for
// the extents of a flush, then continue in the blocks that are loaded.
func (r *reader) takeIterator(from, to []byte) (it *pebble.Iterator, err error) {
	it, r.it = r.it, nil
	if it != nil && it == r.bounded && bytes.Equal(to, r.upper) && bytes.Compare(from, r.lower) >= 0 {
		return it, nil
	}
	if len(from) == 0 {
		from = nil // Pebble treats an empty bound as a key
	}
	if it == nil {
		it, err = r.snapshot.snap.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	} else {
		it.SetBounds(from, to)
	}
	r.bounded, r.lower, r.upper = it, append(r.lower[:0], from...), append(r.upper[:0], to...)
	return it, err
}

// returnIterator saves it for reuse. It closes it instead if it has failed or another is already idle.
func (r *reader) returnIterator(it *pebble.Iterator) error {
	if r.it == nil && it.Error() == nil {
		r.it = it
		return nil
	}
	return it.Close()
}

// Close implements kv.StoreReader.
func (r *reader) Close() error {
	err := r.releaseValue()
	if r.it != nil {
		err = errors.Join(err, r.it.Close())
	}
	r.it, r.bounded = nil, nil
	err = errors.Join(err, r.snapshot.release())
	s := r.s
	r.s, r.snapshot = nil, nil
	s.readers.Put(r)
	return err
}

func readError(err error) error {
	if err == nil {
		return nil
	}
	return fsapi.Wrap(errKind(err), err, "kv: read")
}
