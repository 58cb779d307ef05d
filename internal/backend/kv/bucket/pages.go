package bucket

import (
	"context"
	"crypto/cipher"
	"errors"
	"io"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/object/twin"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// remoteTable reads an uploaded table through the page cache. It authenticates every page before returning it.
type remoteTable struct {
	cache  *pageCache
	ref    objectRef
	size   int64 // plaintext, bytes
	header []byte
	aead   cipher.AEAD

	// Read-ahead hints: the page after the last fetch, and that fetch's length in pages.
	next, window atomic.Int64
}

func (c *pageCache) openTable(r objectRef, size int64) *remoteTable {
	h := header{kind: kindTable, epoch: r.epoch, size: size, salt: r.salt}
	return &remoteTable{cache: c, ref: r, size: size, header: h.encode(), aead: h.aead(c.remote.key)}
}

func (r *remoteTable) evict() { r.cache.evictTable(r.ref.salt) }

// pageSize returns the plaintext size of page p in bytes.
func (r *remoteTable) pageSize(p int64) int64 { return min(pageLen, r.size-p*pageLen) }

// readAt behaves like io.ReaderAt.
func (r *remoteTable) readAt(p []byte, off int64) (n int, err error) {
	for n < len(p) && off < r.size {
		page := off / pageLen
		plain, err := r.readPage(page)
		if err != nil {
			return n, err
		}
		k := copy(p[n:], plain[off-page*pageLen:])
		n, off = n+k, off+int64(k)
	}
	if n < len(p) {
		return n, io.EOF
	}
	return n, nil
}

// readPage returns a page's plaintext from memory, the disk cache or the bucket.
func (r *remoteTable) readPage(p int64) ([]byte, error) {
	id := pageID{r.ref.salt, p}
	if plain := r.cache.getFromMemory(id); plain != nil {
		return plain, nil
	}
	if plain := r.readFromDisk(p); plain != nil {
		r.cache.putInMemory(id, plain)
		return plain, nil
	}
	return r.fetchPage(p)
}

// readFromDisk returns a page from the disk cache, or nil if it is missing or fails authentication.
func (r *remoteTable) readFromDisk(p int64) []byte {
	cf := r.cache.file(r.ref.salt, false)
	if cf == nil {
		return nil
	}
	sealed := make([]byte, r.pageSize(p)+tagLen)
	if !cf.read(sealed, pageOffset(p)) {
		return nil
	}
	plain, err := r.aead.Open(sealed[:0], nonce(p), sealed, r.header)
	if err != nil {
		return nil
	}
	return plain
}

// fetchPage downloads an aligned run of pages that contains p. Concurrent readers of that run share the request.
func (r *remoteTable) fetchPage(p int64) ([]byte, error) {
	id := pageID{r.ref.salt, p - p%fetchPages}
	fl, isNew := r.cache.joinFetch(id)
	if isNew {
		fl.pages, fl.err = r.awaitPages(fl, id.page, r.readAheadPages(id.page))
		r.cache.finishFetch(id, fl)
	} else {
		<-fl.done
	}
	if fl.err != nil {
		return nil, fl.err
	}
	return fl.pages[p-fl.first], nil
}

// readAheadPages returns the number of pages to fetch from p on. It doubles while reads are sequential.
func (r *remoteTable) readAheadPages(p int64) int64 {
	n := int64(fetchPages)
	if r.next.Load() == p {
		n = min(max(2*r.window.Load(), fetchPages), maxFetchPages)
	}
	n = min(n, pageCount(r.size)-p)
	r.window.Store(max(n, fetchPages))
	r.next.Store(p + n)
	return n
}

// awaitPages repeats downloadPages during an outage. Transactions cannot wait instead: a scan would return its keys twice.
func (r *remoteTable) awaitPages(fl *pageFetch, p, n int64) ([][]byte, error) {
	c := r.cache
	for began := c.clock.Now(); ; {
		pages, err := r.downloadPages(p, n) // which pauses after an error
		if !errors.Is(err, fsapi.CodeOutage) || c.ctx.Err() != nil || c.clock.Now().Sub(began) >= c.outageWait {
			return pages, err
		}
		c.mu.Lock()
		fl.since, fl.delay = began, err
		c.mu.Unlock()
	}
}

// downloadPages downloads, authenticates and caches n pages, starting at p, within the timeout. It reads the twin if the
// primary is damaged.
func (r *remoteTable) downloadPages(p, n int64) ([][]byte, error) {
	ctx, cancel := context.WithTimeout(r.cache.ctx, r.cache.timeout)
	defer cancel()
	key := r.ref.tableKey()
	pages, sealed, err := r.readPages(ctx, key, p, n)
	if first := err; fsapi.IsDamage(first) {
		r.cache.damaged.Store(key, true)
		if pages, sealed, err = r.readPages(ctx, twin.Key(key), p, n); fsapi.IsDamage(err) {
			err = first
		}
	}
	if err != nil {
		return nil, r.cache.failRead(ctx, err)
	}
	for i, plain := range pages {
		r.cache.putInMemory(pageID{r.ref.salt, p + int64(i)}, plain)
	}
	r.cache.putOnDisk(r.ref.salt, sealed, p)
	return pages, nil
}

// readPages reads and authenticates n pages of one copy, starting at p. It also returns them as they are stored.
func (r *remoteTable) readPages(ctx context.Context, key string, p, n int64) (pages [][]byte, sealed []byte, err error) {
	last := p + n - 1
	sealed = make([]byte, pageOffset(last)+r.pageSize(last)+tagLen-pageOffset(p))
	if err := r.cache.readRange(ctx, key, sealed, pageOffset(p)); err != nil {
		return nil, nil, err
	}
	pages = make([][]byte, n)
	for i := range n {
		off := i * (pageLen + tagLen)
		if pages[i], err = r.aead.Open(nil, nonce(p+i), sealed[off:off+r.pageSize(p+i)+tagLen], r.header); err != nil {
			return nil, nil, r.cache.remote.wrapError(key, fsapi.Errorf(fsapi.Corrupt, "page %d does not verify", p+i))
		}
	}
	return pages, sealed, nil
}
