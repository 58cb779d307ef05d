package offline

import (
	"context"
	"errors"
	"io"
	"os"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// file is an open file. While the server is unreachable, it reads from the cache. A file that was opened
// offline is opened on the server at its first use after the reconnection.
type file struct {
	fs       *FS
	cred     *fsapi.Cred
	flags    vfs.OpenFlags
	attr     fsapi.Attr // at the open
	location *location  // nil for a read-only handle

	mu      sync.Mutex
	opened  vfs.File // the session's handle; nil until opened on the server; guarded by mu
	content *os.File // the cached content of the version attr; nil until needed; guarded by mu
	closed  bool     // guarded by mu
}

func (f *file) setOpened(opened vfs.File) { f.opened, f.attr = opened, openAttr(opened) }

// openAttr returns the attributes that a file of a session had when it was opened.
func openAttr(f vfs.File) fsapi.Attr { return f.(interface{ OpenAttr() fsapi.Attr }).OpenAttr() }

// serverHandle waits until the file's spooled writes are delivered, and returns the session's handle. It opens
// one if necessary.
func (f *file) serverHandle(ctx context.Context) (vfs.File, error) {
	if err := f.fs.spool.Deliver(ctx, f.attr.Ino); err != nil {
		return nil, err
	}
	if opened := f.openedOrNil(); opened != nil {
		return opened, nil
	}
	opened, err := f.fs.session.Open(ctx, f.cred, f.attr.Ino, f.flags)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	if f.opened == nil && !f.closed {
		f.opened, opened = opened, nil
	}
	first := f.opened
	f.mu.Unlock()
	if opened != nil {
		_ = opened.Close() // this call lost the race with another open, or with Close
	}
	if first == nil {
		return nil, fsapi.Errorf(fsapi.BadHandle, "the handle of inode %d is closed", f.attr.Ino)
	}
	return first, nil
}

func (f *file) openedOrNil() vfs.File {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.opened
}

// cachedContent returns the version of the file that was opened, or nil if the cache does not have that version.
func (f *file) cachedContent() *os.File {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.content == nil && !f.closed {
		f.content = f.fs.cache.openContent(&f.attr)
	}
	return f.content
}

// fromCache reports whether a call that failed with err should be served from cachedContent. A file that was
// opened offline and has been deleted on the server stays readable, as after any unlink.
func (f *file) fromCache(err error) bool {
	gone := errors.Is(err, fsapi.Stale) || errors.Is(err, fsapi.NotExist)
	// If the cache has dropped this version, the handle may have read a newer one since the last outage.
	current := unreachable(err) && f.fs.cache.hasContent(&f.attr)
	return f.location == nil && (current || gone && f.openedOrNil() == nil) && f.cachedContent() != nil
}

// withServer calls fn with the session's handle.
func withServer[T any](ctx context.Context, f *file, fn func(vfs.File) (T, error)) (v T, err error) {
	opened, err := f.serverHandle(ctx)
	if err != nil {
		return v, err
	}
	return fn(opened)
}

// readServer is withServer for a call that depends on the file's content, and may be repeated. If the session ends while
// the call waits, the server may answer it without the writes that have gone to the spool.
func readServer[T any](ctx context.Context, f *file, fn func(vfs.File) (T, error)) (T, error) {
	for {
		adoptions := f.fs.spool.adoptions.Load()
		v, err := withServer(ctx, f, fn)
		if f.fs.spool.adoptions.Load() == adoptions {
			return v, err
		}
	}
}

// do is withServer without a result.
func (f *file) do(ctx context.Context, fn func(vfs.File) error) error {
	opened, err := f.serverHandle(ctx)
	if err != nil {
		return err
	}
	return fn(opened)
}

// changed records a change of the content, unless err is set. It returns err.
func (f *file) changed(err error) error {
	if err == nil && f.location != nil {
		f.fs.locations.changed(f.location, &f.attr)
		f.fs.cache.dropContent(f.attr.Ino)
	}
	return err
}

// Ino implements vfs.File, as do the methods below.
func (f *file) Ino() fsapi.Ino { return f.attr.Ino }

// OpenAttr returns the attributes at the time of the open.
func (f *file) OpenAttr() fsapi.Attr { return f.attr }

func (f *file) Attr(ctx context.Context) (fsapi.Attr, error) {
	a, err := readServer(ctx, f, func(o vfs.File) (fsapi.Attr, error) { return o.Attr(ctx) })
	if err != nil && f.fromCache(err) {
		return f.attr, nil
	}
	return a, err
}

func (f *file) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	n, err := readServer(ctx, f, func(o vfs.File) (int, error) { return o.ReadAt(ctx, p, off) })
	if err == nil || !f.fromCache(err) {
		return n, err
	}
	if n, err = f.cachedContent().ReadAt(p, off); errors.Is(err, io.EOF) {
		err = nil
	}
	return n, fsapi.Wrap(fsapi.IO, err, "read an offline file")
}

