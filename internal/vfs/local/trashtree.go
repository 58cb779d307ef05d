package local

import (
	"cmp"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// TrashedTree is a trash entry together with the descendants that were deleted with it. The trash stores each removal
// separately; those below one directory that are at most maxDeletionGap apart count as one deletion.
type TrashedTree struct {
	TrashEntry
	Entries int64 // number of descendants
	Bytes   int64 // total size of the regular files
}

// TrashQuery selects what TrashedTrees lists.
type TrashQuery struct {
	Ino   fsapi.Ino // only what was deleted from this directory, which may be deleted itself
	Path  string    // the same, by path; or the files that had this path
	Limit int       // maximum number of trees; 0: 1000
	// Filter selects the entries that are listed and counted; nil selects all. It may call the FS.
	Filter func(*TrashEntry) bool
}

// TrashedTrees lists the trash grouped by deletion, newest first. more reports that the limit cut the list. It returns
// fsapi.NotExist if q.Path is neither live nor in the trash.
func (fs *FS) TrashedTrees(ctx context.Context, q TrashQuery) (list []TrashedTree, more bool, err error) {
	if err := fs.leases.recallAll(ctx, nil); err != nil {
		return nil, false, err
	}
	fs.trashTrimmer.trim()
	l := &trashGrouper{limit: q.Limit, roots: map[fsapi.Ino]int{}}
	if l.limit <= 0 {
		l.limit = 1000
	}
	if q.Ino != 0 || len(splitPath(q.Path)) > 0 {
		if l.within, l.name, err = fs.resolveTrashQuery(ctx, &q); err != nil {
			return nil, false, err
		}
	}
	var cursor meta.TrashIterator
	for done := false; !done; {
		page, err := fs.nextTrashPage(ctx, &cursor, q.Filter != nil)
		if err != nil || len(page) == 0 {
			return l.list, l.more, err
		}
		last := page[len(page)-1]
		if q.Filter != nil {
			page = slices.DeleteFunc(page, func(e TrashEntry) bool { return !q.Filter(&e) })
		}
		err = fs.view(ctx, func(tx *meta.Tx) error {
			for i := range page {
				fs.overlayTrashAttr(&page[i])
				if err := l.add(tx, &page[i]); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return nil, false, err
		}
		done = l.isComplete(&last)
	}
	return l.list, l.more, nil
}

// nextTrashPage returns the next trash entries, newest first, optionally with their paths.
func (fs *FS) nextTrashPage(ctx context.Context, cursor *meta.TrashIterator, paths bool) (page []TrashEntry, err error) {
	err = fs.view(ctx, func(tx *meta.Tx) (err error) {
		page, err = cursor.Next(tx, trashEntriesPerTx)
		for i := 0; paths && err == nil && i < len(page); i++ {
			page[i].Path, err = tx.TrashPath(&page[i])
		}
		return err
	})
	return page, cmp.Or(err, ctx.Err())
}

// resolveTrashQuery returns the live or trashed directory that q names or, for a deleted file, its directory and name.
func (fs *FS) resolveTrashQuery(ctx context.Context, q *TrashQuery) (fsapi.Ino, string, error) {
	if q.Ino != 0 {
		return q.Ino, "", nil
	}
	e, err := fs.findTrash(ctx, &Undelete{Path: q.Path})
	if err != nil {
		return 0, "", err
	}
	if e != nil && e.Attr.Type != fsapi.TypeDirectory {
		return e.Parent, e.Name, nil
	} else if e != nil {
		return e.Ino, "", nil
	}
	a, err := vfs.Walk(ctx, fs, fsapi.Root, q.Path, true)
	return a.Ino, "", err
}

// trashGrouper groups trash entries into at most limit trees. Its memory does not depend on their size.
type trashGrouper struct {
	limit    int
	within   fsapi.Ino // 0: anywhere
	name     string    // only this entry of within; "": all below it
	list     []TrashedTree
	earliest []int64           // per tree, its earliest removal so far, in Unix nanoseconds
	roots    map[fsapi.Ino]int // the index in list of each directory
	more     bool
}

// add counts an entry towards its tree, or starts a new one. Entries must come newest first, so a directory precedes
// its contents.
func (g *trashGrouper) add(tx *meta.Tx, e *TrashEntry) error {
	if g.name != "" && (e.Parent != g.within || e.Name != g.name) {
		return nil
	}
	if g.within != 0 {
		if in, err := tx.IsAncestor(g.within, e.Parent); err != nil && fsapi.KindOf(err) != fsapi.Stale || !in {
			return err
		}
	}
	at := e.Deleted.UnixNano()
	for dir := e.Parent; dir != 0 && dir != g.within; {
		if i, ok := g.roots[dir]; ok {
			if g.earliest[i]-at > int64(maxDeletionGap) {
				break
			}
			g.earliest[i] = at
			g.list[i].Entries++
			g.list[i].Bytes += bytesOf(e)
			return nil
		}
		d, err := tx.Inode(dir)
		if err != nil && fsapi.KindOf(err) != fsapi.Stale {
			return err
		}
		if err != nil || d.Flags&meta.Trashed == 0 {
			break
		}
		dir = d.Parent
	}
	if len(g.list) == g.limit {
		g.more = true
		return nil
	}
	var err error
	if e.Path, err = tx.TrashPath(e); err != nil {
		return err
	}
	if e.Attr.Type == fsapi.TypeDirectory {
		g.roots[e.Ino] = len(g.list)
	}
	g.list = append(g.list, TrashedTree{TrashEntry: *e, Bytes: bytesOf(e)})
	g.earliest = append(g.earliest, at)
	return nil
}

func bytesOf(e *TrashEntry) int64 {
	if e.Attr.Type != fsapi.TypeRegular || e.IsRemovedLink {
		return 0
	}
	return e.Attr.Size
}

// isComplete reports whether the list is full and no entry older than e can belong to one of its trees.
func (g *trashGrouper) isComplete(e *TrashEntry) bool {
	if !g.more {
		return false
	}
	at := e.Deleted.UnixNano()
	for _, i := range g.roots {
		if g.earliest[i]-at <= int64(maxDeletionGap) {
			return false
		}
	}
	return true
}
