package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// TrashPurge selects what PurgeTrash deletes.
type TrashPurge struct {
	// Ino, or else Path, selects one tree: that of the inode, or the one that was last removed from the path. With
	// neither, Before selects the entries deleted before that time; zero: all.
	Ino    fsapi.Ino
	Path   string
	Before time.Time
	// Filter, unless nil, limits the selection. A directory then stays as long as an entry below it does, which may be
	// somebody else's. Filter may call the FS.
	Filter func(*TrashEntry) bool
}

// PurgeTrash permanently deletes entries of the trash, and returns their number. It skips open files. It returns
// fsapi.NotExist if q names a tree that the trash does not have, or that the filter rejects.
func (fs *FS) PurgeTrash(ctx context.Context, q TrashPurge) (int, error) {
	if err := fs.leases.recallAll(ctx, nil); err != nil {
		return 0, err
	}
	u := &fs.trashRestorer
	u.mu.Lock()
	defer u.mu.Unlock()
	p := &trashPurger{fs: fs, ctx: ctx, filter: q.Filter, needed: map[fsapi.Ino]bool{}}
	if q.Ino == 0 && q.Path == "" {
		return p.purge(func(e *TrashEntry) bool { return q.Before.IsZero() || e.Deleted.Before(q.Before) })
	}
	top, err := fs.findTrash(ctx, &Undelete{Ino: q.Ino, Path: q.Path})
	if err != nil && fsapi.KindOf(err) != fsapi.NotExist {
		return 0, err
	}
	if top == nil || q.Filter != nil && !q.Filter(top) {
		what := "nothing that was at " + cleanPath(q.Path) + " is"
		if q.Ino != 0 {
			what = fmt.Sprintf("inode %d is not", q.Ino)
		}
		return 0, fsapi.Errorf(fsapi.NotExist, "%s in the trash (strake trash list shows what is)", what)
	}
	isTop := func(e *TrashEntry) bool {
		return e.Ino == top.Ino && e.IsRemovedLink == top.IsRemovedLink && e.Deleted.Equal(top.Deleted)
	}
	if top.Attr.Type != fsapi.TypeDirectory {
		return p.purge(isTop)
	}
	plan := undeletePlan{Top: top.Ino, Dir: top.Parent, Until: top.Deleted.UnixNano()}
	if err := u.findDeletionStart(ctx, fs, &plan, &Undelete{}); err != nil {
		return 0, err
	}
	// Purge the directory last: its descendants are found through it.
	n, err := p.purge(func(e *TrashEntry) bool { return plan.covers(e) && p.isBelow(plan.Top, e) })
	if err != nil {
		return n, err
	}
	m, err := p.purge(isTop)
	return n + m, err
}

// PurgeDeletions permanently deletes the entries that ids cover, and returns their number. It skips open files. visible is
// the TrashQuery.Filter of the listing that ids come from. If authorize refuses one of their trees, nothing is deleted;
// entries within a tree that it refuses stay. Both may be nil. It returns fsapi.NotExist if the trash has nothing of ids.
func (fs *FS) PurgeDeletions(ctx context.Context, ids []DeletionID, visible func(*TrashEntry) bool, authorize func(*TrashEntry) error) (int, error) {
	if err := fs.leases.recallAll(ctx, nil); err != nil {
		return 0, err
	}
	fs.trashRestorer.mu.Lock()
	defer fs.trashRestorer.mu.Unlock()
	type removal struct {
		ino, dir fsapi.Ino
		at       int64
	}
	keyOf := func(e *TrashEntry) removal { return removal{e.Ino, e.Parent, e.Deleted.UnixNano()} }
	selected := map[removal]bool{}
	var refused error
	s := trashScan{filter: visible, grown: func(_ *TrashedTree, e *TrashEntry) { selected[keyOf(e)] = true }}
	err := scanDeletions(ctx, fs, ids, &s, func(_ *DeletionID, t *TrashedTree) bool {
		if selected[keyOf(&t.TrashEntry)] = true; authorize != nil && refused == nil {
			refused = authorize(&t.TrashEntry)
		}
		return true
	})
	if err = cmp.Or(err, refused); err != nil || len(selected) == 0 {
		return 0, cmp.Or(err, errNoDeletion())
	}
	p := &trashPurger{fs: fs, ctx: ctx, needed: map[fsapi.Ino]bool{}}
	if authorize != nil {
		p.filter = func(e *TrashEntry) bool { return authorize(e) == nil }
	}
	return p.purge(func(e *TrashEntry) bool { return selected[keyOf(e)] })
}

// trashPurger is one call of PurgeTrash.
type trashPurger struct {
	fs     *FS
	ctx    context.Context
	filter func(*TrashEntry) bool
	needed map[fsapi.Ino]bool // directories that lead to entries which stay; empty without a filter
	err    error              // of the first read that failed; nothing more is purged
}

// purge deletes the selected entries that the filter accepts. They come oldest first, so a directory follows its contents.
func (p *trashPurger) purge(selected func(*TrashEntry) bool) (int, error) {
	n, err := p.fs.reclaimer.purgeTrash(p.ctx, func(e *TrashEntry) bool {
		purge := false
		switch {
		case p.err != nil:
			// After a failure, nothing more is deleted.
		case p.needed[e.Ino]:
			// Something in this directory stays.
		case selected(e):
			purge = p.filter == nil || p.accepts(e)
		}
		if !purge && p.filter != nil {
			p.needed[e.Parent] = true
		}
		return purge
	})
	return n, cmp.Or(err, p.err)
}

// accepts asks the filter. A removed hard link comes without its path and attributes.
func (p *trashPurger) accepts(e *TrashEntry) bool {
	return (!e.IsRemovedLink || p.read(func(tx *meta.Tx) error {
		in, err := tx.Inode(e.Ino)
		if err == nil {
			e.Attr = in.Attr
			e.Path, err = tx.TrashPath(e)
		}
		return err
	})) && p.filter(e)
}

func (p *trashPurger) isBelow(top fsapi.Ino, e *TrashEntry) (below bool) {
	ok := p.read(func(tx *meta.Tx) (err error) {
		below, err = tx.IsAncestor(top, e.Parent)
		return err
	})
	return ok && below
}

// read reports whether fn succeeded. fsapi.Stale is no error: a purged inode cuts an entry off.
func (p *trashPurger) read(fn func(*meta.Tx) error) bool {
	err := p.fs.view(p.ctx, fn)
	if !errors.Is(err, fsapi.Stale) {
		p.err = cmp.Or(p.err, err)
	}
	return err == nil
}
