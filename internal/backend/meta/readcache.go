package meta

import (
	"hash/maphash"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// The keys of one inode in one table are a group of kv.
var _ [kv.GroupLen]byte = [inoKeyLen]byte{}

// DefaultReadCache is the default of Options.ReadCache.
const DefaultReadCache = 8 << 20

// Sizes in bytes.
const (
	cachedXattrMax = 288 // of a name and a value; the record of a plain S3 object has half of it
	xattrSlotCost  = cachedXattrMax + 96
	direntCost     = 192 // without the name
	pageCost       = 256 // without the entries
)

// readCache keeps small extended attributes and pages of directories that views have read. No writer
// has to know of it: an entry is used only where kv says that its keys are unchanged. Safe for concurrent use.
type readCache struct {
	seed   maphash.Seed
	xattrs []atomic.Pointer[cachedXattr] // one displaces another of the same slot

	mu    sync.Mutex
	pages map[pageKey]*dirPage // guarded by mu
	room  int                  // bytes left for pages; guarded by mu
	most  int                  // bytes of one page
}

// cachedXattr is not changed once it is in the cache.
type cachedXattr struct {
	vol   fsapi.VolumeID
	ino   fsapi.Ino
	name  string
	value []byte // nil: the inode has none of that name
	mark  kv.Mark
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
		pages: map[pageKey]*dirPage{}, room: pages, most: pages / 8,
	}
}

// page is the one that was kept last for a key, current or not; nil: there is none.
func (c *readCache) page(k pageKey) *dirPage {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.pages[k]
}

// keepPage displaces random pages to make room.
func (c *readCache) keepPage(k pageKey, p *dirPage) {
	if p.bytes += pageCost + len(k.after) + cap(p.entries)*direntCost; p.bytes > c.most {
		return
	}
	k.after = strings.Clone(k.after) // it may be part of a request, or of another page
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dropPage(k)
	for other := range c.pages {
		if c.room >= p.bytes {
			break
		}
		c.dropPage(other)
	}
	c.pages[k] = p
	c.room -= p.bytes
}

// dropPage REQUIRES c.mu.
func (c *readCache) dropPage(k pageKey) {
	if p := c.pages[k]; p != nil {
		c.room += p.bytes
		delete(c.pages, k)
	}
}

// cachedReads is the cache as one transaction may use it.
type cachedReads struct {
	tx     *Tx
	marker kv.Marker // nil: it may not, as in an Update or a snapshot
	mark   kv.Mark
	xattr  string // the name that is asked for
	hash   uint64 // of the volume and that name
}

func (tx *Tx) cachedReads(xattr string) cachedReads {
	c := cachedReads{tx: tx, xattr: xattr, hash: maphash.String(tx.s.reads.seed, xattr)>>1 + uint64(tx.vol)*0x9e3779b9}
	if m, ok := tx.r.(kv.Marker); ok {
		if c.mark, ok = m.Mark(); ok {
			c.marker = m
		}
	}
	return c
}

// unchanged reports whether the keys of an inode in a table are as they were at a mark.
func (c *cachedReads) unchanged(tab byte, ino fsapi.Ino, since kv.Mark) bool {
	c.tx.key = inoKey(c.tx.key, tab, c.tx.vol, ino)
	return c.marker != nil && c.marker.Unchanged(c.tx.key, since)
}

// slot gives inodes that were made one after the other a slot each.
func (c *cachedReads) slot(ino fsapi.Ino) *atomic.Pointer[cachedXattr] {
	slots := c.tx.s.reads.xattrs
	return &slots[(c.hash+uint64(ino))%uint64(len(slots))]
}

// get is the attribute of an inode, which must not be changed; nil: it has none. False: it must be read.
func (c *cachedReads) get(ino fsapi.Ino) ([]byte, bool) {
	x := c.slot(ino).Load()
	if x == nil || x.ino != ino || x.vol != c.tx.vol || x.name != c.xattr || !c.unchanged(tabXattr, ino, x.mark) {
		return nil, false
	}
	return x.value, true
}

// keep takes what was read of an inode. Nobody changes value from then on.
func (c *cachedReads) keep(ino fsapi.Ino, value []byte) {
	if c.marker != nil && len(c.xattr)+len(value) <= cachedXattrMax {
		c.slot(ino).Store(&cachedXattr{vol: c.tx.vol, ino: ino, name: c.xattr, value: value, mark: c.mark})
	}
}

// CachedXattr is Xattr, from memory where it has not changed since it was last read so.
func (tx *Tx) CachedXattr(ino fsapi.Ino, name string) ([]byte, error) {
	c := tx.cachedReads(name)
	value, ok := c.get(ino)
	if !ok {
		var err error
		if value, err = tx.storedXattr(ino, name); err != nil {
			return nil, err
		}
		c.keep(ino, value)
	}
	if value == nil {
		return nil, errNoXattr(ino, name)
	}
	return append([]byte{}, value...), nil
}
