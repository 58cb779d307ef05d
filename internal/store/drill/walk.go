package drill

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/store/readonly"
)

// maxLosses bounds the lost files in a stored result.
const maxLosses = 100

// tree is a live volume or one of its snapshots.
type tree struct {
	volume   *meta.Volume
	snapshot fsapi.SnapshotID // 0: the present
	// newer is the next newer tree, which has been walked already. Files that are unchanged in it are skipped.
	newer fsapi.SnapshotID
}

// in returns the tree according to the metadata in s.
func (t tree) in(s *meta.Store) readonly.Tree {
	return readonly.Tree{Meta: s, Volume: t.volume.ID, Snapshot: t.snapshot}
}

// file is one name that is being checked.
type file struct {
	api.DrillFile
	tree
	dir  fsapi.Ino
	name string
	attr fsapi.Attr
	lost bool // it was reported
	// needsOldCopy is reported after the last extent, since another one may have no copy at all.
	needsOldCopy bool
	// parent stands for Path until the file is reported: the paths of a deep tree take quadratic space. It may be nil.
	parent *openDir
}

// openDir is a directory that the walk has entered and not finished.
type openDir struct {
	parent *openDir // nil: it is the root
	name   string
	ino    fsapi.Ino
	depth  int
	last   string         // the entry that was checked last
	next   []fsapi.Dirent // read ahead
	ends   bool           // no entries follow next
}

// readAheadDepth is how many levels keep their entries while the walk is below them.
const readAheadDepth = 64

func (d *openDir) pathOf(name string) string {
	parts := []string{name}
	for ; d != nil; d = d.parent {
		parts = append(parts, d.name)
	}
	slices.Reverse(parts)
	return strings.Join(parts, "/")
}

// walker checks every file of every volume, snapshot and trash. Not for concurrent use.
type walker struct {
	*run
	reader *reader     // nil: no metadata would be left
	stored fsapi.Usage // of all volumes, without snapshots and trash
}

func (r *run) walk(ctx context.Context) error {
	volumes, err := r.present.Volumes(ctx)
	if err != nil {
		return err
	}
	volumes = slices.DeleteFunc(volumes, func(v meta.Volume) bool { return v.Deleting })
	var sum fsapi.Usage
	for i := range volumes {
		err := r.present.View(ctx, volumes[i].ID, func(tx *meta.Tx) error {
			u, err := tx.Usage(fsapi.RootIno)
			sum.Bytes, sum.Inodes = sum.Bytes+u.Bytes, sum.Inodes+u.Inodes
			return err
		})
		if err != nil && !gone(err) {
			return err
		}
	}
	w := &walker{run: r, stored: sum}
	if r.surviving != nil {
		if w.reader, err = newReader(w); err != nil {
			return err
		}
	}
	for i := range volumes {
		if err := w.volume(ctx, &volumes[i]); err != nil {
			return err
		}
	}
	if w.reader == nil {
		return nil
	}
	return w.reader.finish(ctx)
}

// report emits progress. If all content is read it counts bytes instead of files, since one large file takes
// long.
func (w *walker) report() error {
	if w.req.ReadAll {
		return w.progress(api.DrillEvent{Phase: "read files", Done: w.out.Bytes, Total: max(w.stored.Bytes, w.out.Bytes), Unit: api.UnitBytes})
	}
	return w.progress(api.DrillEvent{Phase: "check files", Done: w.out.Files, Total: max(w.stored.Inodes, w.out.Files)})
}

// view runs fn in a read transaction on w.present. It ignores the error for a record that the running server has
// deleted meanwhile.
func (w *walker) view(ctx context.Context, t tree, fn func(*meta.Tx) error) error {
	err := w.present.ViewAt(ctx, t.volume.ID, t.snapshot, fn)
	if w.present == w.o.Meta && gone(err) {
		return nil
	}
	return err
}

