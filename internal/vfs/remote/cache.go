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
// An invalidation may overtake the reply that it outdates. So a caller takes a mark before its call, and fill ignores
// the reply for any inode that was invalidated after the mark.
type cache struct {
	fs *FS
	// replacing counts this FS's calls under way that may replace a file. The server reports that as a removal
	// and a new name, and the name must not be missing between the two.
	replacing atomic.Int32

	mu       sync.Mutex
	term     time.Duration     // of leases; 0: there are none; guarded by mu
	expiry   time.Duration     // by Options.Awake: when the lease ends; guarded by mu
	partial  bool              // listings may lack names that can be looked up; guarded by mu
	renewing bool              // in the background; guarded by mu
	seq      uint64            // counts invalidations; guarded by mu
	recent   [256]invalidation // ring of the last ones, by seq; guarded by mu
	resetSeq uint64            // seq when the cache was last cleared; guarded by mu
	nodes    map[fsapi.Ino]*cacheEntry
	bytes    int64 // of nodes' data; guarded by mu
	names    int   // of nodes; guarded by mu
}

type invalidation struct {
	ino fsapi.Ino
	at  time.Duration // by Options.Awake, for another client's change; 0: this FS made it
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
}

// Bounds of the cache. Options.Scale lowers the first three.
const (
	maxCachedInodes = 1 << 15
	maxCachedNames  = 1 << 17
	maxCachedBytes  = 32 << 20
	// smallFile is how large a file may be that is read when it is opened, in bytes.
	smallFile = 64 << 10
)

// contentionWindow is how long an inode is not cached after another client changed it, so that a frequent writer does
// not wait for an invalidation each time.
const contentionWindow = time.Second

func (c *cache) init(fs *FS) { c.fs, c.nodes = fs, map[fsapi.Ino]*cacheEntry{} }

// reset empties the cache, and sets the lease term of a new connection.
func (c *cache) reset(term time.Duration, partial bool) {
	c.mu.Lock()
	c.term, c.expiry, c.partial = term, 0, partial
	c.clearLocked()
	c.mu.Unlock()
	c.fs.cachedOpens.markStale(everyInode)
}

func (c *cache) clearLocked() {
	c.seq++
	c.resetSeq = c.seq
	clear(c.nodes)
	c.bytes, c.names = 0, 0
}

// mark returns the sequence number to pass to fill after a call, and whether the call should request a lease.
func (c *cache) mark(inos ...fsapi.Ino) (mark uint64, wanted bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.term == 0 {
		return 0, false
	}
	if c.contendedLocked(contentionWindow, inos) {
		return 0, false
	}
	return c.seq, true
}

// contendedLocked reports whether another client changed one of the inodes within window. REQUIRES c.mu.
func (c *cache) contendedLocked(window time.Duration, inos []fsapi.Ino) bool {
	now := c.fs.o.Awake()
	for n := c.seq; n > 0 && n+uint64(len(c.recent)) > c.seq; n-- {
		h := &c.recent[n%uint64(len(c.recent))]
		if h.at == 0 {
			continue
		}
		if now-h.at > window {
			break
		}
		if slices.Contains(inos, h.ino) {
			return true
		}
	}
	return false
}

// Disputed reports whether this FS takes no lease on an inode at present, because another client keeps changing it.
// Callers must not cache it either.
func (fs *FS) Disputed(ino fsapi.Ino) bool {
	c := &fs.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.term != 0 && c.contendedLocked(2*contentionWindow, []fsapi.Ino{ino}) // doubled, to cover a call without a lease at the end of the window
}

// fill updates an inode's entry from a reply, unless it was invalidated after mark. It evicts entries beyond the bounds.
func (c *cache) fill(mark uint64, ino fsapi.Ino, update func(*cacheEntry)) {
	if ino == 0 || ino >= fsapi.VirtualIno {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.term == 0 || c.changedSinceLocked(mark, ino) {
		return
	}
	k := c.nodes[ino]
	if k == nil {
		k = &cacheEntry{}
		c.nodes[ino] = k
	}
	c.bytes, c.names = c.bytes-int64(len(k.data)), c.names-len(k.names)
	if update(k); k.attr.Nlink == 0 { // no notice announces the final deletion
		k.attr = fsapi.Attr{}
	}
	c.bytes, c.names = c.bytes+int64(len(k.data)), c.names+len(k.names)
	for other := range c.nodes { // random eviction
		if part := max(float64(c.fs.o.Scale), 1.0/8); float64(len(c.nodes)) <= part*maxCachedInodes && float64(c.bytes) <= part*maxCachedBytes && float64(c.names) <= part*maxCachedNames {
			return
		}
		c.dropLocked(other)
	}
}

func (c *cache) dropLocked(ino fsapi.Ino) {
	if k := c.nodes[ino]; k != nil {
		c.bytes, c.names = c.bytes-int64(len(k.data)), c.names-len(k.names)
		delete(c.nodes, ino)
	}
}

// logInvalidationLocked keeps replies that are in flight from filling the inode's entry. REQUIRES c.mu.
func (c *cache) logInvalidationLocked(ino fsapi.Ino, at time.Duration) {
	if ino != 0 {
		c.seq++
		c.recent[c.seq%uint64(len(c.recent))] = invalidation{ino, at}
	}
}

// applyChange applies a change notice. own means that this FS made the change.
func (c *cache) applyChange(m *fsapi.Change, own bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.term == 0:
	case m.Kind == fsapi.ChangeUnknown:
		c.clearLocked()
	case own:
		c.applyOwnChangeLocked(m)
	default:
		now := c.fs.o.Awake()
		for _, ino := range [...]fsapi.Ino{m.Ino, m.Dir, m.FromDir} {
			c.invalidateLocked(ino, now)
		}
	}
}

