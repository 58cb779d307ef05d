package follower

import (
	"context"
	"errors"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// file is a stable handle of a view. If the view cannot read it, the same content is read at the leader.
type file struct {
	vfs.File
	view   *view
	attr   fsapi.Attr
	reopen func(context.Context) (vfs.File, error)

	mu     sync.Mutex
	remote vfs.File // guarded by mu
}

// ReadAt implements vfs.File.
func (f *file) ReadAt(ctx context.Context, p []byte, off int64) (int, error) {
	return readFile(ctx, f, func(at vfs.File) (int, error) { return at.ReadAt(ctx, p, off) })
}

// Seek implements vfs.File.
func (f *file) Seek(ctx context.Context, off int64, hole bool) (int64, error) {
	return readFile(ctx, f, func(at vfs.File) (int64, error) { return at.Seek(ctx, off, hole) })
}

func readFile[T any](ctx context.Context, f *file, call func(vfs.File) (T, error)) (out T, err error) {
	if out, err = call(f.File); err == nil {
		return out, nil
	}
	f.view.request.atLeader.Store(true)
	remote, err := f.atLeader(ctx)
	if err != nil {
		return out, err
	}
	return call(remote)
}

// atLeader returns the leader's handle. It returns vfs.ErrChanged if the file has been replaced.
func (f *file) atLeader(ctx context.Context) (vfs.File, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.remote != nil {
		return f.remote, nil
	}
	remote, err := f.reopen(ctx)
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
	f.remote = remote
	return remote, nil
}

// Close implements vfs.File.
func (f *file) Close() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.remote != nil {
		return errors.Join(f.remote.Close(), f.File.Close())
	}
	return f.File.Close()
}

// dir is a directory of a view. From the first dirty entry on, the leader lists it.
type dir struct {
	vfs.Dir
	view   *view // nil: Dir is the leader's
	reopen func(context.Context) (vfs.Dir, error)
}

// Read implements vfs.Dir.
func (d *dir) Read(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	return d.list(ctx, func(accept func(*fsapi.Dirent) bool) error {
		return d.Dir.Read(ctx, cookie, attrs, func(e fsapi.Dirent) bool {
			if attrs && !accept(&e) {
				return false
			}
			cookie = e.Cookie
			return fn(e)
		})
	})
}

// ReadNames implements vfs.Dir.
func (d *dir) ReadNames(ctx context.Context, after, xattr string, fn func(fsapi.Dirent, []byte) bool) error {
	return d.list(ctx, func(accept func(*fsapi.Dirent) bool) error {
		return d.Dir.ReadNames(ctx, after, xattr, func(e fsapi.Dirent, value []byte) bool {
			if !accept(&e) {
				return false
			}
			after = e.Name
			return fn(e, value)
		})
	})
}

// list calls resume, which goes on after the last entry that it has passed on: first here, and if needed at the leader.
func (d *dir) list(ctx context.Context, resume func(accept func(*fsapi.Dirent) bool) error) error {
	if v := d.view; v != nil {
		if v.request.isLocal() {
			clean := true
			err := resume(func(e *fsapi.Dirent) bool {
				clean = v.accepts(nil, e.Ino)
				return clean
			})
			if err == nil && clean {
				return nil
			}
		}
		v.request.atLeader.Store(true)
		remote, err := d.reopen(ctx)
		if errors.Is(err, fsapi.Stale) { // removed while it was open: empty
			return nil
		}
		if err != nil {
			return err
		}
		_ = d.Dir.Close() // it was only read
		d.Dir, d.view = remote, nil
	}
	return resume(func(*fsapi.Dirent) bool { return true })
}
