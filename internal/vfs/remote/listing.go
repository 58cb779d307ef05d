package remote

import (
	"context"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs/message"
)

// This file caches listings. The attributes are in the entries of the listed inodes, and are invalidated apart from the names.

func isDots(name string) bool { return name == "." || name == ".." }

// fillEntries caches the attributes in a listing of dir. first is the index of its first entry in the directory's listing,
// which begins with "." and "..".
func (c *cache) fillEntries(startSeq uint64, dir fsapi.Ino, first int, m *message.Entries) {
	for i := range m.List {
		e := &m.List[i]
		if e.Attr.Ino != e.Ino || e.Name == ".." {
			continue
		}
		c.fill(startSeq, e.Ino, func(entry *cacheEntry) {
			entry.attr, entry.attrStale = e.Attr, false
			if i < len(m.Xattrs) && m.Xattrs[i] != nil {
				entry.xattrs = m.Xattrs[i]
			}
			if e.Name != "." {
				entry.walk.dir, entry.walk.index = dir, first+i
			}
		})
	}
}

// fillListing caches the reply to a leased listing.
func (c *cache) fillListing(startSeq uint64, dir fsapi.Ino, q *message.ReadDir, m *message.Entries) {
	first := 0
	c.fill(startSeq, dir, func(entry *cacheEntry) {
		if q.Cookie == 0 && m.End && !c.listingsFiltered {
			entry.names, entry.complete = make(map[string]fsapi.Ino, len(m.List)), true
		}
		for i := range m.List {
			if e := &m.List[i]; !isDots(e.Name) {
				entry.setName(e.Name, e.Ino)
			}
		}
		var continues bool
		first, continues = entry.indexAfter(q.Cookie)
		removed := q.Cookie == 0 && len(m.List) > 0 && m.List[0].Attr.Ino != 0 && m.List[0].Attr.Nlink == 0 // see fillPart
		if q.Dir == 0 || !continues || removed {                                                            // what a mount sees may differ from the listings of other doors
			return
		}
		entry.listing, entry.listedAll = entry.listing[:first], m.End
		if m.End && !q.SkipXattrs {
			entry.xattrsFreshUntil = c.fs.o.SinceBoot() + xattrsInterval
		}
		for i := range m.List {
			e := &m.List[i]
			entry.listing = append(entry.listing, listedName{e.Name, e.Ino, e.Type, e.Cookie})
		}
	})
	c.fillEntries(startSeq, dir, first, m)
}

// xattrsInterval is how often a directory that only this FS changes is listed with extended attributes. Samba lists a directory
// for each file that it creates there, and those of the older files are still cached then.
const xattrsInterval = time.Second

func (c *cache) hasFreshXattrs(dir fsapi.Ino) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	entry := c.entries[dir]
	return entry != nil && c.fs.o.SinceBoot() < entry.xattrsFreshUntil
}

// indexAfter returns the index in the cached listing that follows a cookie, if the listing reaches that far.
func (entry *cacheEntry) indexAfter(cookie uint64) (index int, ok bool) {
	if cookie == 0 {
		return 0, true
	}
	for i, l := range slices.Backward(entry.listing) {
		if l.cookie == cookie {
			return i + 1, true
		}
	}
	return 0, false
}

// listedNameLocked returns the only name of an inode, if a cached listing has it. REQUIRES c.mu.
func (c *cache) listedNameLocked(ino fsapi.Ino, entry *cacheEntry) *message.DirName {
	at, dir := entry.walk, c.entries[entry.walk.dir]
	hasOneName := entry.attr.Nlink == 1 || entry.attr.Type == fsapi.TypeDirectory
	if dir == nil || !hasOneName || at.index >= len(dir.listing) || dir.listing[at.index].ino != ino || isDots(dir.listing[at.index].name) {
		return nil
	}
	return &message.DirName{Dir: at.dir, Name: dir.listing[at.index].name}
}

// cachedPage returns entries of a directory after a cookie from the cache, as they will be after the deferred changes.
func (fs *FS) cachedPage(ctx context.Context, dir fsapi.Ino, cookie uint64, attrs bool) (p page, ok bool) {
	c, d := &fs.cache, &fs.dirLease
	build := func() bool {
		d.mu.Lock() // a batch that is retired meanwhile would leave its inodes in neither place
		defer d.mu.Unlock()
		c.mu.Lock()
		defer c.mu.Unlock()
		entry := c.entries[dir]
		if entry == nil || d.backlog.newest[dir] != 0 || c.replacing.Load() != 0 {
			return false
		}
		first, ok := entry.indexAfter(cookie)
		if !ok || first == len(entry.listing) && !entry.listedAll {
			return false
		}
		end := min(first+maxEntries, len(entry.listing))
		p = page{list: make([]fsapi.Dirent, end-first), attrs: attrs, end: entry.listedAll && end == len(entry.listing), at: fs.o.Clock.Now()}
		for i, l := range entry.listing[first:end] {
			e := &p.list[i]
			*e = fsapi.Dirent{Name: l.name, Ino: l.ino, Type: l.typ, Cookie: l.cookie}
			if !attrs {
				continue
			}
			if n := d.inodeLocked(l.ino); n != nil {
				e.Attr = n.attr
			} else if child := c.entries[l.ino]; child != nil && !child.attrStale && d.backlog.newest[l.ino] == 0 {
				e.Attr = child.attr
			}
			if e.Attr.Ino == 0 && !isDots(l.name) { // a kernel does not use the attributes of those
				return false
			}
		}
		return true
	}
	listed := func() bool { return c.entries[dir] != nil && len(c.entries[dir].listing) > 0 }
	ok = c.underLease(ctx, listed) && build()
	return p, ok
}

// readDir makes an OpReadDir, under a lease unless the directory is contended, and caches the reply.
func (fs *FS) readDir(ctx context.Context, dir fsapi.Ino, q *message.ReadDir) (*message.Entries, error) {
	startSeq, wantLease := fs.cache.beginFill(dir)
	if q.WantLease = wantLease && (q.Cookie == 0 || q.Dir != 0); q.WantLease {
		q.Limit, q.SkipXattrs = max(q.Limit, leasedEntries), fs.cache.hasFreshXattrs(dir)
	}
	var m message.Entries
	if err := fs.call(ctx, message.OpReadDir, q, &m); err != nil {
		return nil, err
	}
	if q.WantLease && !m.Unannounced {
		fs.cache.fillListing(startSeq, dir, q, &m)
	}
	return &m, nil
}
