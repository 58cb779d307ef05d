package remote

import (
	"cmp"
	"context"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// dir is an open directory. It reads entries in pages, and reuses the last page for at most pageAge.
//
// A mount lists from the cache or without a handle, and so opens a directory at the server only for other calls.
type dir struct {
	fs       *FS
	ino      fsapi.Ino
	cred     *fsapi.Cred
	openAttr fsapi.Attr // Ino is 0 unless the directory was opened without the server
	handle   uint64
	token    []byte // guarded by FS.mu
	closed   atomic.Bool

	mu       sync.Mutex
	atServer bool // handle is open; guarded by mu
	page     page // guarded by mu
}

var _ vfs.Dir = (*dir)(nil)

// page is the last reply to a listing.
type page struct {
	list  []fsapi.Dirent
	attrs bool
	end   bool
	at    time.Time
}

// pageAge is about the shortest time for which a kernel caches attributes of a network file system.
const pageAge = time.Second

// Pages start small and grow: many callers only check whether a directory is empty.
const (
	firstEntries = 128
	maxEntries   = 4096
	// leasedEntries is the size of a first page that will be cached.
	leasedEntries = 512
)

// OpenDir implements vfs.FS.
func (fs *FS) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	d := &dir{fs: fs, ino: ino, cred: c}
	if !isMount(c) || ino >= fsapi.FirstVirtualIno || !fs.has(message.FeatureListings) || !fs.cache.enabled() {
		if err := d.openAtServerLocked(ctx); err != nil {
			return nil, err
		}
		return d, nil
	}
	fs.prefetcher.await(ctx, ino)
	// Only the server knows what a user may list. A soft mount falls back to its disk only at the open.
	if fs.o.Soft != 0 || fs.welcome.Load().Confined {
		if _, err := d.fetch(ctx, 0, true, firstEntries, false); err != nil {
			return nil, err
		}
	}
	a, ok := fs.cache.lastAttr(ino)
	if !ok {
		var err error
		if a, err = fs.Getattr(ctx, ino); err != nil {
			return nil, err
		}
	}
	if d.openAttr = a; a.Type != fsapi.TypeDirectory {
		return nil, fsapi.Errorf(fsapi.NotDir, "inode %d is not a directory", ino)
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	fs.lazyDirs[d] = struct{}{}
	return d, nil
}

// lastAttr returns the cached attributes of an inode, without checking the lease.
func (c *cache) lastAttr(ino fsapi.Ino) (a fsapi.Attr, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if entry := c.entries[ino]; entry != nil {
		a = entry.attr
	}
	return a, a.Ino != 0
}

// removedDir returns the attributes of a directory that the server has deleted, if it is still open here.
func (fs *FS) removedDir(ino fsapi.Ino) (a fsapi.Attr, ok bool) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	for d := range fs.lazyDirs {
		if d.ino == ino {
			a = d.openAttr
			a.Nlink, a.Change = 0, math.MaxUint64
			return a, true
		}
	}
	return a, false
}

// isRemoved reports whether err says that a directory without a handle has been deleted. It is empty then.
func (d *dir) isRemoved(err error) bool { return d.openAttr.Ino != 0 && errors.Is(err, fsapi.Stale) }

// openAtServerLocked gives the directory a handle, once. REQUIRES d.mu, unless the caller has the only reference.
func (d *dir) openAtServerLocked(ctx context.Context) error {
	if d.atServer {
		return nil
	}
	fs := d.fs
	q := &message.Open{Cred: *d.cred, Ino: d.ino, Handle: fs.newHandle()}
	var a message.Opened
	_, err := fs.execute(ctx, &onceCall{op: message.OpOpenDir, req: q, reply: &a, onResolved: closeIfAbandoned(fs, q.Handle), onReply: func() {
		fs.mu.Lock()
		defer fs.mu.Unlock()
		d.handle, d.token = q.Handle, a.Token
		fs.dirs[d.handle] = d
	}})
	d.atServer = err == nil
	return err
}

func (d *dir) openAtServer(ctx context.Context) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err := d.checkUsable(); err != nil {
		return err
	}
	return d.openAtServerLocked(ctx)
}

// fetch returns the entries after cookie, from the cache or the server. read says that a program gets them. REQUIRES d.mu, as above.
func (d *dir) fetch(ctx context.Context, cookie uint64, attrs bool, limit uint32, read bool) (page, error) {
	fs := d.fs
	q := &message.ReadDir{Cookie: cookie, Attrs: attrs, Limit: limit}
	if (d.openAttr.Ino != 0 || !read) && fs.has(message.FeatureListings) {
		if p, ok := fs.cachedPage(ctx, d.ino, cookie, attrs); ok {
			if read && cookie == 0 {
				d.reportRead(ctx)
			}
			return p, nil
		}
		q.Dir, q.Cred = d.ino, *d.cred
		q.Cred.NoAtime = q.Cred.NoAtime || !read
	} else if err := d.openAtServerLocked(ctx); err != nil {
		return page{}, err
	} else {
		q.Handle = d.handle
	}
	m, err := fs.readDir(ctx, d.ino, q)
	if errors.Is(err, fsapi.BadHandle) && q.Dir != 0 && !fs.has(message.FeatureListings) { // an older server has taken over
		return d.fetch(ctx, cookie, attrs, limit, read)
	}
	if err != nil {
		return page{}, err
	}
	if read {
		fs.cache.invalidate(ctx, d.ino, afterRead)
	}
	return page{m.List, attrs, m.End, fs.o.Clock.Now()}, nil
}

