package bucket

import (
	"io"
	"sync"
)

// sealedTable is the upload body of a local table. It encrypts pages on demand and adds them to the cache. Encryption
// is deterministic, so a retried upload sends the same bytes.
type sealedTable struct {
	local  *table
	remote *remoteTable

	mu        sync.Mutex
	pageIndex int64  // guarded by mu
	page      []byte // the most recently sealed page, or nil; guarded by mu
}

var _ io.ReaderAt = (*sealedTable)(nil)

// ReadAt implements io.ReaderAt.
func (s *sealedTable) ReadAt(p []byte, off int64) (n int, err error) {
	for n < len(p) {
		part, err := s.bytesAt(off)
		if err != nil {
			return n, err
		}
		k := copy(p[n:], part)
		n, off = n+k, off+int64(k)
	}
	return n, nil
}

// bytesAt returns the object's bytes from off to the end of the header or page that contains off.
func (s *sealedTable) bytesAt(off int64) ([]byte, error) {
	if off < headerLen {
		return s.remote.header[off:], nil
	}
	page := (off - headerLen) / (pageLen + tagLen)
	if page >= pageCount(s.remote.size) {
		return nil, io.EOF
	}
	sealed, err := s.sealPage(page)
	if err != nil {
		return nil, err
	}
	return sealed[off-pageOffset(page):], nil
}

// sealPage reads and encrypts one page.
func (s *sealedTable) sealPage(page int64) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.page != nil && s.pageIndex == page {
		return s.page, nil
	}
	plain := make([]byte, s.remote.pageSize(page), s.remote.pageSize(page)+tagLen)
	if n, err := s.local.readAt(plain, page*pageLen); n < len(plain) {
		return nil, err
	}
	s.pageIndex, s.page = page, s.remote.aead.Seal(plain[:0], nonce(page), plain, s.remote.header)
	s.remote.cache.putOnDisk(s.remote.ref.salt, s.page, page)
	return s.page, nil
}
