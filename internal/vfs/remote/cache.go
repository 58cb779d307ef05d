package remote

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// cache holds attributes, names and small files under the server's cache leases. Invariant: a hit is as current as a
// reply from the server, because the server waits for this client's invalidation before it acknowledges another's
// change. If the lease has expired, a lookup renews it first, which delivers all pending invalidations.
//
// An invalidation may overtake the reply that it outdates. So a caller gets a sequence number from beginFill before its
// call, and fill ignores the reply for any inode that was invalidated since.
type cache struct {
	fs *FS
	// replacing counts this FS's calls under way that may replace a file. The server reports that as a removal
	// and a new name, and the name must not be missing between the two.
	replacing atomic.Int32

	mu               sync.Mutex
	leaseDuration    time.Duration     // 0: the server grants no leases; guarded by mu
	expiry           time.Duration     // by Options.SinceBoot: when the lease ends; guarded by mu
	listingsFiltered bool              // listings may lack names that can be looked up; guarded by mu
	renewing         bool              // in the background; guarded by mu
	seq              uint64            // counts invalidations; guarded by mu
	recent           [256]invalidation // ring of the last ones, by seq; guarded by mu
	resetSeq         uint64            // seq when the cache was last cleared; guarded by mu
	entries          map[fsapi.Ino]*cacheEntry
	bytes            int64 // of file data in entries; guarded by mu
	names            int   // in entries; guarded by mu
}

type invalidation struct {
	ino fsapi.Ino
	at  time.Duration // by Options.SinceBoot, for another client's change; 0: this FS made it
	// scope is leaseNames for a change of a directory's entries, which leaves its permissions leased.
	scope leaseScope
}

// leaseScope is the part of an inode that an invalidation or a reply is about.
type leaseScope uint8

const (
	leaseNames       leaseScope = 1 << iota // entries, times, size and content
	leasePermissions                        // mode, owner and extended attributes
	leaseAll         = leaseNames | leasePermissions
)

func (h *invalidation) affects(ino fsapi.Ino, scope leaseScope) bool {
	return h.ino == ino && h.scope&scope != 0
}

// listedName is an entry of a cached listing.
type listedName struct {
	name   string
	ino    fsapi.Ino
	typ    fsapi.FileType
	cookie uint64
}

// cacheEntry is the cached state of an inode.
type cacheEntry struct {
	attr      fsapi.Attr           // Ino is 0 where it is not known
	attrStale bool                 // attr may have an old atime, or an old Used
	data      []byte               // all bytes of a file; nil: not known
	version   fsapi.ContentVersion // of data
	names     map[string]fsapi.Ino
	complete  bool             // names has every entry of the directory
	parent    *message.DirName // the result of Parent; nil: not cached
	listing   []listedName     // the first entries of the directory, in the server's order
	listedAll bool             // listing has them all
	// xattrsFreshUntil is the Options.SinceBoot until which a new listing skips the extended attributes of the entries.
	xattrsFreshUntil time.Duration

	// These need only the lease on the permissions.
	xattrs *message.Xattrs // immutable; nil: not known
	busy   *busyDir        // nil: this FS does not share the directory with other writers

	walk walkHint
}

// Bounds of the cache. Options.MemoryScale lowers the first three.
const (
	maxCachedInodes = 1 << 15
	maxCachedNames  = 1 << 17
	maxCachedBytes  = 32 << 20
	// smallFileBytes is how large a file may be that is read when it is opened, in bytes.
	smallFileBytes = 64 << 10
)

// contentionWindow is how long an inode is not cached after another client changed it, so that a frequent writer does
// not wait for an invalidation each time.
const contentionWindow = time.Second

func (c *cache) init(fs *FS) { c.fs, c.entries = fs, map[fsapi.Ino]*cacheEntry{} }

