package diskcache

import (
	"context"

	"github.com/strakefs/strake/internal/backend/drive"
)

// Forget implements drive.CacheEvicter. It removes a blob's pages and marks its running fetches as stale.
func (d *Drive) Forget(name string) {
	b := keyOf(name)
	d.mu.Lock()
	for k, f := range d.fetches {
		if k.blob == b {
			f.stale = true
		}
	}
	if d.parked != nil {
		d.parked.removeBlob(b)
	}
	out := d.index.removeBlob(b)
	d.mu.Unlock()
	d.unlinkAll(out)
}

// Delete implements drive.Drive.
func (d *Drive) Delete(ctx context.Context, name string) error {
	err := d.Drive.Delete(ctx, name)
	d.Forget(name) // even a failed deletion may have taken effect
	return err
}

// DeleteMany implements drive.BatchDeleter.
func (d *Drive) DeleteMany(ctx context.Context, names []string) error {
	err := drive.DeleteMany(ctx, d.Drive, names)
	for _, name := range names {
		d.Forget(name)
	}
	return err
}

// Replace implements drive.Drive. The blob bypasses the cache from then on.
func (d *Drive) Replace(ctx context.Context, name string, data []byte) error {
	d.mu.Lock()
	d.mutable[keyOf(name)] = true // must precede the write: see ReadAt
	d.mu.Unlock()
	d.Forget(name)
	return d.Drive.Replace(ctx, name, data)
}

// Create implements drive.Drive.
func (d *Drive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	w, err := d.Drive.Create(ctx, name, size)
	if err != nil {
		return nil, err
	}
	return &writer{Writer: w, d: d, name: name, keep: d.o.WriteThrough && d.cacheable(name), rewrite: drive.IsRewrite(ctx, name)}, nil
}

// writer writes a blob to the drive and, while keep is set, to the cache. The pages enter the index only after
// the commit has succeeded.
type writer struct {
	drive.Writer
	d     *Drive
	name  string
	keep  bool
	next  uint32 // number of the page being filled
	part  []byte // its data so far
	pages []*page

	rewrite bool // see drive.Rewrite
}

// Write implements io.Writer.
func (w *writer) Write(p []byte) (int, error) {
	n, err := w.Writer.Write(p)
	if err != nil {
		w.drop()
	}
	w.gather(p[:n])
	return n, err
}

// WriteNoCopy implements drive.NoCopyWriter. It caches p first, because the drive may release p at any time.
func (w *writer) WriteNoCopy(p []byte, done func()) error {
	w.gather(p)
	err := drive.WriteNoCopy(w.Writer, p, done)
	if err != nil {
		w.drop()
	}
	return err
}

// gather buffers p and writes each page that fills up. It does nothing unless keep is set.
func (w *writer) gather(p []byte) {
	for rest := p; w.keep && len(rest) > 0; {
		take := min(len(rest), w.d.o.Page-len(w.part))
		w.part = append(w.part, rest[:take]...)
		rest = rest[take:]
		if len(w.part) == w.d.o.Page {
			w.flushPage()
		}
	}
}

// flushPage writes the buffered page. If that fails or exceeds Options.WriteRate, the rest of the blob is not
// cached. If uncommitted pages exceed half of the cache, this blob's pages are dropped.
func (w *writer) flushPage() {
	var p *page
	if w.d.written.Allow(int64(len(w.part))) {
		p = w.d.write(key{keyOf(w.name), w.next}, w.name, w.part, true)
	}
	w.next++
	w.part = w.part[:0]
	if w.keep = p != nil; !w.keep {
		return
	}
	w.pages = append(w.pages, p)
	if w.d.uncommitted.Add(p.size) > w.d.o.Bytes/2 {
		w.drop()
	}
}

// release subtracts pages from the count of uncommitted bytes.
func (d *Drive) release(pages []*page) {
	for _, p := range pages {
		d.uncommitted.Add(-p.size)
	}
}

// Commit implements drive.Writer.
func (w *writer) Commit(ctx context.Context) error {
	if w.keep && len(w.part) > 0 {
		w.flushPage()
	}
	err := w.Writer.Commit(ctx)
	if err != nil {
		w.drop()
		if w.rewrite { // it may have taken effect all the same
			w.d.Forget(w.name)
		}
		return err
	}
	w.d.release(w.pages)
	w.d.publish(w.name, w.pages)
	w.pages, w.keep, w.part = nil, false, nil
	return nil
}

// publish adds the pages of a committed blob to the index, replacing any older pages of that name.
func (d *Drive) publish(name string, pages []*page) {
	d.Forget(name)
	var out []*page
	for _, p := range pages {
		from := d.file(p)
		p.uncommitted = false
		if err := d.o.FS.Rename(from, d.file(p)); err != nil {
			d.count.failures.Add(1)
			p.uncommitted = true
			out = append(out, p)
			continue
		}
		d.mu.Lock()
		if d.mutable[p.key.blob] || d.session.Load() == nil {
			out = append(out, p)
		} else {
			out = append(out, d.index.add(p, false)...)
		}
		d.mu.Unlock()
	}
	d.unlinkAll(out)
}

// Abort implements drive.Writer.
func (w *writer) Abort() {
	w.drop()
	w.Writer.Abort()
}

// drop removes the writer's pages and stops caching the blob.
func (w *writer) drop() {
	w.d.release(w.pages)
	w.d.unlinkAll(w.pages)
	w.pages, w.keep, w.part = nil, false, nil
}
