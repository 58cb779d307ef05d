package offline

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/lru"
	"github.com/strakefs/strake/internal/vfs"
)

// locations tracks the paths of the inodes that this mount changes. The spool needs them just when the server
// is unreachable, so they are resolved before each change. It is safe for concurrent use.
type locations struct {
	fs       vfs.FS
	onChange func() // called by changed

	mu     sync.Mutex
	root   location
	recent lru.Cache[fsapi.Ino, *location] // guarded by mu
	epoch  uint64                          // advances when notices were missed, which outdates all locations; guarded by mu
}

// location is a name of an inode, linked to the location of its directory. The fields are guarded by locations.mu.
type location struct {
	parent   *location // nil: unknown
	name     string
	btime    time.Time // distinguishes inodes whose number was reused after a recovery; zero if not to be spooled
	change   uint64    // the change counter after this mount's last change of its attributes or names
	removed  bool      // by this mount
	outdated bool      // another client may have moved it
	epoch    uint64
}

// maxLocations must far exceed the number of inodes with unsaved changes: an evicted inode is not spooled.
const maxLocations = 1 << 17

func (t *locations) init(fs vfs.FS, onChange func()) {
	t.fs, t.onChange, t.recent.Limit = fs, onChange, maxLocations
}

// apply notes another client's change.
func (t *locations) apply(c *fsapi.Change) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.Kind == fsapi.ChangeUnknown {
		t.epoch++
	} else if p, ok := t.recent.Get(c.Ino); ok && c.Kind == fsapi.ChangeRename {
		p.outdated = true
	}
}

// find returns the location of an inode. It queries the server if any part of the path is unknown or outdated.
func (t *locations) find(ctx context.Context, ino fsapi.Ino) *location {
	if ino == fsapi.RootIno {
		return &t.root
	}
	t.mu.Lock()
	p, known := t.recent.Get(ino)
	if !known {
		p = &location{}
		t.recent.Put(ino, p, 1)
	}
	current := known
	for up := p; current && up != &t.root; up = up.parent {
		current = up.parent != nil && !up.outdated && up.epoch == t.epoch
	}
	epoch := t.epoch
	t.mu.Unlock()
	if current {
		return p
	}
	if dir, name, err := t.fs.Parent(ctx, ino); err == nil && dir != 0 { // on failure the old location is the best guess
		t.move(p, t.find(ctx, dir), name, epoch)
	}
	return p
}

func (t *locations) move(p, parent *location, name string, epoch uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for up := parent; up != nil; up = up.parent {
		if up == p { // an outdated ancestor would form a cycle
			parent = nil
			break
		}
	}
	p.parent, p.name = parent, name
	p.epoch = epoch
	p.outdated, p.removed = false, false
}

// changed notes that the inode of a, which is at p, may have unsaved changes now.
func (t *locations) changed(p *location, a *fsapi.Attr) {
	defer t.onChange()
	t.mu.Lock()
	defer t.mu.Unlock()
	p.btime = a.Btime
	if known, _ := t.recent.Get(a.Ino); known != p {
		t.recent.Put(a.Ino, p, 1)
	}
}

// touched is like changed, for a change of attributes or names. It also records the new change counter, so that
// the replay does not mistake this change for another client's.
func (t *locations) touched(p *location, a *fsapi.Attr) {
	t.changed(p, a)
	t.mu.Lock()
	defer t.mu.Unlock()
	p.change = a.Change
}

// disown keeps an inode out of new batches until a program changes it again. The replayer calls it before it writes.
func (t *locations) disown(ino fsapi.Ino) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p, ok := t.recent.Get(ino); ok {
		p.btime = time.Time{}
	}
}

// named notes the name that this mount has given to an inode.
func (t *locations) named(a *fsapi.Attr, parent *location, name string) *location {
	t.mu.Lock()
	p, known := t.recent.Get(a.Ino)
	epoch := t.epoch
	t.mu.Unlock()
	if !known {
		p = &location{}
	}
	t.move(p, parent, name, epoch)
	t.touched(p, a)
	return p
}

// unlinked notes that this mount has removed a name of an inode.
func (t *locations) unlinked(a *fsapi.Attr) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p, ok := t.recent.Get(a.Ino); ok {
		p.removed = a.Nlink <= 1 || a.Type == fsapi.TypeDirectory
		p.outdated = true
	}
}

// describe fills in the path, birth time and change counter of e. It returns false if the inode needs no
// spooling, because this mount's programs have not changed it or have removed it.
func (t *locations) describe(e *entry) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	p, ok := t.recent.Get(e.Ino)
	if !ok || p.btime.IsZero() || p.removed {
		return false
	}
	e.Btime, e.Lineage.Change = p.btime, max(e.Lineage.Change, p.change)
	for ; p != &t.root; p = p.parent {
		if p.parent == nil {
			e.Path = nil
			break
		}
		e.Path = append(e.Path, p.name)
	}
	slices.Reverse(e.Path)
	return true
}