// reset empties the cache, and sets the lease duration of a new connection.
func (c *cache) reset(leaseDuration time.Duration, listingsFiltered bool) {
	c.mu.Lock()
	c.leaseDuration, c.expiry, c.listingsFiltered = leaseDuration, 0, listingsFiltered
	c.clearLocked()
	c.mu.Unlock()
	c.fs.cachedOpens.markStale(everyInode)
}

func (c *cache) clearLocked() {
	c.seq++
	c.resetSeq = c.seq
	clear(c.entries)
	c.bytes, c.names = 0, 0
}

// beginFill returns the sequence number to pass to fill after a call, and whether the call should request a lease.
func (c *cache) beginFill(inos ...fsapi.Ino) (startSeq uint64, wantLease bool) {
	return c.beginFillOf(leaseAll, inos...)
}

// beginFillOf is beginFill for a part of the inodes.
func (c *cache) beginFillOf(scope leaseScope, inos ...fsapi.Ino) (startSeq uint64, wantLease bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leaseDuration == 0 {
		return 0, false
	}
	if c.contendedLocked(contentionWindow, scope, inos...) {
		return 0, false
	}
	return c.seq, true
}

// contendedLocked reports whether another client changed one of the inodes within window. REQUIRES c.mu.
func (c *cache) contendedLocked(window time.Duration, scope leaseScope, inos ...fsapi.Ino) bool {
	now := c.fs.o.SinceBoot()
	for n := c.seq; n > 0 && n+uint64(len(c.recent)) > c.seq; n-- {
		h := &c.recent[n%uint64(len(c.recent))]
		if h.at == 0 {
			continue
		}
		if now-h.at > window {
			break
		}
		if h.scope&scope != 0 && slices.Contains(inos, h.ino) {
			return true
		}
	}
	return false
}

// Contended reports whether this FS takes no lease on an inode at present, because another client keeps changing it.
// Callers must not cache it either.
func (fs *FS) Contended(ino fsapi.Ino) bool {
	c := &fs.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leaseDuration != 0 && c.contendedLocked(2*contentionWindow, leaseAll, ino) // doubled, to cover a call without a lease at the end of the window
}

// fill updates an inode's entry from a reply, unless it was invalidated after startSeq. It evicts entries beyond the bounds.
func (c *cache) fill(startSeq uint64, ino fsapi.Ino, update func(*cacheEntry)) {
	c.fillPart(startSeq, leaseAll, ino, update)
}

// fillPart is fill for a reply about a part of the inode.
func (c *cache) fillPart(startSeq uint64, scope leaseScope, ino fsapi.Ino, update func(*cacheEntry)) {
	if ino == 0 || ino >= fsapi.FirstVirtualIno {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leaseDuration == 0 || c.changedSinceLocked(startSeq, scope, ino) {
		return
	}
	entry := c.entries[ino]
	if entry == nil {
		entry = &cacheEntry{}
		c.entries[ino] = entry
	}
	c.bytes, c.names = c.bytes-int64(len(entry.data)), c.names-len(entry.names)
	if update(entry); entry.attr.Nlink == 0 { // no notice announces the final deletion
		entry.attr = fsapi.Attr{}
	}
	c.bytes, c.names = c.bytes+int64(len(entry.data)), c.names+len(entry.names)
	c.evictLocked()
}

// evictLocked drops random entries beyond the bounds, or only their data if that is enough. REQUIRES c.mu.
func (c *cache) evictLocked() {
	part := max(float64(c.fs.o.MemoryScale), 1.0/8)
	for ino, entry := range c.entries {
		switch {
		case float64(len(c.entries)) > part*maxCachedInodes || float64(c.names) > part*maxCachedNames:
			c.dropLocked(ino)
		case float64(c.bytes) > part*maxCachedBytes:
			c.bytes, entry.data = c.bytes-int64(len(entry.data)), nil
		default:
			return
		}
	}
}

func (c *cache) dropLocked(ino fsapi.Ino) {
	if entry := c.entries[ino]; entry != nil {
		c.bytes, c.names = c.bytes-int64(len(entry.data)), c.names-len(entry.names)
		delete(c.entries, ino)
	}
}

// logInvalidationLocked keeps replies that are in flight from filling the inode's entry. REQUIRES c.mu.
func (c *cache) logInvalidationLocked(ino fsapi.Ino, scope leaseScope, at time.Duration) {
	if ino != 0 {
		c.seq++
		c.recent[c.seq%uint64(len(c.recent))] = invalidation{ino, at, scope}
	}
}

// applyChange applies a change notice. own means that this FS made the change.
func (c *cache) applyChange(m *fsapi.Change, own bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.leaseDuration == 0:
	case m.Kind == fsapi.ChangeUnknown:
		c.clearLocked()
	case own:
		c.applyOwnChangeLocked(m)
	default:
		now := c.fs.o.SinceBoot()
		c.invalidateLocked(m.Ino, now)
		c.invalidateNamesLocked(m.Dir, now)
		c.invalidateNamesLocked(m.FromDir, now)
	}
}

