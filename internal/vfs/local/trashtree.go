package local

import (
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// TrashQuery selects what TrashedTrees and Deletions list.
type TrashQuery struct {
	Ino   fsapi.Ino // only what was deleted from this directory, which may be deleted itself
	Path  string    // the same, by path; or the files that had this path
	Limit int       // maximum number of results; 0: 1000
	// Filter selects the entries that are listed and counted; nil selects all. It may call the FS.
	Filter func(*TrashEntry) bool
}

func (q *TrashQuery) limit() int {
	if q.Limit <= 0 {
		return 1000
	}
	return q.Limit
}

// TrashedTrees lists the trash by deleted tree, newest first. more reports that the limit cut the list. It returns
// fsapi.NotExist if q.Path is neither live nor in the trash.
func (fs *FS) TrashedTrees(ctx context.Context, q TrashQuery) (list []TrashedTree, more bool, err error) {
	if err := fs.leases.recallAll(ctx, nil); err != nil {
		return nil, false, err
	}
	fs.trashTrimmer.trim()
	var trees []*TrashedTree
	s := trashScan{filter: q.Filter, satisfied: func(int64) bool { return more }, start: func(t *TrashedTree) bool {
		if more = len(trees) == q.limit(); !more {
			trees = append(trees, t)
		}
		return !more
	}}
	if s.within, s.name, err = fs.resolveTrashQuery(ctx, &q); err == nil {
		err = s.run(ctx, fs)
	}
	if err != nil {
		return nil, false, err
	}
	list = slices.Grow(list, len(trees))
	for _, t := range trees {
		list = append(list, *t)
	}
	return list, more, nil
}

// resolveTrashQuery returns the live or trashed directory that q names or, for a deleted file, its directory and name.
// It returns 0 for the whole volume.
func (fs *FS) resolveTrashQuery(ctx context.Context, q *TrashQuery) (fsapi.Ino, string, error) {
	if q.Ino != 0 || len(splitPath(q.Path)) == 0 {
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
