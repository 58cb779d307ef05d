package meta

import (
	"bytes"
	"math"
	"sync"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A directory above a retained (WORM) file cannot be renamed. To find such a file without reading the whole tree, the
// store keeps a filter in memory of the directories that may have one below them. It is derived from the list of
// retained files, so stores and leaders of any version agree.

const (
	// filterWords bounds a volume's filter: 16 Mi bits, about 6 MiB when all are in use.
	filterWords = 1 << 18
	// filterStep is how many retained files are added to a filter at a time.
	filterStep = 256
	// smallTree is how many entries are searched before an incomplete filter is completed.
	smallTree = 4096
)

// retainedFilters holds the filter of each volume. Safe for concurrent use.
type retainedFilters struct {
	mu       sync.Mutex
	byVolume map[fsapi.VolumeID]*retainedFilter
}

func (f *retainedFilters) get(vol fsapi.VolumeID) *retainedFilter {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.byVolume == nil {
		f.byVolume = map[fsapi.VolumeID]*retainedFilter{}
	}
	if f.byVolume[vol] == nil {
		f.byVolume[vol] = &retainedFilter{bits: map[uint32]uint64{}}
	}
	return f.byVolume[vol]
}

// retainedFilter has a bit set for every directory above a retained file, once it is complete.
// Directories share bits, and bits are set before a commit and never cleared: a set bit only says
// where to look. Safe for concurrent use.
type retainedFilter struct {
	mu       sync.Mutex
	bits     map[uint32]uint64 // by word; sparse
	next     []byte            // resume key in the retention index; nil starts at the beginning
	complete bool
}

func filterBit(dir fsapi.Ino) (word uint32, bit uint64) {
	return uint32(dir / 64 % filterWords), 1 << (dir % 64)
}

func (f *retainedFilter) has(dir fsapi.Ino) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	word, bit := filterBit(dir)
	return f.bits[word]&bit != 0
}

// invalidate restarts filling. Call it when retained files are written without SetRetention.
func (f *retainedFilter) invalidate() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.next, f.complete = nil, false
}

// ancestors collects the directories above inodes, by all their names.
type ancestors struct {
	tx   *Tx
	r    kv.Reader
	dirs map[fsapi.Ino]bool
}

// add collects the directories above one inode.
func (a *ancestors) add(ino fsapi.Ino) error {
	for todo := []fsapi.Ino{ino}; len(todo) > 0; {
		ino, todo = todo[len(todo)-1], todo[:len(todo)-1]
		parents, err := a.parents(ino)
		if err != nil {
			return err
		}
		for _, dir := range parents {
			if dir != 0 && !a.dirs[dir] {
				a.dirs[dir], todo = true, append(todo, dir)
			}
		}
	}
	return nil
}

func (a *ancestors) parents(ino fsapi.Ino) (dirs []fsapi.Ino, err error) {
	key := inoKey(nil, tabInode, a.tx.vol, ino)
	v, ok, err := a.r.Get(key)
	if err != nil || !ok {
		return nil, err
	}
	p, err := decodeInode(key, v, ino)
	switch {
	case err != nil:
		return nil, err
	case p.in == nil:
		return []fsapi.Ino{p.dir}, nil
	}
	err = a.tx.Links(ino, func(dir fsapi.Ino, _ string) bool {
		dirs = append(dirs, dir)
		return true
	})
	return dirs, err
}

// addLocked sets the bits of directories. REQUIRES f.mu.
func (f *retainedFilter) addLocked(dirs map[fsapi.Ino]bool) {
	for dir := range dirs {
		word, bit := filterBit(dir)
		f.bits[word] |= bit
	}
}

// markRetained adds the directories above an inode to the filter. to is the directory that the inode is
// about to move to, or 0. The reads are tracked, so a concurrent rename of one of them is noticed.
func (tx *Tx) markRetained(ino, to fsapi.Ino) error {
	a := ancestors{tx, tx.r, map[fsapi.Ino]bool{}}
	err := a.add(ino)
	if err == nil && to != 0 {
		a.dirs[to] = true
		err = a.add(to)
	}
	f := tx.s.retainedDirs.get(tx.vol)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.addLocked(a.dirs)
	return err
}

