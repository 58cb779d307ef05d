package offline

import (
	"errors"
	"maps"
	"os"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The connection may be lost between the notice of a change and the refresh pass that follows it. The cache
// must not serve data that it knows to be stale, so such data is withdrawn at once: content is deleted, and a
// name that no longer refers to its cached inode is recorded in cache.moved.

// movedName is the file that has the keys of cache.moved.
const movedName = "moved"

// observe drops a file's cached content if the attributes a, from a reply of the server, show another version.
func (c *cache) observe(a *fsapi.Attr) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := c.nodes[a.Ino]; n != nil && a.Type == fsapi.TypeRegular && !vfs.SameContent(&n.Attr, a) {
		c.removeContentLocked(contentName(&n.Attr))
	}
}

// observeLookup withdraws a cached name, or its content, if the server's reply to a lookup contradicts it.
func (c *cache) observeLookup(dir fsapi.Ino, name string, a *fsapi.Attr, err error) {
	if err == nil {
		c.observe(a)
	} else if !errors.Is(err, fsapi.NotExist) {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := c.listings[dir].find(name); n != nil && (err != nil || n.Attr.Ino != a.Ino) {
		c.noteMovedLocked(dir, name)
	}
}

func (c *cache) noteMovedLocked(dir fsapi.Ino, name string) {
	if c.inPass && c.nodes[dir] != nil || c.listings[dir].find(name) != nil { // a pass may be about to add it
		c.moved[vfs.HardLink{Dir: dir, Name: name}], c.movedUnsaved = c.passes, true
		c.markDirtyLocked(dir)
	}
}

// forgetMoved runs at the end of a pass. It removes the entries of cache.moved whose directory is no longer
// cached, or was listed again by a pass that began after the entry was made.
func (p *pass) forgetMoved() {
	p.mu.Lock()
	defer p.mu.Unlock()
	for name, since := range p.moved {
		if p.listings[name.Dir] == nil || since < p.passes && p.listed[name.Dir] {
			delete(p.moved, name)
			p.movedUnsaved = true
		}
	}
}

// saveMoved stores cache.moved for the next mount. If that fails, it deletes the listings with stale names instead.
func (c *cache) saveMoved() {
	c.mu.Lock()
	names, unsaved := slices.Collect(maps.Keys(c.moved)), c.movedUnsaved
	c.movedUnsaved = false
	c.mu.Unlock()
	if unsaved && saveRecord(c.path(movedName), &names) != nil {
		for _, name := range names {
			_ = os.Remove(c.path(listingName(name.Dir))) // it may be gone already
		}
	}
}

func (c *cache) loadMoved() {
	var names []vfs.HardLink
	_ = loadRecord(c.path(movedName), &names) // it exists only after the first note
	c.moved = map[vfs.HardLink]uint64{}
	for _, name := range names {
		c.moved[name] = 0
	}
}
