package model

import (
	"cmp"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// dir is an open directory. closed is guarded by FS.mu.
type dir struct {
	f       *FS
	n       *node
	noAtime bool
	closed  bool
}

var _ vfs.Dir = (*dir)(nil)

// OpenDir implements vfs.FS.
func (f *FS) OpenDir(_ context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.directory(ino)
	if err != nil {
		return nil, err
	}
	if err := f.checkAccess(c, n, read); err != nil {
		return nil, err
	}
	n.handles++
	return &dir{f: f, n: n, noAtime: c.NoAtime}, nil
}

// Read implements vfs.Dir. It lists entries in the order of their creation.
func (d *dir) Read(_ context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	list, err := d.list(cookie, attrs)
	if err != nil {
		return err
	}
	for _, e := range list {
		if !fn(e) {
			return nil
		}
	}
	return nil
}

// ReadNames implements vfs.Dir.
func (d *dir) ReadNames(_ context.Context, after, xattr string, fn func(fsapi.Dirent, []byte) bool) error {
	list, err := d.list(2, true)
	if err != nil {
		return err
	}
	slices.SortFunc(list, func(a, b fsapi.Dirent) int { return cmp.Compare(a.Name, b.Name) })
	for _, e := range list {
		if e.Name > after && !fn(e, d.xattrValue(e.Ino, xattr)) {
			return nil
		}
	}
	return nil
}

// xattrValue returns a copy of an extended attribute, or nil if it is not set.
func (d *dir) xattrValue(ino fsapi.Ino, xattr string) []byte {
	d.f.mu.Lock()
	defer d.f.mu.Unlock()
	n := d.f.nodes[ino]
	if n == nil {
		return nil
	}
	v, ok := n.xattrs[xattr]
	if !ok {
		return nil
	}
	return append([]byte{}, v...)
}

// list returns the entries after cookie, sorted by cookie. The callers run their callbacks on this copy,
// without FS.mu.
func (d *dir) list(cookie uint64, attrs bool) ([]fsapi.Dirent, error) {
	d.f.mu.Lock()
	defer d.f.mu.Unlock()
	if d.closed {
		return nil, fsapi.Errorf(fsapi.BadHandle, "directory %d is not open", d.n.attr.Ino)
	}
	if d.n.attr.Nlink == 0 {
		return nil, nil
	}
	var list []fsapi.Dirent
	add := func(name string, n *node, at uint64) {
		if at <= cookie {
			return
		}
		e := fsapi.Dirent{Name: name, Ino: n.attr.Ino, Type: n.attr.Type, Cookie: at}
		if attrs {
			e.Attr = n.stat()
		}
		list = append(list, e)
	}
	add(".", d.n, 1)
	add("..", d.n.parent, 2)
	for name, e := range d.n.entries {
		add(name, e.node, e.cookie)
	}
	slices.SortFunc(list, func(a, b fsapi.Dirent) int { return cmp.Compare(a.Cookie, b.Cookie) })
	if !d.noAtime {
		d.f.markAccessed(d.n)
	}
	return list, nil
}

// Sync implements vfs.Dir. It does nothing, because the model has no durable state.
func (d *dir) Sync(context.Context) error { return nil }

// Close implements vfs.Dir.
func (d *dir) Close() error {
	d.f.mu.Lock()
	defer d.f.mu.Unlock()
	if d.closed {
		return fsapi.Errorf(fsapi.BadHandle, "directory %d is not open", d.n.attr.Ino)
	}
	d.closed = true
	d.n.handles--
	d.f.release(d.n)
	return nil
}