func (w *walker) volume(ctx context.Context, v *meta.Volume) error {
	t := tree{volume: v}
	if err := w.walkTree(ctx, t); err != nil {
		return err
	}
	if err := w.trash(ctx, t); err != nil {
		return err
	}
	snapshots, err := w.present.Snapshots(ctx, v.ID)
	if err != nil && !gone(err) {
		return err
	}
	for _, s := range slices.Backward(snapshots) {
		if s.Deleting {
			continue
		}
		root := "/.strake/snapshots/" + s.Name
		if w.surviving != nil && w.surviving != w.present {
			_, err := w.surviving.SnapshotByID(ctx, v.ID, s.ID)
			if gone(err) {
				if err := w.lose(&file{DrillFile: api.DrillFile{Path: root}, tree: t}, api.DrillNewer, "the whole snapshot"); err != nil {
					return err
				}
				continue
			}
			if err != nil {
				return err
			}
		}
		t.newer, t.snapshot = t.snapshot, s.ID
		var failed error
		err := meta.ChangedNames(ctx, w.present, v.ID, s.ID, t.newer, func(n meta.SnapshotName) error {
			failed = w.file(ctx, &file{DrillFile: api.DrillFile{Path: root + n.Path}, tree: t, dir: n.Dir, name: n.Name, attr: n.Attr})
			return failed
		})
		if failed != nil || err != nil && (!gone(err) || w.present != w.o.Meta) {
			return err
		}
	}
	return nil
}

// walkTree checks all entries of a tree, depth first. Renames can create a tree of any depth, so it does not
// recurse, and keeps only names for the levels beyond readAheadDepth.
func (w *walker) walkTree(ctx context.Context, t tree) error {
	for d := (&openDir{ino: fsapi.RootIno}); d != nil; {
		if len(d.next) == 0 && !d.ends {
			err := w.view(ctx, t, func(tx *meta.Tx) (err error) {
				d.next, err = tx.ReadDir(d.ino, d.last, readonly.Page)
				return err
			})
			if err != nil {
				return err
			}
			d.ends = len(d.next) < readonly.Page
		}
		if len(d.next) == 0 {
			d.next, d = nil, d.parent
			continue
		}
		e := d.next[0]
		d.last, d.next = strings.Clone(e.Name), d.next[1:] // the names of a page may share their memory
		if err := w.file(ctx, &file{tree: t, parent: d, dir: d.ino, name: d.last, attr: e.Attr}); err != nil {
			return err
		}
		if e.Type == fsapi.TypeDirectory {
			if d.depth >= readAheadDepth {
				d.next, d.ends = nil, d.ends && len(d.next) == 0
			}
			d = &openDir{parent: d, name: d.last, ino: e.Ino, depth: d.depth + 1}
		}
	}
	return nil
}

func (w *walker) trash(ctx context.Context, t tree) error {
	var last *meta.TrashEntry
	for {
		var entries []meta.TrashEntry
		err := w.view(ctx, t, func(tx *meta.Tx) (err error) {
			entries, err = tx.ListTrash(last, readonly.Page)
			return err
		})
		if err != nil || len(entries) == 0 {
			return err
		}
		for i := range entries {
			last = &entries[i]
			if last.Attr.Type != fsapi.TypeRegular {
				continue
			}
			f := &file{DrillFile: api.DrillFile{Path: "/" + strings.TrimPrefix(last.Path, "/"), Trashed: true}, tree: t, attr: last.Attr}
			if err := w.file(ctx, f); err != nil {
				return err
			}
		}
	}
}

// file checks one name.
func (w *walker) file(ctx context.Context, f *file) error {
	if err := w.report(); err != nil {
		return err
	}
	if seen, err := w.seen(ctx, f); err != nil || seen {
		return err
	}
	directory := f.attr.Type == fsapi.TypeDirectory
	if !directory {
		w.out.Files++
		f.Size = f.attr.Size
	}
	switch {
	case w.surviving == nil && directory:
		return nil
	case w.surviving == nil:
		w.out.Bytes += f.attr.Used
		return w.lose(f, api.DrillNoMetadata, "")
	case w.surviving != w.present:
		why, err := w.outdated(ctx, f)
		if err != nil {
			return err
		}
		if why != "" {
			return w.lose(f, api.DrillNewer, why)
		}
	}
	if f.attr.Type != fsapi.TypeRegular || f.attr.Used == 0 {
		return nil
	}
	for x, err := range f.in(w.surviving).Extents(ctx, f.attr.Ino, 0) {
		if f.lost || gone(err) && w.surviving == w.o.Meta {
			return nil
		}
		if err != nil {
			return err
		}
		if err := w.reader.check(ctx, f, x); err != nil {
			return err
		}
	}
	if f.needsOldCopy {
		return w.lose(f, api.DrillNoCopy, "only an old copy would be left, which garbage collection may delete at any time")
	}
	return nil
}