// IndexRetained spends a few milliseconds filling the filter, and reports whether it is complete. Otherwise the first
// rename of a large directory does that work. It works in a View.
func (tx *Tx) IndexRetained() (complete bool, err error) {
	f := tx.s.retainedDirs.get(tx.vol)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.complete {
		return true, nil
	}
	var retained []fsapi.Ino
	var next []byte
	seen := 0
	err = tx.s.scanRetention(tx.peek, tx.vol, f.next, func(e retentionEntry) (bool, error) {
		if seen++; seen > filterStep {
			next = bytes.Clone(e.key)
		} else if e.active {
			retained = append(retained, e.ino)
		}
		return next == nil, nil
	})
	if err != nil {
		return false, err
	}
	a := ancestors{tx, tx.peek, map[fsapi.Ino]bool{}}
	for _, ino := range retained {
		if err := a.add(ino); err != nil {
			return false, err
		}
	}
	f.addLocked(a.dirs)
	f.next, f.complete = next, next == nil
	return f.complete, nil
}

// CheckMutableBelow returns fsapi.Immutable if any file below dir is under retention. Once the filter is complete, it reads
// only directories that have, or had, such a file below them.
func (tx *Tx) CheckMutableBelow(dir fsapi.Ino) error {
	// SetRetention writes this key, so one that commits during the search makes it run again.
	if _, _, err := tx.r.Get(namedKey(tabSetting, retentionClockSetting)); err != nil {
		return err
	}
	complete, err := tx.IndexRetained()
	if err == nil && !complete {
		var finished bool
		if finished, err = tx.searchRetained(dir, func(fsapi.Ino) bool { return true }, smallTree); finished {
			return err
		}
	}
	for err == nil && !complete {
		complete, err = tx.IndexRetained()
	}
	if err == nil {
		_, err = tx.searchRetained(dir, tx.s.retainedDirs.get(tx.vol).has, math.MaxInt)
	}
	return err
}

// searchRetained returns fsapi.Immutable for the first retained file below top, descending only into directories that
// enter accepts. finished is false if it stopped after limit entries.
func (tx *Tx) searchRetained(top fsapi.Ino, enter func(dir fsapi.Ino) bool, limit int) (finished bool, err error) {
	var todo []fsapi.Ino
	if enter(top) {
		todo = append(todo, top)
	}
	for len(todo) > 0 && err == nil && limit >= 0 {
		dir := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		err = scanPrefix(tx.peek, inoKey(nil, tabDentry, tx.vol, dir), func(k, v []byte) (bool, error) {
			limit--
			e, err := decodeDentry(k, v)
			switch {
			case err != nil:
			case e.Type == fsapi.TypeRegular:
				err = tx.checkEntryMutable(&e)
			case e.Type == fsapi.TypeDirectory && enter(e.Ino):
				todo = append(todo, e.Ino)
			}
			return limit >= 0, err
		})
	}
	return err != nil || limit >= 0, err
}

// checkEntryMutable calls CheckMutable for a dentry's file.
func (tx *Tx) checkEntryMutable(e *dentry) error {
	switch {
	case !e.embedded:
		p, err := tx.readInodeValue(e.Ino)
		if err != nil || p.in == nil {
			return err
		}
		return tx.CheckMutable(p.in)
	case e.flags&HasRetention == 0:
		return nil
	}
	return tx.CheckMutable(e.inode(0, ""))
}

// checkMovable returns fsapi.Immutable if moving in would change the path of a retained file, unless AllowMovingRetained allows that.
func (tx *Tx) checkMovable(in, to *Inode) error {
	isDir := in.Type == fsapi.TypeDirectory
	err := tx.CheckMutable(in)
	if isDir {
		err = tx.CheckMutableBelow(in.Ino)
	}
	switch {
	case err == nil || fsapi.KindOf(err) != fsapi.Immutable:
		return err
	case tx.moveRetained:
		return tx.markRetained(in.Ino, to.Ino)
	case isDir:
		return fsapi.Errorf(fsapi.Immutable, "directory %q cannot be moved or renamed while it holds a file under retention; copy it instead: %w", in.Name, err)
	}
	return err
}
