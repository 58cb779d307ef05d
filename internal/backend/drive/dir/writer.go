package dir

import (
	"context"
	"errors"
	"os"
	"sync"

	"github.com/strakefs/strake/internal/backend/drive"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
	"github.com/strakefs/strake/internal/core/units"
)

// directMin is the blob size in bytes from which O_DIRECT is worth the cost of truncating its padding.
const directMin = 128 << 10

// splitMin is the size in bytes from which a separate write of the last, partial page is cheaper than copying all pages.
const splitMin = 64 << 10

// writer streams a blob into a temporary file, which Commit publishes. WriteNoCopy writes aligned pages
// directly from the caller's memory. Other data is double-buffered. The first write error is sticky and fails
// the commit.
type writer struct {
	d       *Drive
	name    string // of the blob
	temp    string
	direct  bool
	rewrite bool // see drive.Rewrite

	mu     sync.Mutex // contended only by Drive.Close and Drive.release
	file   osfs.File  // nil after Commit or Abort
	closed bool       // finish has closed file
	buf    []byte     // nil until bytes must be copied
	n      int        // bytes in buf
	off    int64      // file offset of buf: all earlier bytes are written or in flight
	// reserved is the number of preallocated bytes, which may exceed the final size.
	reserved    int64
	budget      *spaceBudget     // nil if the size was known and preallocated
	counted     int64            // this writer's contribution to Drive.used
	pending     chan flushResult // receives the result of the background write; nil if none is running
	err         error            // first failure
	interrupted bool             // its session has ended
}

// flushResult is the outcome of a background write, with the buffer to recycle.
type flushResult struct {
	buf []byte
	err error
}

// Create implements drive.Drive.
func (d *Drive) Create(ctx context.Context, name string, size int64) (drive.Writer, error) {
	if err := d.enterBlob(ctx, writing, "create", name); err != nil {
		return nil, err
	}
	defer d.leave()
	avail, err := d.checkSpace(ctx, name, size)
	if err != nil {
		return nil, err
	}
	if err := d.markDirty(); err != nil {
		return nil, d.wrapError(missingDirAsIO(err), "create", name)
	}
	s := d.session.Load()
	w := &writer{
		d: d, name: name, temp: d.tempName(name),
		direct: d.Direct() && (size == 0 || size >= directMin), rewrite: drive.IsRewrite(ctx, name),
	}
	if err := d.withParent(w.temp, func() error { return w.open(size) }); err != nil {
		return nil, d.wrapError(missingDirAsIO(err), "create", name)
	}
	w.setUsage(size)
	d.mu.Lock()
	d.writers[w] = struct{}{}
	if size == 0 {
		w.budget = &spaceBudget{limits: d.limits(ctx)}
		d.grant(w.budget, avail, 0)
	}
	d.mu.Unlock()
	if s == nil || s != d.session.Load() { // release has not seen it
		w.Abort()
		return nil, d.describe(errInterrupted, "create", name)
	}
	return w, nil
}

var errNoDirectory = errors.New("the drive's own directory is missing")

// missingDirAsIO turns a not-exist error on the write path into fsapi.IO. It means that one of the drive's own
// directories is missing, and callers must not take it for a missing blob.
func missingDirAsIO(err error) error {
	if kindOf(err) == fsapi.NotExist {
		return fsapi.Errorf(fsapi.IO, "%w: %v", errNoDirectory, err)
	}
	return err
}

// checkSpace returns the available bytes, or fsapi.NoSpace if there are none or fewer than size.
func (d *Drive) checkSpace(ctx context.Context, name string, size int64) (avail int64, err error) {
	c, err := d.capacity(d.limits(ctx))
	if err != nil {
		return 0, err
	}
	if c.Avail == 0 || size > c.Avail {
		if c.Avail < c.Free {
			return 0, fsapi.Errorf(fsapi.NoSpace, "drive %s: create %s: %s wanted, %s left of the quota of %s",
				d.info.Label(), name, units.FormatSize(size), units.FormatSize(c.Avail), units.FormatSize(d.opts.Quota))
		}
		return 0, fsapi.Errorf(fsapi.NoSpace, "drive %s: create %s: %s wanted, %s left above the reserve of %s",
			d.info.Label(), name, units.FormatSize(size), units.FormatSize(c.Avail), units.FormatSize(d.opts.Reserve))
	}
	return c.Avail, nil
}

