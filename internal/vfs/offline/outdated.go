package offline

import (
	"errors"
	"maps"
	"os"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// The server may go away between the news of a change and the pass that follows it. So whatever is known to be outdated
// is withdrawn at once: a content is deleted, and a name that has left its inode is noted in cache.moved.

// movedName is the file that has the keys of cache.moved.
const movedName = "moved"

// observe follows a reply with the attributes a.
func (c *cache) observe(a *fsapi.Attr) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := c.nodes[a.Ino]; n != nil && a.Type == fsapi.TypeRegular && !vfs.SameContent(&n.Attr, a) {
		c.removeContentLocked(contentName(&n.Attr))
	}
}

// observeLookup follows the server's reply to a lookup.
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
		c.outdateLocked(dir)
	}
}

// forgetMoved ends a pass. It drops the notes from before it, except in directories whose stored listing is still old.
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

// saveMoved stores the notes for the next mount. If the disk does not take them, it deletes the listings that they correct.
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
