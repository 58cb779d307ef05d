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

// realName is the start of an extended attribute of directories that is asked for and
// never stored: followed by a name in any case, its value is the name that the
// directory has. Samba's module vfs_glusterfs_fuse asks so; without an answer, smbd
// reads the whole directory for each name that it makes.
const realName = "glusterfs.get_real_filename:"

// maxFolded bounds the names that foldedNames keeps: about 150 bytes each. Of a directory
// with more, it keeps which names are certainly not there, in maxFolded*foldedBits bits:
// new names are what is asked for mostly.
const (
	maxFolded  = 1 << 18
	foldedBits = 512
)

// foldedNames finds names whatever their case. It keeps the names of the directories
// that were asked about last, and learns from vfs.FS.Watch what becomes of them. Safe
// for concurrent use.
type foldedNames struct {
	fs  vfs.FS
	max int // names kept

	mu    sync.Mutex
	watch func() // ends the watch; nil: nobody asked yet
	dirs  map[fsapi.Ino]*foldedDir
	count int // names in dirs
	clock uint64
}

// foldedDir is the names of a directory by what they are in upper case. Names that
// differ in case alone stand together, with a slash between: no name has one.
type foldedDir struct {
	names map[string]string
	many  *nameFilter // in place of names, where there are too many; nil: there are not
	wrong int         // names that many did not lack, and that were not there
	used  uint64      // when it was asked about last
	// While the directory is being read, changes wait here, and ready is open.
	missed []nameChange
	ready  chan struct{}
	failed bool // it could not be read, or cannot be kept
}

type nameChange struct {
	name string
	gone bool
}

// fold is what names that are one for Windows have in common. Windows does not take a
// letter outside ASCII for one within, as Unicode does with the dotless i.
func fold(name string) string {
	return strings.Map(func(r rune) rune {
		if up := unicode.ToUpper(r); r < 0x80 || up >= 0x80 {
			return up
		}
		return r
	}, name)
}

func (d *foldedDir) apply(c nameChange) (more int) {
	key := fold(c.name)
	if d.many != nil {
		if !c.gone {
			d.many.add(key)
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

// places are the bits of a name.
func (n *nameFilter) places(key string) (at [4]uint64) {
	h := maphash.String(n.seed, key)
	for i := range at {
		at[i] = (h + uint64(i)*(h>>32|1)) % uint64(64*len(n.bits))
	}
	return at
}

func (n *nameFilter) add(key string) {
	for _, at := range n.places(key) {
		n.bits[at/64] |= 1 << (at % 64)
	}
}

// lacks reports whether a name was certainly not added.
func (n *nameFilter) lacks(key string) bool {
	for _, at := range n.places(key) {
		if n.bits[at/64]&(1<<(at%64)) == 0 {
			return true
		}
	}
	return false
}

// find is the name that dir has for one in any case. Who may not list dir may not ask.
// fsapi.NoAttr where there is none.
func (f *foldedNames) find(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (string, error) {
	h, err := f.fs.OpenDir(ctx, c, dir)
	if err != nil {
		return "", err
	}
	defer func() { _ = h.Close() }()
	for {
		d, mine := f.dir(dir)
		if mine {
			return f.read(ctx, h, dir, d, name)
		}
		select {
		case <-d.ready:
		case <-ctx.Done():
			return "", ctx.Err()
		}
		f.mu.Lock()
		found, failed := d.names[fold(name)], d.failed
		search := d.many != nil && !d.many.lacks(fold(name))
		f.mu.Unlock()
		switch {
		case failed:
		case search:
			found, err := f.search(ctx, h, name, func(nameChange) {})
			if errors.Is(err, fsapi.NoAttr) {
				f.missed(dir, d)
			}
			return found, err
		default:
			return pick(found, name)
		}
	}
}

// pick chooses among names that differ in case alone.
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

// dir is what is known of a directory. mine says that the caller has to read it.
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

// maxWrong is how often a filter may be wrong until it is made anew: names that have gone
// are still in it.
const maxWrong = 16

func (f *foldedNames) missed(ino fsapi.Ino, d *foldedDir) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if d.wrong++; d.wrong == maxWrong && f.dirs[ino] == d {
		f.forget(ino)
	}
}

// search reads a directory for a name, and tells also of all others.
func (f *foldedNames) search(ctx context.Context, h vfs.Dir, name string, also func(nameChange)) (string, error) {
	match, want := foldedDir{names: map[string]string{}}, fold(name)
	err := h.Read(ctx, 0, false, func(e fsapi.Dirent) bool {
		if e.Name != "." && e.Name != ".." {
			if fold(e.Name) == want {
				match.apply(nameChange{name: e.Name})
			}
			also(nameChange{name: e.Name})
		}
		return true
	})
	if err != nil {
		return "", err
	}
	return pick(match.names[want], name)
}

// read reads a directory for all who wait for it, and answers for the caller.
func (f *foldedNames) read(ctx context.Context, h vfs.Dir, ino fsapi.Ino, d *foldedDir, name string) (string, error) {
	all := &foldedDir{names: map[string]string{}}
	found, err := f.search(ctx, h, name, func(c nameChange) {
		f.add(all, c)
	})
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range d.missed {
		f.add(all, c)
	}
	d.missed, d.names, d.many = nil, all.names, all.many
	// Virtual directories change without a word.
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

// add applies a change, and says how much more the directory takes of max.
func (f *foldedNames) add(d *foldedDir, c nameChange) (more int) {
	if more = d.apply(c); len(d.names) <= f.max {
		return more
	}
	was := len(d.names) - more
	d.many = newNameFilter(f.max * foldedBits)
	for key := range d.names {
		d.many.add(key)
	}
	d.names = nil
	return f.cost(d) - was
}

// cost is what a directory takes of max.
func (f *foldedNames) cost(d *foldedDir) int {
	if d.many != nil {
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

// evict drops those that were not asked about for the longest time, but not keep.
// REQUIRES f.mu.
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

// changed takes in a change, of whichever door.
func (f *foldedNames) changed(c fsapi.Change) {
	switch c.Kind {
	case fsapi.ChangeCreate, fsapi.ChangeRemove, fsapi.ChangeRename, fsapi.ChangeUnknown:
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
	case fsapi.ChangeRename:
		if f.exchanges(&c) {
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

// exchanges reports whether a rename may be half of an exchange of two names, which is
// told as two renames: after both, each name is there. REQUIRES f.mu.
func (f *foldedNames) exchanges(c *fsapi.Change) bool {
	d := f.dirs[c.Dir]
	if d == nil {
		return false
	}
	return d.reading() || slices.Contains(strings.Split(d.names[fold(c.Name)], "/"), c.Name)
}

// note applies a change of a directory's names, or keeps it for who reads that now.
// REQUIRES f.mu.
func (f *foldedNames) note(dir fsapi.Ino, c nameChange) {
	d := f.dirs[dir]
	switch {
	case d == nil:
	case d.reading():
		d.missed = append(d.missed, c)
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