// applyOwnChangeLocked updates cached directories in place, which is safe because notices come in the server's order.
// REQUIRES c.mu.
func (c *cache) applyOwnChangeLocked(m *fsapi.Change) {
	for _, ino := range [...]fsapi.Ino{m.Ino, m.Dir, m.FromDir} {
		if ino == m.Ino && m.Kind == fsapi.ChangeCreate && m.Type == fsapi.TypeDirectory {
			continue // it is new: see fillCreated
		}
		c.logInvalidationLocked(ino, 0)
		if k := c.nodes[ino]; k != nil {
			k.attr = fsapi.Attr{}
			if ino == m.Ino {
				k.parent = nil
			}
		}
	}
	switch m.Kind {
	case fsapi.ChangeCreate:
		c.setNameLocked(m.Dir, m.Name, m.Ino)
	case fsapi.ChangeRemove:
		c.setNameLocked(m.Dir, m.Name, 0)
	case fsapi.ChangeRename: // an exchange is reported as two renames
		c.forgetNameLocked(m.FromDir, m.From)
		c.forgetNameLocked(m.Dir, m.Name)
	default:
		c.dropLocked(m.Ino)
	}
}

func (c *cache) setNameLocked(dir fsapi.Ino, name string, ino fsapi.Ino) {
	k := c.nodes[dir]
	if k == nil || k.names == nil {
		return
	}
	if _, ok := k.names[name]; !ok {
		c.names++
	}
	k.names[name] = ino
}

func (c *cache) forgetNameLocked(dir fsapi.Ino, name string) {
	k := c.nodes[dir]
	if k == nil {
		return
	}
	if _, ok := k.names[name]; ok {
		c.names--
		delete(k.names, name)
	}
	k.complete = false
}

// invalidateLocked drops an inode's entry, and the replies in flight for it. at is invalidation.at. REQUIRES c.mu.
func (c *cache) invalidateLocked(ino fsapi.Ino, at time.Duration) {
	c.logInvalidationLocked(ino, at)
	c.dropLocked(ino)
}

// fillAfterWrite invalidates a written inode, and caches the result unless another change intervened since mark. data
// is the whole content, or nil.
func (c *cache) fillAfterWrite(mark uint64, a *fsapi.Attr, data []byte) {
	c.mu.Lock()
	alone := c.term != 0 && !c.changedSinceLocked(mark, a.Ino)
	c.invalidateLocked(a.Ino, 0)
	now := c.seq // later invalidations count
	c.mu.Unlock()
	if alone {
		c.fill(now, a.Ino, func(k *cacheEntry) { k.attr, k.attrStale, k.data, k.version = *a, false, data, a.ContentVersion() })
	}
}

// fillAfterCommit updates an inode after a commit, which may lower its Used. a is nil if unknown.
func (c *cache) fillAfterCommit(mark uint64, ino fsapi.Ino, a *fsapi.Attr) {
	if a == nil || a.Ino == 0 {
		c.invalidate(c.fs.ctx, ino, afterCommit)
		return
	}
	c.fill(mark, ino, func(k *cacheEntry) {
		if k.attr, k.attrStale = *a, false; int64(len(k.data)) != a.Size {
			k.data = nil
		}
	})
}

// changedSinceLocked reports whether an inode may have changed after a mark. REQUIRES c.mu.
func (c *cache) changedSinceLocked(mark uint64, ino fsapi.Ino) bool {
	if mark < c.resetSeq || c.seq-mark > uint64(len(c.recent)) {
		return true
	}
	for n := mark + 1; n <= c.seq; n++ {
		if c.recent[n%uint64(len(c.recent))].ino == ino {
			return true
		}
	}
	return false
}

// enabled reports whether the server gives leases.
func (c *cache) enabled() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.term != 0
}

// fillDirAttrs caches the attributes that came with a change notice.
func (c *cache) fillDirAttrs(list []fsapi.Attr) {
	for n := range list {
		c.mu.Lock()
		mark := c.seq
		c.mu.Unlock()
		c.fill(mark, list[n].Ino, func(k *cacheEntry) { k.attr, k.attrStale = list[n], false })
	}
}

