package meta

import (
	"hash/maphash"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Assert that the keys of one inode in one table form one kv key group.
var _ [kv.GroupPrefixLen]byte = [inoKeyLen]byte{}

// DefaultReadCacheBytes is the default of Options.ReadCacheBytes.
const DefaultReadCacheBytes = 8 << 20

// Sizes in bytes.
const (
	cachedXattrMax = 288 // name plus value; a plain S3 object's record needs half of this
	xattrSlotCost  = cachedXattrMax + 96
	direntCost     = 192 // without the name
	pageCost       = 256 // without the entries
)

// readCache caches small xattrs and directory pages for read-only transactions. Writers need not invalidate it: an
// entry is used only if kv confirms that its keys are unchanged. Safe for concurrent use.
type readCache struct {
	seed   maphash.Seed
	xattrs []atomic.Pointer[cachedXattr] // direct-mapped

	mu           sync.Mutex
	pages        map[pageKey]*dirPage // guarded by mu
	freeBytes    int                  // bytes left for pages; guarded by mu
	maxPageBytes int                  // largest cacheable page, in bytes
}

// cachedXattr is not changed once it is in the cache.
type cachedXattr struct {
	vol   fsapi.VolumeID
	ino   fsapi.Ino
	name  string
	value []byte // nil: the inode has none of that name
	mark  kv.CacheToken
}

type pageKey struct {
	vol   fsapi.VolumeID
	dir   fsapi.Ino
	after string
}

func newReadCache(bytes int) *readCache {
	pages := bytes / 4
	return &readCache{
		seed: maphash.MakeSeed(), xattrs: make([]atomic.Pointer[cachedXattr], max((bytes-pages)/xattrSlotCost, 1)),
		pages: map[pageKey]*dirPage{}, freeBytes: pages, maxPageBytes: pages / 8,
	}
}

// getPage returns a cached page, which may be stale, or nil.
func (c *readCache) getPage(k pageKey) *dirPage {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pages[k]
}

// putPage caches a page, evicting random ones as needed.
func (c *readCache) putPage(k pageKey, p *dirPage) {
	if p.bytes += pageCost + len(k.after) + cap(p.entries)*direntCost; p.bytes > c.maxPageBytes {
		return
	}
	k.after = strings.Clone(k.after) // it may be part of a request, or of another page
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropPage(k)
	for other := range c.pages {
		if c.freeBytes >= p.bytes {
			break
		}
		c.dropPage(other)
	}
	c.pages[k] = p
	c.freeBytes -= p.bytes
}

// dropPage REQUIRES c.mu.
func (c *readCache) dropPage(k pageKey) {
	if p := c.pages[k]; p != nil {
		c.freeBytes += p.bytes
		delete(c.pages, k)
	}
}

// cachedReads is one transaction's handle on the readCache.
type cachedReads struct {
	tx     *Tx
	marker kv.CacheValidator // nil disables the cache, as in an Update or a volume snapshot
	mark   kv.CacheToken
	xattr  string // the name that is asked for
	hash   uint64 // of the volume and that name
}

func (tx *Tx) cachedReads(xattr string) cachedReads {
	c := cachedReads{tx: tx, xattr: xattr, hash: maphash.String(tx.s.reads.seed, xattr)>>1 + uint64(tx.vol)*0x9e3779b9}
	if m, ok := tx.r.(kv.CacheValidator); ok {
		if c.mark, ok = m.CacheToken(); ok {
			c.marker = m
		}
	}
	return c
}

// unchanged reports whether the keys of an inode in a table are as they were at a mark.
func (c *cachedReads) unchanged(tab byte, ino fsapi.Ino, since kv.CacheToken) bool {
	c.tx.key = inoKey(c.tx.key, tab, c.tx.vol, ino)
	return c.marker != nil && c.marker.Unchanged(c.tx.key, since)
}

// slot maps consecutive inodes to distinct slots.
func (c *cachedReads) slot(ino fsapi.Ino) *atomic.Pointer[cachedXattr] {
	slots := c.tx.s.reads.xattrs
	return &slots[(c.hash+uint64(ino))%uint64(len(slots))]
}

// get returns an inode's cached xattr (nil if it has none), or false on a miss. The caller must not modify it.
func (c *cachedReads) get(ino fsapi.Ino) ([]byte, bool) {
	x := c.slot(ino).Load()
	if x == nil || x.ino != ino || x.vol != c.tx.vol || x.name != c.xattr || !c.unchanged(tabXattr, ino, x.mark) {
		return nil, false
	}
	return x.value, true
}

// put caches value, which must not be modified afterwards.
func (c *cachedReads) put(ino fsapi.Ino, value []byte) {
	if c.marker != nil && len(c.xattr)+len(value) <= cachedXattrMax {
		c.slot(ino).Store(&cachedXattr{vol: c.tx.vol, ino: ino, name: c.xattr, value: value, mark: c.mark})
	}
}

// CachedXattr is like Xattr, but uses the read cache.
func (tx *Tx) CachedXattr(ino fsapi.Ino, name string) ([]byte, error) {
	c := tx.cachedReads(name)
	value, ok := c.get(ino)
	if !ok {
		var err error
		if value, err = tx.storedXattr(ino, name); err != nil {
			return nil, err
		}
		c.put(ino, value)
	}
	if value == nil {
		return nil, errNoXattr(ino, name)
	}
	return append([]byte{}, value...), nil
}

// LastWrite returns an upper bound of the batch that stored in, capped at limit. Only a View of a writable engine's live
// tree can return less than limit.
func (tx *Tx) LastWrite(in *Inode, limit kv.Seq) kv.Seq {
	if v, ok := tx.r.(kv.CacheValidator); ok {
		tx.key = tx.recordKey(tx.key, in)
		if seq, ok := v.LastWrite(tx.key); ok {
			return min(seq, limit)
		}
	}
	return limit
}
