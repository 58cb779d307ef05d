package access

import (
	"context"
	"errors"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// directory is an open directory of a View. A principal who may not list it still sees the subdirectories that
// the grant names, so that they can navigate to their own files.
type directory struct {
	v               *View
	h               vfs.Dir
	ino             fsapi.Ino
	hasVisibleEntry bool // such a subdirectory has been found
}

// OpenDir implements vfs.FS.
func (v *View) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	d, _, err := v.beginChecked(ctx, ino)
	if err != nil {
		return nil, err
	}
	h, err := v.fs.OpenDir(ctx, d.cred(c), ino)
	if err != nil {
		return nil, err
	}
	return &directory{v: v, h: h, ino: ino}, nil
}

// SyncDir syncs a directory, even one that the principal cannot open. It needs no check, because it only
// persists changes that were already allowed.
func (v *View) SyncDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) error {
	return vfs.SyncDir(ctx, v.fs, asServer(c), ino)
}

// listing decides which entries of a directory are shown.
type listing struct {
	decision
	path string
	all  bool // the directory may be listed
}

func (h *directory) begin(ctx context.Context) (l listing, err error) {
	if l.decision, l.path, err = h.v.beginChecked(ctx, h.ino); err != nil {
		return l, err
	}
	err = l.allow(l.path, true, ListBucket)
	if l.all = err == nil; !errors.Is(err, fsapi.Access) {
		return l, err
	}
	denied := err
	if !l.reachesByName(l.path) {
		return l, denied
	}
	if h.hasVisibleEntry || l.path == "" {
		return l, nil
	}
	// A refusal must not look like an empty directory: a sync client would delete its copies.
	err = forEachEntry(ctx, h.h, 0, false, func(e fsapi.Dirent) (bool, error) {
		h.hasVisibleEntry = e.Name != "." && e.Name != ".." && l.shows(&e)
		return !h.hasVisibleEntry, nil
	})
	if err == nil && !h.hasVisibleEntry {
		err = denied
	}
	return l, err
}

func (l *listing) shows(e *fsapi.Dirent) bool {
	path := l.path + "/" + e.Name
	switch {
	case e.Name == "." || e.Name == "..":
		return true
	case l.hidden(path):
		return false
	case l.all:
		return true
	case e.Type != fsapi.TypeDirectory:
		return l.Dir != 0 && path == l.grantRoot
	}
	return l.reachesByName(path) || l.allow(path, true, ListBucket) == nil
}

// pageSize is how many entries are read before they are checked.
const pageSize = 256

// forEachEntry calls fn for the entries after cookie, until fn returns false or an error. It reads them in
// pages, so that fn may call the volume, which a callback of vfs.Dir.Read must not.
func forEachEntry(ctx context.Context, h vfs.Dir, cookie uint64, attrs bool, fn func(fsapi.Dirent) (bool, error)) error {
	var page []fsapi.Dirent
	for ctx.Err() == nil {
		page = page[:0]
		err := h.Read(ctx, cookie, attrs, func(e fsapi.Dirent) bool {
			page = append(page, e)
			return len(page) < pageSize
		})
		if err != nil || len(page) == 0 {
			return err
		}
		for _, e := range page {
			if more, err := fn(e); err != nil || !more {
				return err
			}
		}
		cookie = page[len(page)-1].Cookie
	}
	return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "read a directory")
}

// Read implements vfs.Dir.
func (h *directory) Read(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	l, err := h.begin(ctx)
	if err != nil {
		return err
	}
	if !l.Confined() {
		return h.h.Read(ctx, cookie, attrs, fn)
	}
	if l.path == snapshotsDir && l.servesSnapshotPath(l.path) {
		return h.readSnapshots(&l, cookie, attrs, fn)
	}
	return forEachEntry(ctx, h.h, cookie, attrs, func(e fsapi.Dirent) (bool, error) {
		if !l.shows(&e) {
			return true, nil
		}
		h.v.rememberLink(h.ino, e.Name, &e.Attr)
		return fn(e), nil
	})
}

// ReadNames implements vfs.Dir. A confined grant gets the extended attribute only for entries that it may read.
func (h *directory) ReadNames(ctx context.Context, after, xattr string, fn func(e fsapi.Dirent, value []byte) bool) error {
	l, err := h.begin(ctx)
	if err != nil {
		return err
	}
	if !l.Confined() {
		return h.h.ReadNames(ctx, after, xattr, fn)
	}
	if l.path == snapshotsDir && l.servesSnapshotPath(l.path) {
		return fsapi.Errorf(fsapi.NotSupported, "the snapshots are not listed by name")
	}
	if strings.HasPrefix(xattr, s3Xattrs) {
		xattr = ""
	}
	for {
		var page []fsapi.Dirent
		var values [][]byte
		err := h.h.ReadNames(ctx, after, xattr, func(e fsapi.Dirent, value []byte) bool {
			page, values = append(page, e), append(values, value)
			return len(page) < pageSize
		})
		if err != nil || len(page) == 0 {
			return err
		}
		for i, e := range page {
			if !l.shows(&e) {
				continue
			}
			if values[i] != nil && l.allow(l.path+"/"+e.Name, e.Type == fsapi.TypeDirectory, GetObject) != nil {
				values[i] = nil
			}
			h.v.rememberLink(h.ino, e.Name, &e.Attr)
			if !fn(e, values[i]) {
				return nil
			}
		}
		after = page[len(page)-1].Name
	}
}

// Sync implements vfs.Dir.
func (h *directory) Sync(ctx context.Context) error { return h.h.Sync(ctx) }

// Close implements vfs.Dir.
func (h *directory) Close() error { return h.h.Close() }
