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

// places remembers where the inodes are that this mount changes, since the server cannot be asked when their changes
// go to the spool. Safe for concurrent use.
type places struct {
	fs       vfs.FS
	onChange func() // called by changed

	mu     sync.Mutex
	root   place
	recent lru.Cache[fsapi.Ino, *place] // guarded by mu
	epoch  uint64                       // counts the times that changes were missed; guarded by mu
}

// place is a name of an inode. The fields are guarded by places.mu.
type place struct {
	parent   *place // nil: unknown
	name     string
	btime    time.Time // tells the inode from one that got its number after a recovery of the store
	change   uint64    // the change counter after this mount's last change of its attributes or names
	removed  bool      // by this mount
	outdated bool      // another client may have moved it
	epoch    uint64
}

// maxPlaces is far more inodes than have unsaved changes at a time.
const maxPlaces = 1 << 17

func (t *places) init(fs vfs.FS, onChange func()) {
	t.fs, t.onChange, t.recent.Limit = fs, onChange, maxPlaces
}

// apply notes another client's change.
func (t *places) apply(c *fsapi.Change) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.Kind == fsapi.ChangeUnknown {
		t.epoch++
	} else if p, ok := t.recent.Get(c.Ino); ok && c.Kind == fsapi.ChangeRename {
		p.outdated = true
	}
}

// find returns the place of an inode, and asks the server for what may have changed on the way to it.
func (t *places) find(ctx context.Context, ino fsapi.Ino) *place {
	if ino == fsapi.RootIno {
		return &t.root
	}
	t.mu.Lock()
	p, known := t.recent.Get(ino)
	if !known {
		p = &place{}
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
	if dir, name, err := t.fs.Parent(ctx, ino); err == nil && dir != 0 { // else the old place is the best guess
		t.move(p, t.find(ctx, dir), name, epoch)
	}
	return p
}

func (t *places) move(p, parent *place, name string, epoch uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for up := parent; up != nil; up = up.parent {
		if up == p { // by an outdated place
			parent = nil
			break
		}
	}
	p.parent, p.name, p.epoch, p.outdated, p.removed = parent, name, epoch, false, false
}

// changed notes that the inode of a, which is at p, may have unsaved changes now.
func (t *places) changed(p *place, a *fsapi.Attr) {
	defer t.onChange()
	t.mu.Lock()
	defer t.mu.Unlock()
	p.btime = a.Btime
	if known, _ := t.recent.Get(a.Ino); known != p {
		t.recent.Put(a.Ino, p, 1)
	}
}

// touched is changed after a change of attributes or names. It must not pass for another client's change.
func (t *places) touched(p *place, a *fsapi.Attr) {
	t.changed(p, a)
	t.mu.Lock()
	defer t.mu.Unlock()
	p.change = a.Change
}

// disown notes that the next changes of an inode are not those of this mount's programs.
func (t *places) disown(ino fsapi.Ino) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p, ok := t.recent.Get(ino); ok {
		p.btime = time.Time{}
	}
}

// named notes the name that this mount has given to an inode.
func (t *places) named(a *fsapi.Attr, parent *place, name string) *place {
	t.mu.Lock()
	p, known := t.recent.Get(a.Ino)
	epoch := t.epoch
	t.mu.Unlock()
	if !known {
		p = &place{}
	}
	t.move(p, parent, name, epoch)
	t.touched(p, a)
	return p
}

// unlinked notes that this mount has removed a name of an inode.
func (t *places) unlinked(a *fsapi.Attr) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p, ok := t.recent.Get(a.Ino); ok {
		p.removed, p.outdated = a.Nlink <= 1 || a.Type == fsapi.TypeDirectory, true
	}
}

// describe fills in where the inode of e is. It returns false for one that this mount's programs have not changed,
// or have removed.
func (t *places) describe(e *entry) bool {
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
