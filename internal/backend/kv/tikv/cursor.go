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
func (c *scanCursor) fetchPage(from []byte) error {
	snap := c.r.snapshot()
	snap.SetScanBatchSize(c.pageKeys)
	it, err := snap.Iter(from, c.to)
	if err != nil {
		return c.r.s.wrapError(err, "scan")
	}
	c.it, c.left, c.filled = it, c.pageKeys, 0
	c.loadEntry()
	return nil
}

// loadEntry sets key and value from the iterator.
func (c *scanCursor) loadEntry() {
	if !c.it.Valid() {
		c.key, c.value = nil, nil
		return
	}
	c.key, c.value = c.it.Key()[c.prefixLen:], c.it.Value()
	c.filled += len(c.key) + len(c.value)
}

// next advances the cursor. At the end of a page, it adapts the page size to the entries seen.
func (c *scanCursor) next() error {
	if c.left--; c.left > 0 {
		if err := c.it.Next(); err != nil {
			return c.r.s.wrapError(err, "scan")
		}
		c.loadEntry()
		return nil
	}
	c.pageKeys = min(8*c.pageKeys, max(2, c.pageKeys*pageBytes/max(c.filled, 1)), maxPageKeys)
	after := append(c.r.s.keyspace.key(tabKey, c.key), 0)
	c.it.Close()
	return c.fetchPage(after)
}