// invalidateNamesLocked is invalidateLocked that keeps what the lease on the permissions covers. REQUIRES c.mu.
func (c *cache) invalidateNamesLocked(dir fsapi.Ino, at time.Duration) {
	c.logInvalidationLocked(dir, leaseNames, at)
	if entry := c.entries[dir]; entry != nil {
		c.names -= len(entry.names)
		*entry = cacheEntry{xattrs: entry.xattrs, busy: entry.busy, walk: entry.walk}
	}
}

// applyOwnChangeLocked updates cached directories in place, which is safe because notices come in the server's order.
// REQUIRES c.mu.
func (c *cache) applyOwnChangeLocked(m *fsapi.Change) {
	for _, ino := range [...]fsapi.Ino{m.Ino, m.Dir, m.FromDir} {
		if ino == m.Ino && m.Kind == fsapi.ChangeCreate && m.Type == fsapi.TypeDirectory {
			continue // it is new: see fillCreated
		}
		scope := leaseNames
		if ino == m.Ino {
			scope = leaseAll
		}
		c.logInvalidationLocked(ino, scope, 0)
		entry := c.entries[ino]
		if entry == nil {
			continue
		}
		entry.attr, entry.listing, entry.listedAll = fsapi.Attr{}, nil, false
		if ino == m.Ino {
			entry.parent, entry.xattrs = nil, nil
		}
		if ino == m.Ino || m.Kind != fsapi.ChangeCreate || m.Type != fsapi.TypeRegular {
			entry.busy = nil
		}
	}
	switch m.Kind {
	case fsapi.ChangeCreate:
		c.setNameLocked(m.Dir, m.Name, m.Ino)
	case fsapi.ChangeRemove:
		c.setNameLocked(m.Dir, m.Name, 0)
		c.dropLocked(m.Ino) // or deleted files would fill the cache, and displace live ones
	case fsapi.ChangeRename: // an exchange is reported as two renames
		c.forgetNameLocked(m.FromDir, m.From)
		c.forgetNameLocked(m.Dir, m.Name)
	default:
		c.dropLocked(m.Ino)
	}
}

func (c *cache) setNameLocked(dir fsapi.Ino, name string, ino fsapi.Ino) {
	entry := c.entries[dir]
	if entry == nil || entry.names == nil {
		return
	}
	if _, ok := entry.names[name]; !ok {
		c.names++
	}
	entry.names[name] = ino
}

func (c *cache) forgetNameLocked(dir fsapi.Ino, name string) {
	entry := c.entries[dir]
	if entry == nil {
		return
	}
	if _, ok := entry.names[name]; ok {
		c.names--
		delete(entry.names, name)
	}
	entry.complete = false
}