func (f *file) Seek(ctx context.Context, off int64, hole bool) (int64, error) {
	at, err := readServer(ctx, f, func(o vfs.File) (int64, error) { return o.Seek(ctx, off, hole) })
	switch {
	case err == nil || !f.fromCache(err):
		return at, err
	case off < 0 || off >= f.attr.Size:
		return 0, fsapi.Errorf(fsapi.NoDevice, "inode %d has no data at offset %d", f.attr.Ino, off)
	case hole: // holes count as data, as lseek(2) allows
		return f.attr.Size, nil
	}
	return off, nil
}

func (f *file) WriteAt(ctx context.Context, p []byte, off int64) (int, error) {
	if err := f.fs.spool.checkLimit(ctx); err != nil {
		return 0, err
	}
	n, err := withServer(ctx, f, func(o vfs.File) (int, error) { return o.WriteAt(ctx, p, off) })
	if n > 0 {
		f.fs.shadows.write(f.attr.Ino, p[:n], off, false) // for an append, off is the end of the file as the kernel knows it
		_ = f.changed(nil)
		if f.flags&vfs.OpenAppend == 0 { // an append replaces nothing
			f.fs.supersedeLoss(f.attr.Ino, off, off+int64(n))
		}
	}
	return n, err
}

func (f *file) Truncate(ctx context.Context, size int64) error {
	err := f.do(ctx, func(o vfs.File) error { return o.Truncate(ctx, size) })
	if err == nil {
		f.fs.shadows.write(f.attr.Ino, nil, size, true)
		f.fs.supersedeLoss(f.attr.Ino, size, fsapi.MaxFileSize)
	}
	return f.changed(err)
}

func (f *file) Allocate(ctx context.Context, mode vfs.AllocMode, off, n int64) error {
	f.fs.shadows.drop(f.attr.Ino)
	return f.changed(f.do(ctx, func(o vfs.File) error { return o.Allocate(ctx, mode, off, n) }))
}

func (f *file) CopyRange(ctx context.Context, off int64, dst vfs.File, dstOff, n int64) (int64, error) {
	to, ok := dst.(*file)
	if !ok {
		return 0, fsapi.Errorf(fsapi.CrossDevice, "the files to copy between are of two volumes")
	}
	adoptions := f.fs.spool.adoptions.Load()
	target, err := to.serverHandle(ctx)
	if err != nil {
		return 0, err
	}
	f.fs.shadows.drop(to.attr.Ino)
	n, err = withServer(ctx, f, func(o vfs.File) (int64, error) { return o.CopyRange(ctx, off, target, dstOff, n) })
	if to.changed(err) == nil && f.fs.spool.adoptions.Load() != adoptions { // a second copy could overwrite another client's save
		return 0, fsapi.Errorf(fsapi.Lost, "this mount's session ended during a copy, which may lack the latest writes: copy the file again")
	}
	f.fs.supersedeLoss(to.attr.Ino, dstOff, dstOff+n)
	return n, err
}

func (f *file) Sync(ctx context.Context, dataOnly bool) error {
	if err := f.do(ctx, func(o vfs.File) error { return o.Sync(ctx, dataOnly) }); err != nil {
		return err
	}
	// After a crash, older writes must not be replayed on top of synced ones. And a laptop may be switched off next.
	if f.fs.soft || f.fs.spool.journals(f.attr.Ino) {
		f.fs.checkpoint()
	}
	return nil
}

func (f *file) GetLock(ctx context.Context, l vfs.Lock) (vfs.Lock, error) {
	return withServer(ctx, f, func(o vfs.File) (vfs.Lock, error) { return o.GetLock(ctx, l) })
}

func (f *file) SetLock(ctx context.Context, l vfs.Lock, wait bool) error {
	if opened := f.openedOrNil(); opened != nil { // an unlock must not fail for undelivered writes
		return opened.SetLock(ctx, l, wait)
	}
	return f.do(ctx, func(o vfs.File) error { return o.SetLock(ctx, l, wait) })
}

func (f *file) Flush(ctx context.Context, owner vfs.LockOwner) error {
	if opened := f.openedOrNil(); opened != nil {
		return opened.Flush(ctx, owner)
	}
	return nil
}

func (f *file) Close() error {
	f.mu.Lock()
	opened, content := f.opened, f.content
	f.closed = true
	f.mu.Unlock()
	if content != nil {
		_ = content.Close() // it was only read
	}
	if opened != nil {
		return opened.Close()
	}
	return nil
}
