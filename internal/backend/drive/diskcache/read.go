package diskcache

import (
	"context"
	"errors"
	"io"
	"os"
	"path"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/backend/drive/watch"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// fetch is a read of one page from the drive, which concurrent readers share.
type fetch struct {
	done chan struct{}
	data []byte // valid after done; short or empty at the end of the blob
	err  error  // valid after done
	// abandoned means that the fetching reader stopped waiting, so err does not apply to others. Valid after done.
	abandoned bool
	// stale means that the blob was deleted or written since the fetch began. Guarded by Drive.mu.
	stale bool
}

// ReadAt implements drive.Drive.
func (d *Drive) ReadAt(ctx context.Context, name string, off int64, p []byte) (int, error) {
	if off < 0 || len(p) == 0 || ctx.Err() != nil || d.session.Load() == nil || off+int64(len(p)) > int64(d.o.Page)<<32 || drive.IsUncached(ctx) || !d.cacheable(name) {
		return d.Drive.ReadAt(ctx, name, off, p)
	}
	blob := keyOf(name)
	if d.isMutable(blob) {
		return d.Drive.ReadAt(ctx, name, off, p)
	}
	n, err := d.readPages(ctx, blob, name, off, p)
	if d.isMutable(blob) { // replaced during the read, so the pages may mix two versions
		return d.Drive.ReadAt(ctx, name, off, p)
	}
	return n, err
}

var _ drive.Streamer = (*Drive)(nil)

// Stream implements drive.Streamer for uncached reads only. Those verify whole segments, and on a slow link the
// drive's deadline must apply to each piece, not to the whole range.
func (d *Drive) Stream(ctx context.Context, name string, off, n int64) (drive.Stream, error) {
	if !drive.IsUncached(ctx) {
		return nil, fsapi.NotSupported
	}
	return drive.OpenStream(ctx, d.Drive, name, off, n)
}

func (d *Drive) isMutable(b blobKey) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mutable[b]
}

func (d *Drive) readPages(ctx context.Context, blob blobKey, name string, off int64, p []byte) (n int, err error) {
	for n < len(p) {
		at := off + int64(n)
		pageOff := int(at % int64(d.o.Page))
		want := p[n:min(len(p), n+d.o.Page-pageOff)]
		k := key{blob, uint32(at / int64(d.o.Page))}
		got, ok := d.hit(k, name, pageOff, want)
		if !ok {
			if got, err = d.miss(ctx, k, name, pageOff, p[n:], false); err != nil {
				return n + got, err
			}
			n += got
			continue
		}
		if n += got; got < len(want) {
			return n, io.EOF
		}
	}
	return n, nil
}

// hit copies from offset pageOff of a cached page into p. It returns false if the page is absent or damaged.
func (d *Drive) hit(k key, name string, pageOff int, p []byte) (int, bool) {
	d.mu.Lock()
	pg := d.index.get(k)
	if pg != nil {
		pg.touch(pageOff, pageOff+len(p))
	}
	d.mu.Unlock()
	if pg == nil {
		return 0, false
	}
	buf := d.bufs.Get().(*[]byte)
	defer d.bufs.Put(buf)
	data, err := d.readPage(pg, name, *buf)
	if err != nil {
		d.drop(pg, err)
		return 0, false
	}
	n := 0
	if pageOff < len(data) {
		n = copy(p, data[pageOff:])
	}
	d.count.hits.Add(1)
	d.count.hitBytes.Add(uint64(n))
	return n, true
}

