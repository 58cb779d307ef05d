package offline

import (
	"context"
	"sync"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// lazyDir is a directory that is opened at its first use. It is safe for concurrent use.
type lazyDir struct {
	open func(context.Context) (vfs.Dir, error)

	mu     sync.Mutex
	opened vfs.Dir // nil: not yet; guarded by mu
}

func (d *lazyDir) do(ctx context.Context, fn func(vfs.Dir) error) (err error) {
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
func (d *lazyDir) Read(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	return d.do(ctx, func(o vfs.Dir) error { return o.Read(ctx, cookie, attrs, fn) })
}

func (d *lazyDir) ReadNames(ctx context.Context, after, xattr string, fn func(fsapi.Dirent, []byte) bool) error {
	return d.do(ctx, func(o vfs.Dir) error { return o.ReadNames(ctx, after, xattr, fn) })
}

func (d *lazyDir) Sync(ctx context.Context) error {
	return d.do(ctx, func(o vfs.Dir) error { return o.Sync(ctx) })
}

func (d *lazyDir) Close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.opened == nil {
		return nil
	}
	return d.opened.Close()
}
