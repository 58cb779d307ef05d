package local

import (
	"cmp"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Thrown is something as it was thrown away: a directory counts for all that
// was deleted with it.
type Thrown struct {
	TrashEntry
	Entries int64 // what was in a directory, with all below it
	Bytes   int64 // of the files among it; of a file its size
}

// ThrownQuery chooses what Thrown lists.
type ThrownQuery struct {
	Ino   fsapi.Ino // only what was deleted from this directory, which may be deleted itself
	Path  string    // the same, by path
	Limit int       // the most to list; 0: 1000
	// Keep chooses the entries that are listed and counted; nil: all. It may use the volume.
	Keep func(*TrashEntry) bool
}

// Thrown lists what was thrown away, the newest first. more says that there is
// more than the limit. fsapi.NotExist where there is no such directory.
func (fs *FS) Thrown(ctx context.Context, q ThrownQuery) (list []Thrown, more bool, err error) {
	if err := fs.leases.recallAll(ctx, nil); err != nil {
		return nil, false, err
	}
	l := &thrownList{limit: q.Limit, tops: map[fsapi.Ino]int{}}
	if l.limit <= 0 {
		l.limit = 1000
	}
	if q.Ino != 0 || len(splitPath(q.Path)) > 0 {
		if l.within, err = fs.thrownFrom(ctx, &q); err != nil {
			return nil, false, err
		}
	}
	var back meta.TrashBack
	for done := false; !done; {
		page, err := fs.thrownPage(ctx, &back, q.Keep != nil)
		if err != nil || len(page) == 0 {
			return l.list, l.more, err
		}
		last := page[len(page)-1]
		if q.Keep != nil {
			page = slices.DeleteFunc(page, func(e TrashEntry) bool { return !q.Keep(&e) })
		}
		err = fs.view(ctx, func(tx *meta.Tx) error {
			for i := range page {
				fs.freshenTrash(&page[i])
				if err := l.add(tx, &page[i]); err != nil {
					return err
				}
			}
			return nil
		})
		if err != nil {
			return nil, false, err
		}
		done = l.complete(&last)
	}
	return l.list, l.more, nil
}

// thrownPage is the next entries of the trash, the newest first, with their paths if these are wanted.
func (fs *FS) thrownPage(ctx context.Context, back *meta.TrashBack, paths bool) (page []TrashEntry, err error) {
	err = fs.view(ctx, func(tx *meta.Tx) (err error) {
		page, err = back.Next(tx, trashStep)
		for i := 0; paths && err == nil && i < len(page); i++ {
			page[i].Path, err = tx.TrashPath(&page[i])
		}
		return err
	})
	return page, cmp.Or(err, ctx.Err())
}

// thrownFrom is the directory that is asked for, in the trash or not.
func (fs *FS) thrownFrom(ctx context.Context, q *ThrownQuery) (fsapi.Ino, error) {
	if q.Ino != 0 {
		return q.Ino, nil
	}
	e, err := fs.findTrash(ctx, &Undelete{Path: q.Path})
	if err != nil {
		return 0, err
	}
	if e != nil {
		return e.Ino, nil
	}
	a, err := vfs.Walk(ctx, fs, fsapi.Root, q.Path, true)
	return a.Ino, err
}

// thrownList gathers what was deleted together. It holds no more than limit
// entries, whatever was in them.
type thrownList struct {
	limit  int
	within fsapi.Ino // 0: anywhere
	list   []Thrown
	last   []int64           // by entry: when the earliest of it was removed, Unix nanoseconds
	tops   map[fsapi.Ino]int // where a directory is in list
	more   bool
}

// add counts an entry where it belongs. They come from the newest to the oldest,
// a directory before what was in it.
func (l *thrownList) add(tx *meta.Tx, e *TrashEntry) error {
	if l.within != 0 {
		if in, err := tx.IsAncestor(l.within, e.Parent); err != nil && fsapi.KindOf(err) != fsapi.Stale || !in {
			return err
		}
	}
	at := e.Deleted.UnixNano()
	for dir := e.Parent; dir != 0 && dir != l.within; {
		if i, ok := l.tops[dir]; ok {
			if l.last[i]-at > int64(undeleteGap) {
				break
			}
			l.last[i] = at
			l.list[i].Entries++
			l.list[i].Bytes += bytesOf(e)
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
	if len(l.list) == l.limit {
		l.more = true
		return nil
	}
	var err error
	if e.Path, err = tx.TrashPath(e); err != nil {
		return err
	}
	if e.Attr.Type == fsapi.TypeDirectory {
		l.tops[e.Ino] = len(l.list)
	}
	l.list = append(l.list, Thrown{TrashEntry: *e, Bytes: bytesOf(e)})
	l.last = append(l.last, at)
	return nil
}

func bytesOf(e *TrashEntry) int64 {
	if e.Attr.Type != fsapi.TypeRegular || e.Unlinked {
		return 0
	}
	return e.Attr.Size
}

// complete reports whether nothing older than e can belong to what is listed.
func (l *thrownList) complete(e *TrashEntry) bool {
	if !l.more {
		return false
	}
	at := e.Deleted.UnixNano()
	for _, i := range l.tops {
		if l.last[i]-at <= int64(undeleteGap) {
			return false
		}
	}
	return true
}

// EmptyThrown gives up what was at a path last, with all that was deleted with
// it, and says how many entries that were. Files that are open stay until later.
// fsapi.NotExist.
func (fs *FS) EmptyThrown(ctx context.Context, path string) (int, error) {
	if err := fs.leases.recallAll(ctx, nil); err != nil {
		return 0, err
	}
	u := &fs.undeletes
	u.mu.Lock()
	defer u.mu.Unlock()
	top, err := fs.findTrash(ctx, &Undelete{Path: path})
	if err != nil {
		return 0, err
	}
	if top == nil {
		return 0, fsapi.Errorf(fsapi.NotExist, "nothing that was at %s is in the trash (strake trash list shows what is)", clean(path))
	}
	is := func(e *TrashEntry) bool {
		return e.Ino == top.Ino && e.Unlinked == top.Unlinked && e.Deleted.Equal(top.Deleted)
	}
	if top.Attr.Type != fsapi.TypeDirectory {
		return fs.reclaimer.dropTrash(ctx, is)
	}
	p := undeletePlan{Top: top.Ino, Dir: top.Parent, Until: top.Deleted.UnixNano()}
	if err := u.measure(ctx, fs, &p, false); err != nil {
		return 0, err
	}
	// The directory goes last: it says what was in it.
	n, err := fs.reclaimer.dropTrash(ctx, func(e *TrashEntry) bool {
		if !p.spans(e) {
			return false
		}
		below := false
		err := fs.view(ctx, func(tx *meta.Tx) (err error) {
			below, err = tx.IsAncestor(p.Top, e.Parent)
			return err
		})
		return err == nil && below
	})
	if err != nil {
		return n, err
	}
	m, err := fs.reclaimer.dropTrash(ctx, is)
	return n + m, err
}