// readPage reads and verifies a page's file.
func (d *Drive) readPage(p *page, name string, buf []byte) ([]byte, error) {
	f, err := d.o.FS.OpenFile(d.file(p), os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	n, err := f.ReadAt(buf, 0)
	_ = f.Close()
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	return decodePage(buf[:n], d.id, name, p.key.page)
}

// drop removes a page that could not be read or verified.
func (d *Drive) drop(pg *page, why error) {
	if !d.checkDisk() {
		return // the page may be intact when the disk returns
	}
	d.mu.Lock()
	there := d.index.get(pg.key) == pg
	if there {
		d.index.remove(pg)
	}
	d.mu.Unlock()
	if !there {
		return // evicted during the read, so not damaged
	}
	d.count.bad.Add(1)
	d.o.Log.Warn("a page of a disk cache is bad; it is fetched again", "drive", d.Info().Name, "page", d.file(pg), "err", why)
	d.unlinkAll([]*page{pg})
}

// miss reads into p from offset pageOff of page k. It fetches and caches a run of consecutive missing pages, or
// waits for another reader's fetch. It may return fewer than len(p) bytes, even none, without an error; the
// caller then continues. keep is passed to index.add.
func (d *Drive) miss(ctx context.Context, k key, name string, pageOff int, p []byte, keep bool) (int, error) {
	run, other := d.beginFetch(k, pageOff+len(p))
	if other != nil {
		return d.awaitFetch(ctx, other, pageOff, p)
	}
	if len(run) == 0 {
		return 0, nil // another reader has just cached it
	}
	buf := make([]byte, len(run)*d.o.Page)
	n, err := d.Drive.ReadAt(ctx, name, int64(k.page)*int64(d.o.Page), buf)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	buf = buf[:n]
	for i, f := range run {
		f.err, f.abandoned = err, err != nil && ctx.Err() != nil || errors.Is(err, watch.ErrStalled)
		f.data = buf[min(n, i*d.o.Page):min(n, (i+1)*d.o.Page)]
		close(f.done)
	}
	d.count.misses.Add(uint64(len(run)))
	seen := pageOff + len(p)
	for i, f := range run {
		d.finishFetch(key{k.blob, k.page + uint32(i)}, name, f, max(0, min(seen-i*d.o.Page, d.o.Page)), keep)
	}
	if err != nil {
		return 0, err
	}
	return copyFetched(buf, pageOff, p, len(run)*d.o.Page)
}

// copyFetched copies data[pageOff:] to p. size is the number of bytes that were requested from the drive, so
// shorter data marks the end of the blob.
func copyFetched(data []byte, pageOff int, p []byte, size int) (int, error) {
	n := 0
	if pageOff < len(data) {
		n = copy(p, data[pageOff:])
	}
	if n < len(p) && len(data) < size {
		return n, io.EOF
	}
	return n, nil
}

// beginFetch registers fetches for page k and its successors, for up to n bytes. It stops at a page that is
// cached or being fetched. If page k is being fetched, it returns that fetch as other. Stale fetches are not
// shared, because they may return the blob's old content.
func (d *Drive) beginFetch(k key, n int) (run []*fetch, other *fetch) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if other = d.fetches[k]; other != nil && !other.stale {
		return nil, other
	}
	for i := 0; i < maxRun && i*d.o.Page < n; i++ {
		next := key{k.blob, k.page + uint32(i)}
		if there := d.fetches[next]; there != nil && !there.stale || d.index.get(next) != nil {
			break
		}
		f := &fetch{done: make(chan struct{})}
		d.fetches[next] = f
		run = append(run, f)
	}
	return run, nil
}

// awaitFetch waits for another reader's fetch and copies from it. If the fetch was abandoned, it returns 0 and
// no error, so that the caller retries.
func (d *Drive) awaitFetch(ctx context.Context, f *fetch, pageOff int, p []byte) (int, error) {
	select {
	case <-f.done:
	case <-ctx.Done():
		return 0, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "read from drive "+d.Info().Name)
	}
	switch {
	case f.abandoned:
		return 0, nil
	case f.err != nil:
		return 0, f.err
	}
	return copyFetched(f.data, pageOff, p[:min(len(p), d.o.Page-pageOff)], d.o.Page)
}

// finishFetch unregisters a fetch and caches its page, unless the blob has changed. seen is the offset in the
// page at which the caller's read ends.
func (d *Drive) finishFetch(k key, name string, f *fetch, seen int, keep bool) {
	var p *page
	if f.err == nil && len(f.data) > 0 {
		p = d.write(k, name, f.data, false)
	}
	var out []*page
	d.mu.Lock()
	if d.fetches[k] == f {
		delete(d.fetches, k)
	}
	switch {
	case p == nil:
	case f.stale || d.mutable[k.blob] || d.session.Load() == nil:
		out = []*page{p}
	default:
		p.seen = uint32(seen)
		out = d.index.add(p, keep)
	}
	d.mu.Unlock()
	d.unlinkAll(out)
}

