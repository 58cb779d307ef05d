package offline

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// cache holds the folders that are marked for offline use, and the listings of their ancestors. Each listing
// and each version of a file is one local file, which gets its name only when it is complete. The server has
// everything in the cache, so any part may be deleted. It is safe for concurrent use.
type cache struct {
	dir    Dir
	cred   *fsapi.Cred
	wakeup chan struct{} // capacity 1

	mu       sync.Mutex // guards all below
	top      top
	listings map[fsapi.Ino]*listing
	nodes    map[fsapi.Ino]*node // the entries of listings
	contents map[string]int64    // sizes by contentName
	bytes    int64               // their sum

	dirty     map[fsapi.Ino]bool // changed since the last pass began
	allDirty  bool
	inPass    bool
	requested chan struct{} // closed after the next pass; nil if no caller waits for one

	passes       uint64                  // number of refresh passes begun
	moved        map[vfs.HardLink]uint64 // names that are stale in their listings, with the value of passes when noted
	movedUnsaved bool

	folders []api.OfflineFolder // as of the last pass
	limit   int64
}

// top holds the data with which the mount point answers stat and statfs while offline. It is stored with gob.
type top struct {
	Root      node
	StatFS    fsapi.StatFS
	Refreshed time.Time
}

const (
	topName       = "top"
	listingPrefix = "d"
	contentPrefix = "f"
)

func listingName(ino fsapi.Ino) string { return fmt.Sprint(listingPrefix, uint64(ino)) }

func contentName(a *fsapi.Attr) string {
	return fmt.Sprintf("%s%d-%x-%x-%d", contentPrefix, uint64(a.Ino), a.Btime.UnixNano(), a.ContentVersion(), a.Size)
}

func (c *cache) path(name string) string { return filepath.Join(c.dir.join(cacheName), name) }

// init makes an empty cache, which is all that a hard mount has.
func (c *cache) init() {
	c.wakeup = make(chan struct{}, 1)
	c.listings = map[fsapi.Ino]*listing{}
	c.nodes = map[fsapi.Ino]*node{}
	c.contents = map[string]int64{}
	c.dirty = map[fsapi.Ino]bool{}
	c.allDirty = true
}

// load reads the cache that earlier mounts left. It skips damaged files, which the next pass fetches again.
func (c *cache) load(dir Dir, cred *fsapi.Cred) {
	c.dir, c.cred = dir, cred
	if loadRecord(c.path(topName), &c.top) != nil {
		c.top = top{Root: node{Attr: fsapi.Attr{
			Ino: fsapi.RootIno, Type: fsapi.TypeDirectory, Mode: 0o700, Uid: cred.Uid, Gid: cred.Gid, Nlink: 2, Mtime: time.Now(),
		}}}
	}
	c.loadMoved()
	entries, _ := os.ReadDir(c.path("")) // on failure the cache starts empty
	for _, e := range entries {
		l := &listing{}
		if strings.HasPrefix(e.Name(), listingPrefix) && loadRecord(c.path(e.Name()), l) == nil && e.Name() == listingName(l.Ino) {
			c.setListingLocked(l)
		} else if info, err := e.Info(); err == nil && strings.HasPrefix(e.Name(), contentPrefix) {
			c.contents[e.Name()] = info.Size()
			c.bytes += info.Size()
		} else if e.Name() != topName && e.Name() != movedName {
			_ = os.Remove(c.path(e.Name())) // it only takes space
		}
	}
}

func (c *cache) setListingLocked(l *listing) {
	c.listings[l.Ino] = l
	for _, n := range l.Entries {
		c.nodes[n.Attr.Ino] = n
	}
}

// node returns nil if the inode is not cached.
func (c *cache) node(ino fsapi.Ino) *node {
	c.mu.Lock()
	defer c.mu.Unlock()
	if ino == fsapi.RootIno {
		return new(c.top.Root)
	}
	return c.nodes[ino]
}

// listing returns nil if the directory is not cached.
func (c *cache) listing(ino fsapi.Ino) *listing {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.listings[ino]
}

// lookup serves vfs.FS.Lookup from the cache. It returns vfs.ErrAway if the directory is not cached or the
// name is known to be stale.
func (c *cache) lookup(dir fsapi.Ino, name string) (fsapi.Attr, error) {
	c.mu.Lock()
	l := c.listings[dir]
	_, moved := c.moved[vfs.HardLink{Dir: dir, Name: name}]
	c.mu.Unlock()
	if l == nil || moved {
		return fsapi.Attr{}, vfs.ErrAway
	}
	n := l.find(name)
	if ino, ok := map[string]fsapi.Ino{".": l.Ino, "..": l.Parent}[name]; ok {
		n = c.node(ino)
	}
	if n == nil {
		return fsapi.Attr{}, fsapi.Errorf(fsapi.NotExist, "directory %d had no %q when it was cached", dir, name)
	}
	return n.Attr, nil
}

func (c *cache) hasContent(a *fsapi.Attr) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	size, ok := c.contents[contentName(a)]
	return ok && size == a.Size
}

// openContent returns nil unless the cache has that version of the file.
func (c *cache) openContent(a *fsapi.Attr) *os.File {
	if !c.hasContent(a) {
		return nil
	}
	f, err := os.Open(c.path(contentName(a)))
	if err != nil {
		c.dropContent(a.Ino)
		return nil
	}
	return f
}

// dropContent removes a file's cached content after this mount has changed it. A user who saves the file and
// disconnects at once must get an error on reading it, and not the old content.
func (c *cache) dropContent(ino fsapi.Ino) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := c.nodes[ino]; n != nil {
		c.removeContentLocked(contentName(&n.Attr))
	}
	c.markDirtyLocked(ino)
}

func (c *cache) removeContentLocked(name string) {
	if size, ok := c.contents[name]; ok {
		_ = os.Remove(c.path(name)) // on failure the next mount sweeps it, as no listing refers to it
		delete(c.contents, name)
		c.bytes -= size
	}
}

// apply notes a change that the server reports.
func (c *cache) apply(m *fsapi.Change) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch m.Kind {
	case fsapi.ChangeContent:
		if n := c.nodes[m.Ino]; n != nil {
			c.removeContentLocked(contentName(&n.Attr))
		}
	case fsapi.ChangeRemove, fsapi.ChangeRename:
		c.noteMovedLocked(m.Dir, m.Name)
		c.noteMovedLocked(m.FromDir, m.From)
	case fsapi.ChangeLeased: // a pass would only recall the lease; its changes are reported later
		return
	case fsapi.ChangeUnknown:
		c.allDirty = true
		chans.Wake(c.wakeup)
	}
	for _, ino := range [...]fsapi.Ino{m.Ino, m.Dir, m.FromDir} {
		c.markDirtyLocked(ino)
	}
}

// markDirty makes the next pass fetch an inode from the server again.
func (c *cache) markDirty(ino fsapi.Ino) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.markDirtyLocked(ino)
}

func (c *cache) markDirtyLocked(ino fsapi.Ino) {
	if ino != 0 && (c.inPass || ino == fsapi.RootIno || c.nodes[ino] != nil) { // a pass may be about to add it
		c.dirty[ino] = true
		chans.Wake(c.wakeup)
	}
}