// atimeIsCurrent reports whether reading leaves the atime as it is (relatime in mount(8)).
func atimeIsCurrent(a *fsapi.Attr, now time.Time) bool {
	return a.Atime.After(a.Mtime) && a.Atime.After(a.Ctime) && now.Sub(a.Atime) < 23*time.Hour
}

// extendLease renews the lease after a reply on the control connection.
func (c *cache) extendLease(sentAt time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.term != 0 {
		c.expiry = max(c.expiry, sentAt+c.term)
	}
}

// underLease calls hit with c.mu held, and reports whether it returned true under a valid lease. It renews an expired
// lease first, and a half-expired one in the background.
func (c *cache) underLease(ctx context.Context, hit func() bool) bool {
	for range 2 {
		c.mu.Lock()
		if c.term == 0 || !hit() {
			c.mu.Unlock()
			return false
		}
		left := c.expiry - c.fs.o.Awake()
		soon := left < c.term/2 && !c.renewing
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
		if k := c.nodes[ino]; k != nil {
			a = k.attr
			return a.Ino != 0 && !k.attrStale
		}
		return false
	})
	return a, ok
}

func (c *cache) parent(ctx context.Context, ino fsapi.Ino) (p *message.DirName, ok bool) {
	ok = c.underLease(ctx, func() bool {
		if k := c.nodes[ino]; k != nil {
			p = k.parent
			return p != nil
		}
		return false
	})
	return p, ok
}

// skipsPermissionCheck reports whether a caller can be served without the server's permission check.
func skipsPermissionCheck(c *fsapi.Cred) bool { return c.Checked || c.Uid == 0 }

// lookup returns the cached result of a Lookup, if ok. It checks no permissions.
func (c *cache) lookup(ctx context.Context, dir fsapi.Ino, name string) (a fsapi.Attr, err error, ok bool) {
	if !validName(name) || dir == fsapi.RootIno && name == vfs.VirtualName {
		return a, nil, false
	}
	ok = c.underLease(ctx, func() bool {
		d := c.nodes[dir]
		if d == nil {
			return false
		}
		ino, named := d.names[name]
		if ino == 0 {
			err = errNoName(dir, name)
			return (named || d.complete) && c.replacing.Load() == 0
		}
		if err = nil; c.nodes[ino] == nil {
			return false
		}
		a = c.nodes[ino].attr
		return a.Ino != 0 && !c.nodes[ino].attrStale
	})
	return a, err, ok
}

// peekName returns the cached inode of a name, 0 if it does not exist, without checking the lease.
func (c *cache) peekName(dir fsapi.Ino, name string) (ino fsapi.Ino, known bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	d := c.nodes[dir]
	if d == nil {
		return 0, false
	}
	ino, known = d.names[name]
	return ino, known || d.complete
}

func (c *cache) fillLookup(mark uint64, dir fsapi.Ino, name string, a *fsapi.Attr, err error) {
	if name == "." || name == ".." || err != nil && fsapi.KindOf(err) != fsapi.NotExist || dir == fsapi.RootIno && name == vfs.VirtualName {
		return
	}
	c.fill(mark, dir, func(k *cacheEntry) { k.setName(name, a.Ino) })
	if err == nil {
		c.fill(mark, a.Ino, func(k *cacheEntry) { k.attr, k.attrStale = *a, false })
	}
}

func (k *cacheEntry) setName(name string, ino fsapi.Ino) {
	if k.names == nil {
		k.names = map[string]fsapi.Ino{}
	}
	k.names[name] = ino
}

// fillCreated caches a new inode. A new directory is known to be empty.
func (c *cache) fillCreated(mark uint64, a *fsapi.Attr) {
	c.fill(mark, a.Ino, func(k *cacheEntry) {
		if k.attr, k.attrStale = *a, false; a.Type == fsapi.TypeDirectory {
			k.names, k.complete = map[string]fsapi.Ino{}, true
		}
	})
}

// fillListing caches the first entries of a directory. end means that there are no more.
func (c *cache) fillListing(mark uint64, dir fsapi.Ino, list []fsapi.Dirent, end bool) {
	names := make(map[string]fsapi.Ino, len(list))
	for i := range list {
		e := &list[i]
		if e.Name == "." || e.Name == ".." {
			continue
		}
		if names[e.Name] = e.Ino; e.Attr.Ino != 0 {
			c.fill(mark, e.Ino, func(k *cacheEntry) { k.attr, k.attrStale = e.Attr, false })
		}
	}
	c.fill(mark, dir, func(k *cacheEntry) {
		if end && !c.partial {
			k.names, k.complete = names, true
			return
		}
		for name, ino := range names {
			k.setName(name, ino)
		}
	})
}
