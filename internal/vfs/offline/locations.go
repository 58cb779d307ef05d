package offline

import (
	"cmp"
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
	hints  [1024]hint                      // by inode number; guarded by mu
}

// hint is the name by which a file was looked up. It saves find a call when the file is opened next.
type hint struct {
	vfs.HardLink
	ino fsapi.Ino
}

func (t *locations) hintLocked(ino fsapi.Ino) *hint {
	return &t.hints[uint64(ino)%uint64(len(t.hints))]
}

// lookedUp notes the result of a lookup.
func (t *locations) lookedUp(dir fsapi.Ino, name string, a *fsapi.Attr) {
	if a.Type == fsapi.TypeRegular {
		t.mu.Lock()
		defer t.mu.Unlock()
		*t.hintLocked(a.Ino) = hint{vfs.HardLink{Dir: dir, Name: name}, a.Ino}
	}
}

// location is a name of an inode, linked to the location of its directory. The fields are guarded by locations.mu.
type location struct {
	parent    *location // nil: unknown
	name      string
	btime     time.Time       // zero: unknown
	change    uint64          // the change counter after this mount's last change of its attributes or names
	uncounted uint64          // this mount's changes since then, whose replies have no counter
	deleted   bool            // a name was removed, which may have been its last
	last      vfs.FileVersion // when this mount removed it
	outdated  bool            // another client may have moved it
	epoch     uint64
}

// maxLocations far exceeds the number of inodes that change within mirrorAge, after which describe keeps them recent.
const maxLocations = 1 << 16

func (t *locations) init(fs vfs.FS, onChange func()) {
	t.fs, t.onChange, t.recent.Limit = fs, onChange, maxLocations
}

// apply notes another client's change.
func (t *locations) apply(c *fsapi.Change) {
	t.mu.Lock()
	defer t.mu.Unlock()
	*t.hintLocked(c.Ino) = hint{}
	switch p, known := t.recent.Get(c.Ino); {
	case c.Kind == fsapi.ChangeUnknown:
		t.epoch++
		clear(t.hints[:])
	case known && c.Kind == fsapi.ChangeRename:
		p.outdated = true
	case known && c.Kind == fsapi.ChangeRemove:
		p.outdated, p.deleted = true, true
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
	epoch, hint := t.epoch, *t.hintLocked(ino)
	t.mu.Unlock()
	if current {
		return p
	}
	if !known && hint.ino == ino {
		t.move(p, t.find(ctx, hint.Dir), hint.Name, epoch)
	} else if dir, name, err := t.fs.Parent(ctx, ino); err == nil && dir != 0 { // on failure the old location is the best guess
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
	p.outdated, p.deleted = false, false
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
	p.change, p.uncounted = a.Change, 0
}

// touchedBlindly is touched for a change whose reply has no attributes.
func (t *locations) touchedBlindly(ino fsapi.Ino) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p, ok := t.recent.Get(ino); ok {
		p.uncounted++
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
	defer t.onChange()
	t.mu.Lock()
	defer t.mu.Unlock()
	p, ok := t.recent.Get(a.Ino)
	if !ok {
		p = &location{}
		t.recent.Put(a.Ino, p, 1)
	}
	p.deleted = a.Nlink <= 1 || a.Type == fsapi.TypeDirectory
	p.btime, p.last, p.outdated = a.Btime, vfs.VersionOf(a), true
	p.uncounted++
}

// describe adds to the entries of a batch what only this mount knows: their paths, and its own later changes.
func (t *locations) describe(entries []*entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	made := map[fsapi.Ino]*entry{}
	for _, e := range entries {
		if e.Made != nil {
			made[e.Ino] = e
		}
	}
	for _, e := range entries {
		if p, ok := t.recent.Get(e.Ino); ok {
			e.Btime, e.Path, e.Deleted = cmp.Or(e.Btime, p.btime), t.pathLocked(p), p.deleted
			e.Lineage.Change = max(e.Lineage.Change, p.change) + p.uncounted*vfs.ChangeCounterStep
			if e.Removed && !e.changesContent() {
				e.Lineage.Base = p.last
			}
		}
		if len(e.Names) > 0 && (!e.Removed || e.Path == nil) { // the session knows them before the location does
			t.anchorLocked(e, made)
		}
	}
}

// anchorLocked derives the anchor and the path of an entry from its last name.
func (t *locations) anchorLocked(e *entry, made map[fsapi.Ino]*entry) {
	at := e.Names[len(e.Names)-1]
	below := []string{at.Name}
	for made[at.Dir] != nil {
		at = made[at.Dir].Names[0] // the rename of a directory is never deferred
		below = append(below, at.Name)
	}
	slices.Reverse(below)
	if dir, ok := t.recent.Get(at.Dir); ok {
		e.Anchor = anchor{Ino: at.Dir, Btime: dir.btime, Below: below}
		if above := t.pathLocked(dir); above != nil {
			e.Path = append(above, below...)
		}
	}
}

// pathLocked returns nil if a part of the path is unknown.
func (t *locations) pathLocked(p *location) (names []string) {
	for ; p != &t.root; p = p.parent {
		if p.parent == nil {
			return nil
		}
		names = append(names, p.name)
	}
	slices.Reverse(names)
	return names
}
