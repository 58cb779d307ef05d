package local

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// TrashedTree is a trash entry together with the descendants that were deleted with it. The trash stores each removal
// separately; those below one directory that are at most maxDeletionGap apart count as one deletion.
type TrashedTree struct {
	TrashEntry
	Entries int64 // number of descendants
	Bytes   int64 // total size of the regular files

	since int64      // its earliest removal so far, in Unix nanoseconds
	dir   *formerDir // its parent
}

// formerDir is a directory on the path of a trash entry.
type formerDir struct {
	ino     fsapi.Ino
	trashed bool
	above   *formerDir // nil for the root, and for a directory that is gone
}

// isWithin reports whether d is dir or lies below it. Everything is within 0.
func (d *formerDir) isWithin(dir fsapi.Ino) bool {
	for ; d != nil && d.ino != dir; d = d.above {
	}
	return d != nil || dir == 0
}

// trashScan reads the trash from the newest removal to the oldest, and gathers the entries into trees. Its memory depends
// on the number of trees, not on their size. Its functions may call the FS.
type trashScan struct {
	until  int64     // the newest removal to read, in Unix nanoseconds; 0: all
	within fsapi.Ino // 0: anywhere
	name   string    // only this entry of within; "": all below it
	// strict keeps replaced contents, and the removals of another fsapi.Cred.Deletion, out of a tree.
	strict bool
	filter func(*TrashEntry) bool // selects the entries; nil: all

	// start is asked whether an entry that belongs to no tree begins one.
	start func(*TrashedTree) bool
	// grown, if set, is told of each descendant that a tree gets.
	grown func(t *TrashedTree, e *TrashEntry)
	// satisfied reports whether no further tree is wanted among the removals before at. The scan completes those begun.
	satisfied func(at int64) bool

	roots     map[fsapi.Ino]*TrashedTree
	openUntil int64 // the earliest removal in any of roots
}

func (s *trashScan) run(ctx context.Context, fs *FS) error {
	s.roots = map[fsapi.Ino]*TrashedTree{}
	var cursor meta.TrashIterator
	if s.until != 0 {
		cursor.StartAt(time.Unix(0, s.until))
	}
	for {
		var page []TrashEntry
		var dirs []*formerDir
		err := fs.view(ctx, func(tx *meta.Tx) (err error) {
			if page, err = cursor.Next(tx, trashEntriesPerTx); err == nil {
				dirs, err = locateEntries(tx, page)
			}
			return err
		})
		if err = cmp.Or(err, ctx.Err()); err != nil || len(page) == 0 {
			return err
		}
		for i := range page {
			e := &page[i]
			selected := dirs[i].isWithin(s.within) && (s.name == "" || e.Parent == s.within && e.Name == s.name)
			if selected && (s.filter == nil || s.filter(e)) {
				fs.overlayTrashAttr(e)
				s.add(e, dirs[i])
			}
		}
		if at := page[len(page)-1].Deleted.UnixNano(); s.satisfied(at) && (len(s.roots) == 0 || exceedsGap(s.openUntil, at)) {
			return nil
		}
	}
}

// exceedsGap reports whether two removals are too far apart for one deletion.
func exceedsGap(later, earlier int64) bool { return later-earlier > int64(maxDeletionGap) }

// add counts an entry towards its tree, or starts a new one. A directory precedes its contents.
func (s *trashScan) add(e *TrashEntry, dir *formerDir) {
	at := e.Deleted.UnixNano()
	for d := dir; d != nil && d.trashed && d.ino != s.within; d = d.above {
		t := s.roots[d.ino]
		if t == nil {
			continue
		}
		if exceedsGap(t.since, at) || s.strict && (e.Replaced || e.Deletion != t.Deletion) {
			break
		}
		t.since, s.openUntil = at, at
		t.Entries++
		if t.Bytes += bytesOf(e); s.grown != nil {
			s.grown(t, e)
		}
		return
	}
	t := &TrashedTree{TrashEntry: *e, Bytes: bytesOf(e), since: at, dir: dir}
	if s.start(t) && e.Attr.Type == fsapi.TypeDirectory {
		s.roots[e.Ino], s.openUntil = t, at
	}
}

func bytesOf(e *TrashEntry) int64 {
	if e.Attr.Type != fsapi.TypeRegular || e.IsRemovedLink {
		return 0
	}
	return e.Attr.Size
}

// locateEntries sets the paths of entries, and returns their directories. It reads each directory once.
func locateEntries(tx *meta.Tx, page []TrashEntry) ([]*formerDir, error) {
	dirs := make([]*formerDir, len(page))
	known, paths := map[fsapi.Ino]*formerDir{}, map[fsapi.Ino]string{}
	for i := range page {
		e := &page[i]
		if _, ok := paths[e.Parent]; !ok {
			p, err := tx.TrashPath(e) // first, because it refuses a cycle in damaged metadata
			if err == nil {
				err = readFormerDirs(tx, e.Parent, known)
			}
			if err != nil {
				return nil, err
			}
			paths[e.Parent] = strings.TrimSuffix(p, e.Name)
		}
		dirs[i], e.Path = known[e.Parent], paths[e.Parent]+e.Name
	}
	return dirs, nil
}

// readFormerDirs adds a directory and those above it to known.
func readFormerDirs(tx *meta.Tx, ino fsapi.Ino, known map[fsapi.Ino]*formerDir) error {
	for below := new(formerDir); ino != 0; below = below.above {
		if below.above = known[ino]; below.above != nil {
			break
		}
		below.above = &formerDir{ino: ino}
		known[ino] = below.above
		d, err := tx.Inode(ino)
		if fsapi.KindOf(err) == fsapi.Stale {
			break
		} else if err != nil {
			return err
		}
		below.above.trashed, ino = d.Flags&meta.Trashed != 0, d.Parent
	}
	return nil
}
