//go:build linux

package fuse

import (
	"context"
	"errors"
	"hash/maphash"
	"slices"
	"strings"
	"sync"
	"unicode"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// realName is the prefix of a virtual extended attribute of directories. Followed by a name in any case, it
// yields that name as the directory spells it. Samba's module vfs_glusterfs_fuse uses it. Without it, smbd
// reads the whole directory for each file that it creates.
const realName = "glusterfs.get_real_filename:"

// maxFolded bounds the names that foldedNames caches, at about 150 bytes each. A larger directory gets a Bloom
// filter of maxFolded*foldedBits bits instead, which suffices because most queries are for names that do not
// exist yet.
const (
	maxFolded  = 1 << 18
	foldedBits = 512
)

// foldedNames serves case-insensitive lookups. It caches the names of the most recently queried directories,
// and keeps them current through vfs.FS.Watch. It is safe for concurrent use.
type foldedNames struct {
	fs  vfs.FS
	max int // limit of count

	mu    sync.Mutex
	watch func() // stops the watch; nil before the first query
	dirs  map[fsapi.Ino]*foldedDir
	count int // total cost of the loaded directories
	clock uint64
}

// lateWatcher is an FS whose Watch reports its own changes of names late, unless it is asked for them.
type lateWatcher interface {
	AwaitNames(ctx context.Context, dir fsapi.Ino) error
}

// foldedDir maps the upper-case form of a directory's names to their spellings. Names that differ only in case
// are joined with a slash, which no name contains.
type foldedDir struct {
	names          map[string]string
	filter         *nameFilter // replaces names in a directory with too many; otherwise nil
	falsePositives int         // number of times that filter matched a name that did not exist
	used           uint64      // foldedNames.clock at the last query
	// While the directory is being loaded, ready is open and changes queue in pending.
	pending []nameChange
	ready   chan struct{}
	failed  bool // loading failed, or the result must not be cached
}

type nameChange struct {
	name string
	gone bool
}

// fold returns the key that is shared by all names that Windows treats as equal. Unlike Unicode, Windows never
// maps a non-ASCII letter, such as the dotless i, to an ASCII one.
func fold(name string) string {
	return strings.Map(func(r rune) rune {
		if up := unicode.ToUpper(r); r < 0x80 || up >= 0x80 {
			return up
		}
		return r
	}, name)
}

// apply adds or removes a name, and returns the resulting change of len(d.names).
func (d *foldedDir) apply(c nameChange) (more int) {
	key := fold(c.name)
	if d.filter != nil {
		if !c.gone {
			d.filter.add(key)
		}
		return 0
	}
	had, ok := d.names[key]
	switch {
	case !ok && c.gone:
		return 0
	case !ok:
		d.names[key] = c.name
		return 1
	}
	list := slices.DeleteFunc(strings.Split(had, "/"), func(n string) bool { return n == c.name })
	if !c.gone {
		list = append(list, c.name)
	}
	if len(list) == 0 {
		delete(d.names, key)
		return -1
	}
	d.names[key] = strings.Join(list, "/")
	return 0
}

// nameFilter is a Bloom filter of names in upper case.
type nameFilter struct {
	seed maphash.Seed
	bits []uint64
}

func newNameFilter(bits int) *nameFilter {
	return &nameFilter{seed: maphash.MakeSeed(), bits: make([]uint64, bits/64)}
}

// positions returns the indexes of a key's bits.
func (n *nameFilter) positions(key string) (at [4]uint64) {
	h := maphash.String(n.seed, key)
	for i := range at {
		at[i] = (h + uint64(i)*(h>>32|1)) % uint64(64*len(n.bits))
	}
	return at
}

func (n *nameFilter) add(key string) {
	for _, at := range n.positions(key) {
		n.bits[at/64] |= 1 << (at % 64)
	}
}

// lacks reports whether a name was certainly not added.
func (n *nameFilter) lacks(key string) bool {
	for _, at := range n.positions(key) {
		if n.bits[at/64]&(1<<(at%64)) == 0 {
			return true
		}
	}
	return false
}

// find returns the spelling that dir has for name, or fsapi.NoAttr if it has none. It opens dir even if that is
// cached, to check that the caller may list it.
func (f *foldedNames) find(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (string, error) {
	h, err := f.fs.OpenDir(ctx, c, dir)
	if err != nil {
		return "", err
	}
	defer func() { _ = h.Close() }()
	if late, ok := f.fs.(lateWatcher); ok {
		if err := late.AwaitNames(ctx, dir); err != nil {
			return "", err
		}
	}
	for {
		d, mine := f.dir(dir)
		if mine {
			return f.load(ctx, h, dir, d, name)
		}
		select {
		case <-d.ready:
		case <-ctx.Done():
			return "", ctx.Err()
		}
		f.mu.Lock()
		found, failed := d.names[fold(name)], d.failed
		search := d.filter != nil && !d.filter.lacks(fold(name))
		f.mu.Unlock()
		switch {
		case failed:
		case search:
			found, err := f.search(ctx, h, name, func(nameChange) {})
			if errors.Is(err, fsapi.NoAttr) {
				f.noteFalsePositive(dir, d)
			}
			return found, err
		default:
			return pick(found, name)
		}
	}
}

// pick chooses among slash-separated spellings, and prefers an exact match.
func pick(found, name string) (string, error) {
	if found == "" {
		return "", fsapi.Errorf(fsapi.NoAttr, "the directory has no %q, whatever the case", name)
	}
	list := strings.Split(found, "/")
	if slices.Contains(list, name) {
		return name, nil
	}
	return list[0], nil
}

// dir returns the cache entry of a directory. If mine is set, the entry is new and the caller must load it.
func (f *foldedNames) dir(ino fsapi.Ino) (d *foldedDir, mine bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.dirs == nil {
		f.dirs = map[fsapi.Ino]*foldedDir{}
	}
	if f.watch == nil {
		f.watch = f.fs.Watch(f.changed)
	}
	f.clock++
	d, ok := f.dirs[ino]
	if !ok {
		d = &foldedDir{names: map[string]string{}, ready: make(chan struct{})}
		f.dirs[ino] = d
	}
	d.used = f.clock
	return d, !ok
}

// maxFalsePositives is the number of false matches after which a filter is rebuilt. Removed names stay in a
// Bloom filter, so it degrades over time.
const maxFalsePositives = 16

func (f *foldedNames) noteFalsePositive(ino fsapi.Ino, d *foldedDir) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if d.falsePositives++; d.falsePositives == maxFalsePositives && f.dirs[ino] == d {
		f.forget(ino)
	}
}

// search scans a whole directory for a name, and calls visit for every entry.
func (f *foldedNames) search(ctx context.Context, h vfs.Dir, name string, visit func(nameChange)) (string, error) {
	match, want := foldedDir{names: map[string]string{}}, fold(name)
	err := h.Read(ctx, 0, false, func(e fsapi.Dirent) bool {
		if e.Name != "." && e.Name != ".." {
			if fold(e.Name) == want {
				match.apply(nameChange{name: e.Name})
			}
			visit(nameChange{name: e.Name})
		}
		return true
	})
	if err != nil {
		return "", err
	}
	return pick(match.names[want], name)
}

// load reads a directory into d, wakes the queries that wait for it, and returns the result for name.
func (f *foldedNames) load(ctx context.Context, h vfs.Dir, ino fsapi.Ino, d *foldedDir, name string) (string, error) {
	all := &foldedDir{names: map[string]string{}}
	found, err := f.search(ctx, h, name, func(c nameChange) {
		f.add(all, c)
	})
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range d.pending {
		f.add(all, c)
	}
	d.pending, d.names, d.filter = nil, all.names, all.filter
	// Watch reports no changes of virtual directories, so they cannot be cached.
	virtual := ino >= fsapi.FirstVirtualIno && ino < fsapi.FirstSnapshotIno
	switch {
	case f.dirs[ino] != d: // forgotten meanwhile
		d.failed = true
	case err != nil && fsapi.KindOf(err) != fsapi.NoAttr || virtual:
		d.failed = true
		delete(f.dirs, ino)
	default:
		f.count += f.cost(d)
	}
	close(d.ready)
	f.evict(ino)
	return found, err
}

// add applies a change, and converts the directory to a filter if it outgrows f.max. It returns the change in cost.
func (f *foldedNames) add(d *foldedDir, c nameChange) (more int) {
	if more = d.apply(c); len(d.names) <= f.max {
		return more
	}
	was := len(d.names) - more
	d.filter = newNameFilter(f.max * foldedBits)
	for key := range d.names {
		d.filter.add(key)
	}
	d.names = nil
	return f.cost(d) - was
}

// cost returns how much a directory counts towards f.max.
func (f *foldedNames) cost(d *foldedDir) int {
	if d.filter != nil {
		return f.max / 3
	}
	return len(d.names)
}

// forget drops a directory. REQUIRES f.mu.
func (f *foldedNames) forget(ino fsapi.Ino) {
	d := f.dirs[ino]
	if d == nil {
		return
	}
	delete(f.dirs, ino)
	if !d.reading() {
		f.count -= f.cost(d)
	}
}

func (d *foldedDir) reading() bool { return !chans.IsClosed(d.ready) }

// evict drops the least recently used directories, except keep, until the cache fits its limit. REQUIRES f.mu.
func (f *foldedNames) evict(keep fsapi.Ino) {
	for f.count > f.max {
		oldest := fsapi.Ino(0)
		for ino, d := range f.dirs {
			if ino != keep && !d.reading() && (oldest == 0 || d.used < f.dirs[oldest].used) {
				oldest = ino
			}
		}
		if oldest == 0 {
			return
		}
		f.forget(oldest)
	}
}

// changed is the callback of Watch. It applies the changes of every door, this mount's included.
func (f *foldedNames) changed(c fsapi.Change) {
	switch c.Kind {
	case fsapi.ChangeCreate, fsapi.ChangeRemove, fsapi.ChangeRename, fsapi.ChangeLeased, fsapi.ChangeUnknown:
	default:
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	switch c.Kind {
	case fsapi.ChangeCreate:
		f.note(c.Dir, nameChange{name: c.Name})
	case fsapi.ChangeRemove:
		f.note(c.Dir, nameChange{name: c.Name, gone: true})
		f.forget(c.Ino)
	case fsapi.ChangeLeased:
		f.forget(c.Ino)
	case fsapi.ChangeRename:
		if f.mayBeExchange(&c) {
			f.forget(c.FromDir)
			f.forget(c.Dir)
			return
		}
		f.note(c.FromDir, nameChange{name: c.From, gone: true})
		f.note(c.Dir, nameChange{name: c.Name})
	default:
		clear(f.dirs)
		f.count = 0
	}
}

// mayBeExchange reports whether a rename may be half of a RENAME_EXCHANGE. Watch reports that as two renames,
// and applying them in turn would remove a name although both still exist. REQUIRES f.mu.
func (f *foldedNames) mayBeExchange(c *fsapi.Change) bool {
	d := f.dirs[c.Dir]
	if d == nil {
		return false
	}
	return d.reading() || slices.Contains(strings.Split(d.names[fold(c.Name)], "/"), c.Name)
}

// note applies a change to a cached directory, or queues it while the directory is being loaded. REQUIRES f.mu.
func (f *foldedNames) note(dir fsapi.Ino, c nameChange) {
	d := f.dirs[dir]
	switch {
	case d == nil:
	case d.reading():
		d.pending = append(d.pending, c)
	default:
		f.count += f.add(d, c)
		f.evict(dir)
	}
}

// close ends the watch.
func (f *foldedNames) close() {
	f.mu.Lock()
	stop := f.watch
	f.watch = func() {}
	f.mu.Unlock()
	if stop != nil {
		stop()
	}
}
