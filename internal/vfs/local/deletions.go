package local

import (
	"context"
	"fmt"
	"path"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Deletion is one line in a listing of the trash: see deletionid.go.
type Deletion struct {
	ID DeletionID
	// TrashEntry is the top of the newest tree, but Expires is the earliest of all tops.
	TrashEntry
	Trees   int64    // how many it has
	Dir     string   // the innermost directory that had all of them, from the root with a slash in front
	Paths   []string // of the first maxDeletionPaths
	Entries int64    // in all trees, with their tops
	Bytes   int64    // total size of the regular files

	since int64 // its earliest removal so far, in Unix nanoseconds
}

const maxDeletionPaths = 3

// DeletionQuery selects a page of Deletions.
type DeletionQuery struct {
	TrashQuery
	// Open, unless zero, replaces Ino and Path. It lists the trees of a deletion or, if that is one directory, the contents.
	Open  DeletionID
	After string // the cursor that came with the page before
}

// Deletions lists the trash like a directory, newest first. next is the cursor of the next page, or "" on the last. It
// returns fsapi.NotExist if the trash has nothing of q.Open, or q.Path is neither live nor in the trash. A page reads the
// entries of all earlier ones, to learn where their deletions end.
func (fs *FS) Deletions(ctx context.Context, q DeletionQuery) (list []*Deletion, next string, err error) {
	p := &deletionPage{limit: q.limit(), open: map[deletionKey]*Deletion{}, ofTree: map[*TrashedTree]*Deletion{}}
	if q.After != "" {
		if _, err := fmt.Sscanf(q.After, "%x-%x", &p.after.at, &p.after.ties); err != nil || p.after.String() != q.After {
			return nil, "", fsapi.Errorf(fsapi.Invalid, "%.100q is not a cursor: pass the field next of the page before", q.After)
		}
	}
	if err := fs.leases.recallAll(ctx, nil); err != nil {
		return nil, "", err
	}
	fs.trashTrimmer.trim()
	s := &trashScan{strict: true, filter: q.Filter, grown: p.grown}
	if q.Open != (DeletionID{}) {
		err = p.listOpened(ctx, fs, s, q.Open)
	} else {
		err = p.listWithin(ctx, fs, s, &q.TrashQuery)
	}
	if err != nil {
		return nil, "", err
	}
	if p.more {
		next = p.last.String()
	}
	return p.list, next, nil
}

// trashCursor is a position in a listing: after as many lines as ties whose newest removal was at a time.
type trashCursor struct{ at, ties int64 }

func (c trashCursor) String() string { return fmt.Sprintf("%x-%x", c.at, c.ties) }

// deletionPage gathers the trees of a trashScan into one page of deletions.
type deletionPage struct {
	limit       int
	after, last trashCursor // after is zero for the first page
	list        []*Deletion
	more        bool
	since       int64 // the earliest removal of a deletion that may still grow

	open   map[deletionKey]*Deletion // the oldest with each key; also those of earlier pages
	ofTree map[*TrashedTree]*Deletion
}

func (p *deletionPage) listWithin(ctx context.Context, fs *FS, s *trashScan, q *TrashQuery) (err error) {
	if a, err := vfs.Walk(ctx, fs, fsapi.Root, q.Path, true); err == nil && q.Ino == 0 && a.Type == fsapi.TypeDirectory && a.Ino != fsapi.RootIno {
		q.Ino = a.Ino // rather than a deleted one with that path
	}
	if s.within, s.name, err = fs.resolveTrashQuery(ctx, q); err != nil {
		return err
	}
	s.satisfied = func(at int64) bool { return p.more && exceedsGap(p.since, at) }
	s.start = func(t *TrashedTree) bool {
		if s.name != "" { // the id of its deletion would cover other names
			return p.add(t, treeKeyOf(t))
		}
		return p.add(t, deletionKeyOf(t, s.within))
	}
	return s.run(ctx, fs)
}

func (p *deletionPage) listOpened(ctx context.Context, fs *FS, s *trashScan, id DeletionID) error {
	var only *TrashedTree
	trees := 0
	err := scanDeletions(ctx, fs, []DeletionID{id}, s, func(_ *DeletionID, t *TrashedTree) bool {
		only, trees = t, trees+1
		p.add(t, treeKeyOf(t))
		return true
	})
	if err == nil && trees == 0 {
		return errNoDeletion()
	}
	if err != nil || trees > 1 || only.Attr.Type != fsapi.TypeDirectory {
		return err
	}
	p.list, p.last = nil, trashCursor{}
	s.until, s.within = only.Deleted.UnixNano(), only.Ino
	s.satisfied = func(at int64) bool { return p.more || at < only.since }
	s.start = func(t *TrashedTree) bool {
		return t.since >= only.since && !t.Replaced && t.Deletion == only.Deletion && p.add(t, treeKeyOf(t))
	}
	return s.run(ctx, fs)
}

// add puts a tree into the deletion with a key, or begins one. It reports false for a tree of a later page.
func (p *deletionPage) add(t *TrashedTree, key deletionKey) bool {
	at, dir := t.since, path.Dir(cleanPath(t.Path))
	d := p.open[key]
	if d == nil || exceedsGap(d.since, at) || key.kind == byCaller && d.since-at > int64(maxSelectionGap) {
		if len(p.list) == p.limit {
			p.more = true
			delete(p.open, key)
			return false
		}
		if p.last.at != at {
			p.last = trashCursor{at: at}
		}
		p.last.ties++
		d = &Deletion{ID: DeletionID{deletionKey: key, last: at}, TrashEntry: t.TrashEntry, Dir: dir}
		if p.after.at == 0 || at < p.after.at || at == p.after.at && p.last.ties > p.after.ties {
			p.list = append(p.list, d)
		}
		if key.kind != byInode {
			p.open[key] = d
		}
	}
	for dir != d.Dir && !strings.HasPrefix(dir, strings.TrimSuffix(d.Dir, "/")+"/") {
		d.Dir = path.Dir(d.Dir)
	}
	if d.Trees++; d.Trees <= maxDeletionPaths {
		d.Paths = append(d.Paths, cleanPath(t.Path))
	}
	if t.Expires.Before(d.Expires) {
		d.Expires = t.Expires
	}
	if d.ID.first = at; t.Attr.Type == fsapi.TypeDirectory {
		p.ofTree[t] = d
	}
	p.count(d, &t.TrashEntry)
	return true
}

func (p *deletionPage) grown(t *TrashedTree, e *TrashEntry) {
	if d := p.ofTree[t]; d != nil {
		p.count(d, e)
	}
}

func (p *deletionPage) count(d *Deletion, e *TrashEntry) {
	d.Entries++
	d.Bytes += bytesOf(e)
	d.since, p.since = e.Deleted.UnixNano(), e.Deleted.UnixNano()
}