// reportRead has the server update the access time after a listing from the cache.
func (d *dir) reportRead(ctx context.Context) {
	fs := d.fs
	if a, ok := fs.cache.lastAttr(d.ino); !d.cred.NoAtime && (!ok || !atimeIsCurrent(&a, fs.o.Clock.Now())) {
		fs.notify(message.NoticeRead, &message.Inode{Ino: d.ino})
		fs.cache.invalidate(ctx, d.ino, afterRead)
	}
}

func (d *dir) checkUsable() error {
	if d.closed.Load() {
		return fsapi.Errorf(fsapi.BadHandle, "the handle of directory %d is closed", d.ino)
	}
	return nil
}

// entriesAfter returns the entries after cookie. ok is false if the page cannot serve the read.
func (p *page) entriesAfter(cookie uint64, attrs bool, now time.Time) (list []fsapi.Dirent, ok bool) {
	if attrs && !p.attrs || now.Sub(p.at) > pageAge {
		return nil, false
	}
	for i := range p.list {
		if p.list[i].Cookie == cookie {
			return p.list[i+1:], i+1 < len(p.list) || p.end
		}
	}
	return nil, false
}

// Read implements vfs.Dir.
func (d *dir) Read(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	if err := d.checkUsable(); err != nil {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	for limit := uint32(firstEntries); ; limit = min(4*limit, maxEntries) {
		list, ok := d.page.entriesAfter(cookie, attrs, d.fs.o.Clock.Now())
		if !ok {
			p, err := d.fetch(ctx, cookie, attrs, limit, true)
			if d.isRemoved(err) {
				return nil
			} else if err != nil {
				return err
			}
			if cookie == 0 {
				d.fs.dirLease.refreshAtime(ctx, d.ino)
			}
			if cookie == 0 && d.openAttr.Ino != 0 {
				d.fs.prefetcher.onListed(d.cred, d.ino)
			}
			d.page, list = p, p.list
		}
		for _, e := range list {
			if !fn(e) {
				return nil
			}
			cookie = e.Cookie
		}
		if d.page.end {
			return nil
		}
	}
}

// ReadNames implements vfs.Dir.
func (d *dir) ReadNames(ctx context.Context, after, xattr string, fn func(e fsapi.Dirent, value []byte) bool) error {
	if err := d.openAtServer(ctx); d.isRemoved(err) {
		return nil
	} else if err != nil {
		return err
	}
	for limit := uint32(min(vfs.NamesWanted(ctx, firstEntries), maxEntries)); ; limit = min(max(4*limit, firstEntries), maxEntries) {
		var a message.Entries
		if err := d.fs.call(ctx, message.OpReadNames, &message.ReadDir{Handle: d.handle, After: after, Xattr: xattr, Limit: limit}, &a); err != nil {
			return err
		}
		for i, e := range a.List {
			var value []byte
			if i < len(a.Values) && a.Values[i] != nil {
				if value = *a.Values[i]; value == nil {
					value = []byte{}
				}
			}
			if !fn(e, value) {
				return nil
			}
			after = e.Name
		}
		if a.End || len(a.List) == 0 {
			return nil
		}
	}
}

// Sync implements vfs.Dir.
func (d *dir) Sync(ctx context.Context) error {
	if err := d.checkUsable(); err != nil {
		return err
	}
	d.fs.dirLease.releaseIfCovers(d.ino)
	err := d.openAtServer(ctx)
	if err == nil {
		err = d.fs.callOnce(ctx, message.OpSyncDir, &message.Sync{Handle: d.handle}, &message.Empty{})
	} else if d.isRemoved(err) {
		err = nil
	}
	if err == nil {
		err = d.fs.Unsaved.deliver(ctx, d.ino)
	}
	if errors.Is(err, fsapi.Interrupted) { // the caller asks again, or has gone
		return err
	}
	return cmp.Or(d.fs.Losses.takeForSync(d.ino), err)
}

// Close implements vfs.Dir.
func (d *dir) Close() error {
	if d.closed.Swap(true) {
		return d.checkUsable()
	}
	d.fs.mu.Lock()
	defer d.fs.mu.Unlock()
	delete(d.fs.lazyDirs, d)
	if d.handle != 0 {
		delete(d.fs.dirs, d.handle)
		d.fs.closeLocked(d.handle, func() []uint64 { return nil })
	}
	return nil
}