// open creates the temporary file and preallocates size bytes.
func (w *writer) open(size int64) error {
	flag := os.O_WRONLY | os.O_CREATE | os.O_EXCL
	if w.direct {
		flag |= osfs.DirectIO
	}
	f, err := w.d.fs.OpenFile(w.temp, flag, 0o600)
	if err != nil {
		return err
	}
	if size > 0 {
		w.reserved = size
		err = f.Preallocate(0, size)
	}
	if err != nil {
		return errors.Join(err, f.Close(), w.d.fs.Remove(w.temp))
	}
	w.file = f
	return nil
}

// getBuffer returns an aligned buffer: a small one if size is known to be small, and otherwise a pooled one.
func (d *Drive) getBuffer(size int64) []byte {
	if size > 0 && size < int64(d.opts.Buffer) {
		return osfs.DirectBuffer(int(size))
	}
	select {
	case b := <-d.buffers:
		return b
	default:
		return osfs.DirectBuffer(d.opts.Buffer)
	}
}

// putBuffer returns a full-size buffer to the pool.
func (d *Drive) putBuffer(b []byte) {
	if len(b) != d.opts.Buffer {
		return
	}
	select {
	case d.buffers <- b:
	default:
	}
}

// Write implements drive.Writer. It copies p.
func (w *writer) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.file == nil {
		return 0, w.errFinished("write")
	}
	if err := w.writeBuffered(p); err != nil {
		return 0, err
	}
	return len(p), nil
}

// WriteNoCopy implements drive.NoCopyWriter. It copies p unless that begins at a multiple of osfs.DirectAlign, both in
// memory and in the blob.
func (w *writer) WriteNoCopy(p []byte, done func()) error {
	defer done()
	defer w.d.priority.beginWrite()()
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.file == nil {
		return w.errFinished("write")
	}
	n := len(p) - len(p)%osfs.DirectAlign
	aligned := w.n == 0 && osfs.IsDirectAligned(p)
	if aligned && n > 0 && (n == len(p) || n >= splitMin) && w.mayWrite(n) {
		for at := 0; at < n && w.err == nil; {
			k := w.d.priority.writeSize(n - at)
			w.err = w.writeOut(p[at:at+k], w.off+int64(at))
			at += k
		}
		w.off += int64(n)
		p = p[n:]
		if len(p) > 0 {
			w.buf = osfs.DirectBuffer(len(p)) // probably the end of the blob
		}
	}
	return w.writeBuffered(p)
}

// writeBuffered copies p into buffers and flushes the full ones. It returns the writer's first failure.
func (w *writer) writeBuffered(p []byte) error {
	for len(p) > 0 && w.err == nil {
		if w.buf == nil {
			w.buf = w.d.getBuffer(w.reserved)
		}
		k := copy(w.buf[w.n:], p)
		w.n += k
		p = p[k:]
		if w.n == len(w.buf) {
			w.flush()
		}
	}
	if w.err != nil {
		return w.d.wrapError(missingDirAsIO(w.err), "write", w.name)
	}
	return nil
}

func (w *writer) errFinished(verb string) error {
	if w.interrupted {
		return w.d.describe(errInterrupted, verb, w.name)
	}
	return fsapi.Errorf(fsapi.Closed, "drive %s: %s %s: the writer is done", w.d.info.Label(), verb, w.name)
}

// mayWrite waits for the previous write and takes space for n more bytes. If it returns false, w.err says why.
func (w *writer) mayWrite(n int) bool {
	w.awaitFlush()
	if w.err == nil {
		w.err = w.charge(n)
	}
	return w.err == nil
}

