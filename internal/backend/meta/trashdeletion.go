package meta

import (
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file groups the inodes of the trash into the deletions in which they leave it early, so that a deleted folder or
// selection is complete or absent.

// DeletionSpan is how long before a directory's removal that of a child still belongs to the same deletion. It is
// generous, because emptying a large directory over a network takes long.
const DeletionSpan = time.Hour

// maxCachedDeletions bounds the memory of a DeletionFinder.
const maxCachedDeletions = 1 << 16

// DeletionID identifies a deletion among those in a volume's trash.
type DeletionID struct {
	Selection uint64    // Removal.Deletion; if it is set, Top is 0
	Top       fsapi.Ino // the highest directory that was deleted, or the only file
}

// TrashedInode is an inode in the trash.
type TrashedInode struct {
	Ino, Parent   fsapi.Ino
	Born, Deleted time.Time
	Used          int64
	IsDir         bool
	Replaced      bool             // as in Removal
	Retained      bool             // it cannot be purged
	Copies        []fsapi.CopySpec // that its policy asked for; must not be modified

	Deletion DeletionID
	Ended    time.Time // when Deletion.Top was deleted; in a selection, other inodes may have followed
}

// IsAlone reports whether the inode is a deletion by itself.
func (t *TrashedInode) IsAlone() bool { return !t.IsDir && t.Deletion == DeletionID{Top: t.Ino} }

// DeletionFinder describes the inodes in one volume's trash. It caches directories, so use it for one scan only. The zero
// value is ready. Not for concurrent use.
type DeletionFinder struct {
	dirs map[fsapi.Ino]deletedDir
}

// deletedDir is zero for a directory that is not in the trash.
type deletedDir struct {
	deleted, ended time.Time
	deletion       DeletionID
	replaced       bool
}

// Describe returns fsapi.NotExist if ino is not in the trash.
func (f *DeletionFinder) Describe(tx *Tx, ino fsapi.Ino) (TrashedInode, error) {
	if err := tx.readVolume(); err != nil {
		return TrashedInode{}, err
	}
	in, err := tx.loadTrashed(ino)
	if err != nil {
		return TrashedInode{}, err
	}
	d, err := f.deletionOf(tx, in, 0)
	if err != nil {
		return TrashedInode{}, err
	}
	linked := *in
	linked.Nlink = 1 // so that it inherits from its last directory
	p, err := tx.EffectivePolicy(&linked)
	if fsapi.KindOf(err) == fsapi.Stale { // that has expired
		p, err = tx.EffectivePolicy(in)
	}
	return TrashedInode{
		Ino: ino, Parent: in.Parent, Born: in.Btime, Deleted: d.deleted, Used: in.Used, IsDir: in.Type == fsapi.TypeDirectory,
		Replaced: d.replaced, Retained: tx.CheckMutable(in) != nil, Copies: p.Copies, Deletion: d.deletion, Ended: d.ended,
	}, err
}

func (f *DeletionFinder) deletionOf(tx *Tx, in *Inode, depth int) (deletedDir, error) {
	if depth == maxDepth {
		return deletedDir{}, errDepth(in.Ino)
	}
	dir, ok := f.dirs[in.Parent]
	if !ok && in.Parent != 0 {
		parent, err := tx.loadTrashed(in.Parent)
		if err == nil {
			dir, err = f.deletionOf(tx, parent, depth+1)
		}
		if err != nil && fsapi.KindOf(err) != fsapi.NotExist {
			return dir, err
		}
		if f.dirs == nil || len(f.dirs) >= maxCachedDeletions {
			f.dirs = map[fsapi.Ino]deletedDir{}
		}
		f.dirs[in.Parent] = dir
	}
	r, err := readRemoval(tx, in)
	at := timeOf(in.deletedAt)
	switch {
	case r.Deletion != 0:
		return deletedDir{at, at, DeletionID{Selection: r.Deletion}, false}, err
	case r.Replaced || dir.deleted.IsZero() || dir.deleted.Sub(at) > DeletionSpan:
		return deletedDir{at, at, DeletionID{Top: in.Ino}, r.Replaced}, err
	}
	return deletedDir{at, dir.ended, dir.deletion, false}, err
}

// Older describes the next inodes of an iterator, newest first. It returns none only at the end.
func (f *DeletionFinder) Older(tx *Tx, i *TrashIterator) (list []TrashedInode, err error) {
	for len(list) == 0 {
		page, err := i.Next(tx, trashPage)
		if err != nil || len(page) == 0 {
			return nil, err
		}
		for j := range page {
			if page[j].IsRemovedLink {
				continue
			}
			t, err := f.Describe(tx, page[j].Ino)
			if err != nil {
				return nil, err
			}
			list = append(list, t)
		}
	}
	return list, nil
}

// IncompleteDeletions knows the deletions of a volume that have lost a part early.
type IncompleteDeletions struct {
	lastLost map[DeletionID]time.Time // the newest removal that has left the trash
}

// FindIncompleteDeletions reads all records of evictions (see Evicted).
func FindIncompleteDeletions(tx *Tx) (IncompleteDeletions, error) {
	d := IncompleteDeletions{map[DeletionID]time.Time{}}
	note := func(id DeletionID, at time.Time) {
		if at.After(d.lastLost[id]) {
			d.lastLost[id] = at
		}
	}
	_, err := Evictions(tx, func(r *Evicted) bool {
		if r.Deletion != 0 {
			note(DeletionID{Selection: r.Deletion}, r.Newest)
			return false
		}
		for _, dir := range r.Dirs {
			note(DeletionID{Top: dir}, r.Newest)
		}
		return false
	})
	return d, err
}

// Has reports whether a deletion has lost a part. ended is TrashedInode.Ended of any of its inodes.
func (d IncompleteDeletions) Has(id DeletionID, ended time.Time) bool {
	last, ok := d.lastLost[id]
	return ok && (id.Selection != 0 || ended.Sub(last) <= DeletionSpan)
}