// extents returns one page of a file's extents, starting at off.
func extents(ctx context.Context, s *meta.Store, f *file, off int64) ([]fsapi.Extent, error) {
	return f.in(s).ExtentPage(ctx, f.attr.Ino, off)
}

// gone reports whether an error says that a record is not there.
func gone(err error) bool { return errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale) }

// seen reports whether a snapshot's file was checked in the next newer state.
func (w *walker) seen(ctx context.Context, f *file) (same bool, err error) {
	if f.snapshot == 0 {
		return false, nil
	}
	err = w.present.ViewAt(ctx, f.volume.ID, f.newer, func(tx *meta.Tx) error {
		in, err := tx.Inode(f.attr.Ino)
		same = err == nil && in.Nlink > 0 && in.Change == f.attr.Change && in.Ctime.Equal(f.attr.Ctime)
		return err
	})
	if gone(err) {
		return false, nil
	}
	return same, err
}

// outdated describes how a file differs in the surviving metadata. It returns "" if the file has the same name
// and content there.
func (w *walker) outdated(ctx context.Context, f *file) (why string, err error) {
	const changed = "an earlier version would come back"
	var old fsapi.Attr
	var named fsapi.Ino // the inode under this name in the surviving metadata, or 0
	err = w.surviving.ViewAt(ctx, f.volume.ID, f.snapshot, func(tx *meta.Tx) error {
		if !f.Trashed {
			in, err := tx.Lookup(f.dir, f.name)
			if err == nil {
				named = in.Ino
			} else if !gone(err) {
				return err
			}
		}
		in, err := tx.Inode(f.attr.Ino)
		if err == nil {
			old = in.Attr
		}
		return err
	})
	if !f.Trashed && named != f.attr.Ino {
		why = "it would come back under an earlier name"
	}
	switch {
	case gone(err) && named != 0:
		return changed, nil
	case gone(err):
		return "it would be missing", nil
	case err != nil || f.attr.Type != fsapi.TypeRegular || old.Change == f.attr.Change:
		return why, err
	case old.Size != f.attr.Size:
		return changed, nil
	}
	for off := int64(0); ; {
		was, werr := extents(ctx, w.surviving, f, off)
		is, ierr := extents(ctx, w.present, f, off)
		switch {
		case werr != nil || ierr != nil:
			return "", errors.Join(werr, ierr)
		case !slices.EqualFunc(was, is, sameContent):
			return changed, nil
		case len(is) < readonly.Page:
			return why, nil
		}
		off = is[len(is)-1].End()
	}
}

func sameContent(a, b fsapi.Extent) bool {
	return a.Off == b.Off && a.Len == b.Len && a.Chunk == b.Chunk && a.ChunkOff == b.ChunkOff
}

// lose records a file as lost and emits it, unless that was done already.
func (w *walker) lose(f *file, reason, detail string) error {
	if f.lost {
		return nil
	}
	if f.lost = true; f.parent != nil {
		f.Path = f.parent.pathOf(f.name)
	}
	f.Volume, f.Reason, f.Detail = f.volume.Name, reason, detail
	w.out.LostFiles++
	w.out.LostBytes += f.Size
	if reason == api.DrillNewer {
		w.out.NewerFiles++
	}
	if len(w.out.Losses) < maxLosses {
		w.out.Losses = append(w.out.Losses, f.DrillFile)
	}
	return w.emit(api.DrillEvent{File: &f.DrillFile})
}
