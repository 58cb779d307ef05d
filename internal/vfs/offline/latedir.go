package offline

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// lateDir is a directory that is opened at its first use. Safe for concurrent use.
type lateDir struct {
	open func(context.Context) (vfs.Dir, error)

	mu     sync.Mutex
	opened vfs.Dir // nil: not yet; guarded by mu
}

func (d *lateDir) do(ctx context.Context, fn func(vfs.Dir) error) (err error) {
	d.mu.Lock()
	if d.opened == nil {
		d.opened, err = d.open(ctx)
	}
	opened := d.opened
	d.mu.Unlock()
	if err != nil {
		return err
	}
	return fn(opened)
}

// Read implements vfs.Dir, as do the methods below.
func (d *lateDir) Read(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	return d.do(ctx, func(o vfs.Dir) error { return o.Read(ctx, cookie, attrs, fn) })
}

func (d *lateDir) ReadNames(ctx context.Context, after, xattr string, fn func(fsapi.Dirent, []byte) bool) error {
	return d.do(ctx, func(o vfs.Dir) error { return o.ReadNames(ctx, after, xattr, fn) })
}

func (d *lateDir) Sync(ctx context.Context) error {
	return d.do(ctx, func(o vfs.Dir) error { return o.Sync(ctx) })
}

func (d *lateDir) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.opened == nil {
		return nil
	}
	return d.opened.Close()
}