// write stores a page's file, or returns nil if it cannot. A write error pauses caching for fullPause.
func (d *Drive) write(k key, name string, data []byte, uncommitted bool) *page {
	if d.o.Clock.Now().UnixNano() < d.paused.Load() || !d.checkDisk() {
		return nil
	}
	if !d.Yield(int64(len(data))) {
		return nil
	}
	buf := d.bufs.Get().(*[]byte)
	defer d.bufs.Put(buf)
	b := encodePage(*buf, d.id, name, k.page, data)
	p := &page{key: k, nonce: d.nonce.Add(1), uncommitted: uncommitted, size: int64(len(b))}
	err := d.writeFile(d.file(p), b)
	if err == nil {
		d.count.filled.Add(uint64(len(b)))
		return p
	}
	d.count.failures.Add(1)
	d.releaseIfReadOnly(err)
	if !d.checkDisk() {
		return nil
	}
	d.paused.Store(d.o.Clock.Now().Add(fullPause).UnixNano())
	d.o.Log.Warn("a disk cache cannot be written; it is left as it is for a while", "drive", d.Info().Name, "dir", d.o.Dir, "err", err)
	d.unlinkAll([]*page{p})
	return nil
}

// Yield evicts pages while the disk is nearly full, because it may also hold the metadata or a drive. It
// reports whether `more` additional bytes fit afterwards.
func (d *Drive) Yield(more int64) bool {
	c, err := d.o.FS.StatFS(d.o.Dir)
	if err != nil || c.Total == 0 {
		return true // unknown, so let the write try
	}
	short := max(2*c.Floor(), min(c.Total/16, keepFree)) + more - c.Avail
	var out []*page
	d.mu.Lock()
	for short > 0 && d.index.bytes > 0 {
		p := d.index.evict()
		out, short = append(out, p), short-p.size
	}
	d.mu.Unlock()
	d.unlinkAll(out)
	return short <= 0
}

// keepFree is the space in bytes that the cache leaves free on a large disk. It exceeds a drive's default reserve.
const keepFree = 2 << 30

// Limit returns Options.Bytes.
func (d *Drive) Limit() int64 { return d.o.Bytes }

func (d *Drive) writeFile(name string, b []byte) error {
	f, err := d.o.FS.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if errors.Is(err, os.ErrNotExist) && d.checkDisk() { // or MkdirAll would build the path in an empty mount point
		if err = d.o.FS.MkdirAll(path.Dir(name), 0o700); err == nil {
			f, err = d.o.FS.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
		}
	}
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	return errors.Join(err, f.Close())
}

// Warm implements drive.Warmer.
func (d *Drive) Warm(ctx context.Context, name string) (int64, error) {
	if !d.cacheable(name) || d.session.Load() == nil {
		return 0, nil
	}
	st, err := d.Stat(ctx, name)
	if err != nil {
		return 0, err
	}
	var fetched int64
	blob, scratch := keyOf(name), make([]byte, maxRun*d.o.Page)
	for off := int64(0); off < st.Size; {
		k := key{blob, uint32(off / int64(d.o.Page))}
		if d.has(k) {
			off += int64(d.o.Page)
			continue
		}
		n, err := d.miss(ctx, k, name, 0, scratch[:min(int64(len(scratch)), st.Size-off)], true)
		fetched += int64(n)
		if err != nil && !errors.Is(err, io.EOF) {
			return fetched, err
		}
		off += int64(n)
		if err != nil {
			return fetched, nil
		}
	}
	return fetched, nil
}

// has reports whether a page is cached, and if so protects it from its next eviction.
func (d *Drive) has(k key) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.index.get(k)
	if p == nil {
		return false
	}
	p.freq = max(p.freq, 1)
	return true
}