// flush starts writing the buffer in the background, once the previous write has finished.
func (w *writer) flush() {
	if !w.mayWrite(w.n) {
		w.n = 0
		return
	}
	full, n, off := w.buf, w.n, w.off
	w.buf, w.n = nil, 0
	w.off += int64(n)
	pending := make(chan flushResult, 1)
	w.pending = pending
	go func() { pending <- flushResult{full, w.writeOut(full[:n], off)} }()
}

// awaitFlush waits for the background write, if any, and records its error in w.err.
func (w *writer) awaitFlush() {
	if w.pending == nil {
		return
	}
	result := <-w.pending
	w.pending = nil
	w.d.putBuffer(result.buf)
	w.err = errors.Join(w.err, result.err)
}

// writeOut writes p at off. With O_DIRECT it pads p with zeros to the alignment, for which p must have
// capacity.
func (w *writer) writeOut(p []byte, off int64) error {
	if w.direct {
		n := len(p)
		p = p[:roundUp(n)]
		clear(p[n:])
		_, err := w.file.WriteAt(p, off)
		return err
	}
	if _, err := w.file.WriteAt(p, off); err != nil {
		return err
	}
	return w.file.SyncRange(off, int64(len(p)))
}

// Commit implements drive.Writer.
func (w *writer) Commit(ctx context.Context) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.file == nil {
		return w.errFinished("commit")
	}
	if err := w.d.enter(ctx, writing, "commit", w.name); err != nil {
		w.cleanUp()
		return err
	}
	defer w.d.leave()
	defer w.d.priority.beginCommit(w.off + int64(w.n))()
	w.d.prepareDir(ctx, w.name)
	if err := w.finish(); err != nil {
		w.cleanUp()
		return w.d.wrapError(missingDirAsIO(err), "write", w.name)
	}
	if w.rewrite {
		defer w.cleanUp()
		return w.d.publishOver(ctx, w.temp, w.name, w.off+int64(w.n))
	}
	err := w.d.verifyOwner(ctx, commitOwnerAge, "commit", w.name)
	if err == nil {
		err = w.d.publish(ctx, w.temp, w.name)
	}
	if err == nil {
		w.setUsage(w.off + int64(w.n))
		w.counted = 0 // the bytes now belong to the blob, so cleanUp must not subtract them
	}
	w.cleanUp()
	return err
}

// finish makes the temporary file's bytes durable and closes it.
func (w *writer) finish() error {
	w.awaitFlush()
	if w.err != nil {
		return w.err
	}
	size := w.off + int64(w.n)
	if w.n > 0 {
		if err := w.charge(w.n); err != nil {
			return err
		}
		if err := w.writeOut(w.buf[:w.n], w.off); err != nil {
			return err
		}
	}
	padded := w.direct && size%osfs.DirectAlign != 0
	if padded || size < w.reserved {
		if err := w.file.Truncate(size); err != nil {
			return err
		}
	}
	if err := w.file.SyncData(); err != nil {
		return err
	}
	w.closed = true
	return w.file.Close() // some file servers report ENOSPC only here
}

// Abort implements drive.Writer.
func (w *writer) Abort() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.file != nil {
		w.cleanUp()
	}
}

// interrupt is Abort at the end of the writer's session.
func (w *writer) interrupt() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.file != nil {
		w.interrupted = true
		w.cleanUp()
	}
}

// setUsage sets this writer's contribution to the quota usage to size bytes.
func (w *writer) setUsage(size int64) {
	w.d.used.Add(w.name, size-w.counted)
	w.counted = size
}

// cleanUp releases the writer's resources and unlinks its temporary name, which does not affect a published
// blob. If the unlink fails, the next Open removes the file.
func (w *writer) cleanUp() {
	w.awaitFlush()
	w.setUsage(0)
	w.d.putBuffer(w.buf)
	if !w.closed {
		w.file.Close() // the data is being discarded
	}
	w.file, w.buf = nil, nil
	_ = w.d.fs.Remove(w.temp)
	w.d.mu.Lock()
	delete(w.d.writers, w)
	w.d.mu.Unlock()
}
