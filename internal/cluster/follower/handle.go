package follower

import (
	"context"
	"errors"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// file is a stable, read-only handle that was opened on the local replica. If the view cannot serve a call, the
// file is reopened at the leader, provided that its content is unchanged. A handle never mixes two versions.
type file struct {
	view   *view
	read   func(context.Context, *fsapi.Cred, fsapi.Ino, vfs.OpenFlags, []byte, int64) (fsapi.Attr, int, error) // pinned.readFile
	leader vfs.FS
	cred   fsapi.Cred
	flags  vfs.OpenFlags
	attr   fsapi.Attr

	mu     sync.Mutex
	remote vfs.File // the leader's handle, opened on demand; guarded by mu
	buf    []byte   // content from bufOff on; guarded by mu
	bufOff int64    // guarded by mu
}

var errReadOnlyHandle = fsapi.Errorf(fsapi.BadHandle, "the handle is open for reading only")

func (f *file) Ino() fsapi.Ino                                              { return f.attr.Ino }
func (f *file) Attr(context.Context) (fsapi.Attr, error)                    { return f.attr, nil }
func (f *file) Flush(context.Context, vfs.LockOwner) error                  { return nil }
func (f *file) Sync(context.Context, bool) error                            { return nil }
func (f *file) WriteAt(context.Context, []byte, int64) (int, error)         { return 0, errReadOnlyHandle }
func (f *file) Truncate(context.Context, int64) error                       { return errReadOnlyHandle }
func (f *file) Allocate(context.Context, vfs.AllocMode, int64, int64) error { return errReadOnlyHandle }
func (f *file) SetLock(context.Context, vfs.Lock, bool) error               { return errReadOnlyHandle }

func (f *file) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	if off >= 0 {
		if n, ok, err := f.readLocal(ctx, p[:min(int64(len(p)), max(f.attr.Size-off, 0))], off); ok {
			return n, err
		}
	}
	return atLeader(ctx, f, func(r vfs.File) (int, error) { return r.ReadAt(ctx, p, off) })
}

// readLocal fills p from the local replica. ok is false if the leader must serve the read. It also buffers the
// range that the caller may read later, because by then the view may have expired, and no handle at the leader
// keeps the content of a replaced file.
func (f *file) readLocal(ctx context.Context, p []byte, off int64) (n int, ok bool, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(p) == 0 {
		return 0, true, nil
	}
	if end := off + int64(len(p)); off < f.bufOff || end > f.bufOff+int64(len(f.buf)) {
		from, to := int64(0), f.attr.Size
		if wanted, known := vfs.ReadEnd(ctx); known {
			from, to = off, min(max(wanted, end), to)
		}
		into := p
		if to-from > int64(len(p)) && !f.view.atLeader.Load() {
			into = make([]byte, to-from)
		}
		ok, err = f.view.try(f.attr.Ino, func(*pinned) (err error) {
			_, n, err = f.read(ctx, &f.cred, f.attr.Ino, f.flags, into, from)
			return err
		})
		if !ok || err != nil || len(into) == len(p) {
			return n, ok, err
		}
		if n < len(into) {
			return 0, false, nil
		}
		f.buf, f.bufOff = into, from
	}
	return copy(p, f.buf[off-f.bufOff:]), true, nil
}

func (f *file) Seek(ctx context.Context, off int64, hole bool) (int64, error) {
	return atLeader(ctx, f, func(r vfs.File) (int64, error) { return r.Seek(ctx, off, hole) })
}

func (f *file) CopyRange(ctx context.Context, off int64, dst vfs.File, dstOff, n int64) (int64, error) {
	return atLeader(ctx, f, func(r vfs.File) (int64, error) { return r.CopyRange(ctx, off, dst, dstOff, n) })
}

func (f *file) GetLock(ctx context.Context, l vfs.Lock) (vfs.Lock, error) {
	return atLeader(ctx, f, func(r vfs.File) (vfs.Lock, error) { return r.GetLock(ctx, l) })
}

// atLeader makes a call with the leader's handle. It returns vfs.ErrChanged if the file has been replaced.
func atLeader[T any](ctx context.Context, f *file, call func(vfs.File) (T, error)) (out T, err error) {
	f.view.useLeader()
	f.mu.Lock()
	if f.remote == nil {
		f.remote, err = f.reopen(ctx)
	}
	remote := f.remote
	f.mu.Unlock()
	if err != nil {
		return out, err
	}
	return call(remote)
}

func (f *file) reopen(ctx context.Context) (vfs.File, error) {
	remote, err := f.leader.Open(ctx, &f.cred, f.attr.Ino, f.flags)
	if errors.Is(err, fsapi.Stale) {
		err = vfs.ErrChanged
	}
	if err != nil {
		return nil, err
	}
	now, err := remote.Attr(ctx)
	if err == nil && !vfs.SameContent(&now, &f.attr) {
		err = vfs.ErrChanged
	}
	if err != nil {
		_ = remote.Close() // it was not used
		return nil, err
	}
	return remote, nil
}

func (f *file) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.remote == nil {
		return nil
	}
	return f.remote.Close()
}

// dir is a directory that was opened on the local replica. If a local listing cannot continue, the leader resumes
// it after the last entry returned.
type dir struct {
	view   *view
	leader vfs.FS
	cred   fsapi.Cred
	ino    fsapi.Ino
	remote vfs.Dir
}

func (d *dir) ReadNames(ctx context.Context, after, xattr string, fn func(fsapi.Dirent, []byte) bool) error {
	ok, err := d.view.try(d.ino, func(s *pinned) error {
		return s.readNames(ctx, &d.cred, d.ino, after, xattr, func(e fsapi.Dirent, value []byte) bool {
			after = e.Name
			return fn(e, value)
		})
	})
	if ok {
		return err
	}
	return d.atLeader(ctx, func() error { return d.remote.ReadNames(ctx, after, xattr, fn) })
}

// Read implements vfs.Dir. Only a listing from the start is served locally: resuming at a cookie would need a
// search here, while the leader has the cookie's name cached.
func (d *dir) Read(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	ok, err := d.view.try(d.ino, func(s *pinned) error {
		if cookie > vfs.AfterDots {
			return errAskLeader
		}
		return s.list(ctx, &d.cred, d.ino, func(h vfs.Dir, clean func(fsapi.Ino) bool) error {
			return h.Read(ctx, cookie, attrs, func(e fsapi.Dirent) bool {
				if !clean(e.Ino) {
					return false
				}
				cookie = e.Cookie
				return fn(e)
			})
		})
	})
	if ok {
		return err
	}
	return d.atLeader(ctx, func() error { return d.remote.Read(ctx, cookie, attrs, fn) })
}

func (d *dir) Sync(ctx context.Context) error {
	return d.atLeader(ctx, func() error { return d.remote.Sync(ctx) })
}

// atLeader opens d.remote for a call. A directory that was removed meanwhile is empty.
func (d *dir) atLeader(ctx context.Context, call func() error) error {
	d.view.useLeader()
	if d.remote == nil {
		remote, err := d.leader.OpenDir(ctx, &d.cred, d.ino)
		if errors.Is(err, fsapi.Stale) {
			return nil
		}
		if err != nil {
			return err
		}
		d.remote = remote
	}
	return call()
}

func (d *dir) Close() error {
	if d.remote == nil {
		return nil
	}
	return d.remote.Close()
}