// invalidateLocked drops an inode's entry, and the replies in flight for it. at is invalidation.at. REQUIRES c.mu.
func (c *cache) invalidateLocked(ino fsapi.Ino, at time.Duration) {
	c.logInvalidationLocked(ino, leaseAll, at)
	c.dropLocked(ino)
}

// fillAfterWrite invalidates a written inode, and caches the result unless another change intervened since startSeq.
// data is the whole content, or nil.
func (c *cache) fillAfterWrite(startSeq uint64, a *fsapi.Attr, data []byte) {
	c.mu.Lock()
	alone := c.leaseDuration != 0 && !c.changedSinceLocked(startSeq, leaseAll, a.Ino)
	c.invalidateLocked(a.Ino, 0)
	now := c.seq // later invalidations count
	c.mu.Unlock()
	if alone {
		c.fill(now, a.Ino, func(entry *cacheEntry) {
			entry.attr, entry.attrStale, entry.data, entry.version = *a, false, data, a.ContentVersion()
		})
	}
}

// fillAfterCommit updates an inode after a commit, which may lower its Used. a is nil if unknown.
func (c *cache) fillAfterCommit(startSeq uint64, ino fsapi.Ino, a *fsapi.Attr) {
	if a == nil || a.Ino == 0 {
		c.invalidate(c.fs.ctx, ino, afterCommit)
		return
	}
	c.fill(startSeq, ino, func(entry *cacheEntry) {
		if entry.attr, entry.attrStale = *a, false; int64(len(entry.data)) != a.Size {
			entry.data = nil
		}
	})
}

// changedSinceLocked reports whether an inode may have changed after startSeq. REQUIRES c.mu.
func (c *cache) changedSinceLocked(startSeq uint64, scope leaseScope, ino fsapi.Ino) bool {
	if startSeq < c.resetSeq || c.seq-startSeq > uint64(len(c.recent)) {
		return true
	}
	for n := startSeq + 1; n <= c.seq; n++ {
		if c.recent[n%uint64(len(c.recent))].affects(ino, scope) {
			return true
		}
	}
	return false
}

// enabled reports whether the server gives leases.
func (c *cache) enabled() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leaseDuration != 0
}

// fillDirAttrs caches the attributes that came with a change notice.
func (c *cache) fillDirAttrs(list []fsapi.Attr) {
	for n := range list {
		c.mu.Lock()
		startSeq := c.seq
		c.mu.Unlock()
		c.fill(startSeq, list[n].Ino, func(entry *cacheEntry) { entry.attr, entry.attrStale = list[n], false })
	}
}

// atimeIsCurrent reports whether a read leaves the atime unchanged under relatime (mount(8)), with an hour's margin.
func atimeIsCurrent(a *fsapi.Attr, now time.Time) bool {
	return a.Atime.After(a.Mtime) && a.Atime.After(a.Ctime) && now.Sub(a.Atime) < 23*time.Hour
}

// extendLease renews the lease after a reply on the control connection.
func (c *cache) extendLease(sentAt time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.leaseDuration != 0 {
		c.expiry = max(c.expiry, sentAt+c.leaseDuration)
	}
}

// underLease calls hit with c.mu held, and reports whether it returned true under a valid lease. It renews an expired
// lease first, and a half-expired one in the background.
func (c *cache) underLease(ctx context.Context, hit func() bool) bool {
	for range 2 {
		c.mu.Lock()
		if c.leaseDuration == 0 || !hit() {
			c.mu.Unlock()
			return false
		}
		left := c.expiry - c.fs.o.SinceBoot()
		soon := left < c.leaseDuration/2 && !c.renewing
		if soon && left > 0 {
			c.renewing = true
			c.fs.running.Go(func() {
				_ = c.renew(c.fs.ctx) // else the next caller does it
				c.mu.Lock()
				defer c.mu.Unlock()
				c.renewing = false
			})
		}
		c.mu.Unlock()
		if left > 0 {
			return true
		}
		if c.renew(ctx) != nil {
			return false
		}
	}
	return false
}

