package remote

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// dir is an open directory. It reads entries in pages, and reuses the last page for at most pageAge.
type dir struct {
	fs     *FS
	ino    fsapi.Ino
	handle uint64
	token  []byte
	closed atomic.Bool

	mu   sync.Mutex
	page page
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
	q := &message.Open{Cred: *c, Ino: ino, Handle: fs.newHandle()}
	var a message.Opened
	d := &dir{fs: fs, ino: ino, handle: q.Handle}
	_, err := fs.execute(ctx, &onceCall{op: message.OpOpenDir, req: q, reply: &a, onResolved: closeIfAbandoned(fs, q.Handle), onReply: func() {
		fs.mu.Lock()
		defer fs.mu.Unlock()
		d.token = a.Token
		fs.dirs[d.handle] = d
	}})
	if err != nil {
		return nil, err
	}
	return d, nil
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
			var a message.Entries
			startSeq, wantLease := d.fs.cache.beginFill(d.ino)
			if wantLease = wantLease && cookie == 0; wantLease {
				limit = max(limit, leasedEntries)
			}
			if err := d.fs.call(ctx, message.OpReadDir, &message.ReadDir{Handle: d.handle, Cookie: cookie, Attrs: attrs, Limit: limit, WantLease: wantLease}, &a); err != nil {
				return err
			}
			if wantLease {
				d.fs.cache.fillListing(startSeq, d.ino, a.List, a.End)
			}
			d.fs.cache.invalidate(ctx, d.ino, afterRead)
			if cookie == 0 {
				d.fs.dirLease.refreshAtime(ctx, d.ino)
			}
			d.page = page{a.List, attrs, a.End, d.fs.o.Clock.Now()}
			list = a.List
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
	if err := d.checkUsable(); err != nil {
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
	err := d.fs.callOnce(ctx, message.OpSyncDir, &message.Sync{Handle: d.handle}, &message.Empty{})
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
	delete(d.fs.dirs, d.handle)
	d.fs.mu.Unlock()
	d.fs.closeHandle(d.handle)
	return nil
}
