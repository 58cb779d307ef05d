package tikv

import (
	"github.com/tikv/client-go/v2/txnkv/txnsnapshot"
)

// Scan page sizes. The first page is small, because many scans need only one key. Later pages grow towards pageBytes.
const (
	firstPageKeys = 32
	maxPageKeys   = 4096
	pageBytes     = 1 << 20
)

// scanCursor iterates over a key range in TiKV with one request per page. All pages are read at the same timestamp.
type scanCursor struct {
	key, value []byte // the current entry; key is nil at the end

	r         *reader
	it        iterator
	prefixLen int    // bytes to strip from a TiKV key
	to        []byte // upper bound, as a TiKV key
	pageKeys  int    // keys per request
	left      int    // keys remaining in this page
	filled    int    // bytes seen in this page
}

type iterator interface {
	Valid() bool
	Key() []byte
	Value() []byte
	Next() error
	Close()
}

var _ iterator = (*txnsnapshot.Scanner)(nil)

func (r *reader) newCursor(from, to []byte) (*scanCursor, error) {
	w := &scanCursor{r: r, prefixLen: len(r.s.keyspace.prefix) + 1, to: r.s.keyspace.key(tabKey, to), pageKeys: firstPageKeys}
	return w, w.fetchPage(r.s.keyspace.key(tabKey, from))
}

// fetchPage requests the page that starts at from.
func (w *scanCursor) fetchPage(from []byte) error {
	snap := w.r.snapshot()
	snap.SetScanBatchSize(w.pageKeys)
	it, err := snap.Iter(from, w.to)
	if err != nil {
		return w.r.s.wrapError(err, "scan")
	}
	w.it, w.left, w.filled = it, w.pageKeys, 0
	w.loadEntry()
	return nil
}

// loadEntry sets key and value from the iterator.
func (w *scanCursor) loadEntry() {
	if !w.it.Valid() {
		w.key, w.value = nil, nil
		return
	}
	w.key, w.value = w.it.Key()[w.prefixLen:], w.it.Value()
	w.filled += len(w.key) + len(w.value)
}

// next advances the cursor. At the end of a page, it adapts the page size to the entries seen.
func (w *scanCursor) next() error {
	if w.left--; w.left > 0 {
		if err := w.it.Next(); err != nil {
			return w.r.s.wrapError(err, "scan")
		}
		w.loadEntry()
		return nil
	}
	w.pageKeys = min(8*w.pageKeys, max(2, w.pageKeys*pageBytes/max(w.filled, 1)), maxPageKeys)
	after := append(w.r.s.keyspace.key(tabKey, w.key), 0)
	w.it.Close()
	return w.fetchPage(after)
}