func (c *cache) renew(ctx context.Context) error {
	return c.fs.call(ctx, message.OpRenew, &message.Empty{}, &message.Empty{})
}

func (c *cache) attr(ctx context.Context, ino fsapi.Ino) (a fsapi.Attr, ok bool) {
	ok = c.underLease(ctx, func() bool {
		if entry := c.entries[ino]; entry != nil {
			a = entry.attr
			return a.Ino != 0 && !entry.attrStale
		}
		return false
	})
	return a, ok
}

func (c *cache) parent(ctx context.Context, ino fsapi.Ino) (p *message.DirName, ok bool) {
	ok = c.underLease(ctx, func() bool {
		if entry := c.entries[ino]; entry != nil {
			if p = entry.parent; p == nil {
				p = c.listedNameLocked(ino, entry)
			}
			return p != nil
		}
		return false
	})
	return p, ok
}

// skipsPermissionCheck reports whether a caller can be served without the server's permission check.
func skipsPermissionCheck(c *fsapi.Cred) bool { return c.KernelChecked || c.Uid == 0 }

// isMount reports whether a caller is a kernel, which asks for the same listings and extended attributes again and again.
func isMount(c *fsapi.Cred) bool {
	return c.KernelChecked && c.Door.Role == fsapi.RoleMount && c.Client == 0
}

// lookup returns the cached result of a Lookup, if ok. It checks no permissions.
func (c *cache) lookup(ctx context.Context, dir fsapi.Ino, name string) (a fsapi.Attr, err error, ok bool) {
	if !validName(name) || isVirtualName(dir, name) {
		return a, nil, false
	}
	ok = c.underLease(ctx, func() bool {
		d := c.entries[dir]
		if d == nil {
			return false
		}
		ino, named := d.names[name]
		if ino == 0 {
			err = errNoName(dir, name)
			return (named || d.complete) && c.replacing.Load() == 0
		}
		if err = nil; c.entries[ino] == nil {
			return false
		}
		a, c.entries[ino].walk.dir = c.entries[ino].attr, dir
		return a.Ino != 0 && !c.entries[ino].attrStale
	})
	return a, err, ok
}

func isVirtualName(dir fsapi.Ino, name string) bool {
	return dir == fsapi.RootIno && name == vfs.VirtualName
}

// peekName returns the cached inode of a name, 0 if it does not exist, without checking the lease.
func (c *cache) peekName(dir fsapi.Ino, name string) (ino fsapi.Ino, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.entries[dir]
	if d == nil {
		return 0, false
	}
	ino, known = d.names[name]
	return ino, known || d.complete
}

func (c *cache) fillLookup(startSeq uint64, dir fsapi.Ino, name string, a *fsapi.Attr, err error) {
	if name == "." || name == ".." || err != nil && fsapi.KindOf(err) != fsapi.NotExist || isVirtualName(dir, name) {
		return
	}
	c.fill(startSeq, dir, func(entry *cacheEntry) { entry.setName(name, a.Ino) })
	if err == nil {
		c.fill(startSeq, a.Ino, func(entry *cacheEntry) { entry.attr, entry.attrStale, entry.walk.dir = *a, false, dir })
	}
}

func (entry *cacheEntry) setName(name string, ino fsapi.Ino) {
	if entry.names == nil {
		entry.names = map[string]fsapi.Ino{}
	}
	entry.names[name] = ino
}

// fillCreated caches a new inode. A new directory is known to be empty.
func (c *cache) fillCreated(startSeq uint64, a *fsapi.Attr) {
	c.fill(startSeq, a.Ino, func(entry *cacheEntry) {
		if entry.attr, entry.attrStale = *a, false; a.Type == fsapi.TypeDirectory {
			entry.names, entry.complete = map[string]fsapi.Ino{}, true
		}
	})
}
