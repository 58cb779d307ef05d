package access

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// Folders lists and restores the earlier states of a volume's folders for one principal. Safe for concurrent use.
type Folders struct{ v *View }

// FoldersOf returns the Folders of a view's principal and volume.
func FoldersOf(v *View) Folders { return Folders{v} }

// FolderVersion is the state of a folder in one snapshot.
type FolderVersion struct {
	ID       string
	Snapshot vfs.Snapshot

	ino  fsapi.Ino // in the snapshot
	path string    // the folder's path in the snapshot
	then *decision
}

// Versions returns the snapshots of the folder at path that the principal may list, newest first. It follows
// renames, and returns nothing if path is not a folder now. snapshots are the volume's, oldest first.
func (f Folders) Versions(ctx context.Context, c *fsapi.Cred, path string, snapshots []vfs.Snapshot) (list []FolderVersion, err error) {
	v := f.v
	d, err := v.begin(ctx)
	if path = v.clean(path); err != nil || d.Dir != 0 || path == "" || hasDotElement(path) || hidden(path) {
		return nil, err
	}
	if err := d.allow(path, true, ListBucket); err != nil {
		return nil, unlessDenied(err)
	}
	t, err := d.lineageOf(path, fsapi.TypeDirectory)
	if err != nil || t.attr.Ino == 0 {
		return nil, err
	}
	for _, s := range recentSnapshots(snapshots) {
		one := FolderVersion{ID: snapshotID + s.Name, Snapshot: s}
		if one.path, err = t.stepBack(&s); err == nil {
			one.ino = t.attr.Ino
			one.then, err = d.asOf(s.Created)
		}
		if err == nil {
			err = one.then.allow(one.path, true, ListBucket)
		}
		if err == nil { // check search permission on each directory of the path
			_, _, err = d.resolve(d.cred(c), snapshotPath(&s, one.path)+"/.")
		}
		if err == nil {
			list = append(list, one)
		} else if !missingOrDenied(err) {
			return nil, err
		}
	}
	return list, nil
}

// FolderRestore holds the arguments of Folders.Restore.
type FolderRestore struct {
	Path, ID  string         // the folder, and one of its versions
	Snapshots []vfs.Snapshot // as for View.Versions
	// TakeUndo takes the snapshot of the present state. It is called once, before the first change.
	TakeUndo func(ctx context.Context, source *vfs.Snapshot) (vfs.Snapshot, error)
	// Progress is called after TakeUndo, and for every entry of the snapshot.
	Progress func(*FolderRestored)
}

// FolderRestored counts what a restore has done.
type FolderRestored struct {
	Visited, Changed, Removed int64
	// Retained and Denied list all paths that were left unchanged. Retained paths are under
	// retention. For Denied paths the principal lacks a right, the file type is not restored, or the file was
	// written during the restore.
	Retained, Denied []string
	Written          []string // the paths in Denied that were written during the restore
	Undo             string   // the name of the snapshot from TakeUndo; empty: nothing was changed
}

// Restore returns a folder to its state in a snapshot, using only operations that the principal is allowed. An
// entry is restored only if they could read it at the time of the snapshot. It is removed or replaced only if
// they could get it back from the undo snapshot. Existing entries keep their permissions.
//
// The restore is not atomic. The returned counts are valid even after an error.
func (f Folders) Restore(ctx context.Context, c *fsapi.Cred, req FolderRestore) (FolderRestored, error) {
	v, path := f.v, f.v.clean(req.Path)
	d, err := v.begin(ctx)
	if err == nil {
		err = d.allow(path+"/*", false, PutObject, getObjectVersion)
	}
	if err != nil {
		return FolderRestored{}, err
	}
	list, err := f.Versions(ctx, c, path, req.Snapshots)
	i := slices.IndexFunc(list, func(one FolderVersion) bool { return one.ID == req.ID })
	if i < 0 {
		return FolderRestored{}, cmp.Or(err, fsapi.Errorf(fsapi.NotExist,
			"there is no folder %s with the version %q ('strake versions' lists those of a folder)", req.Path, req.ID))
	}
	_, top, err := d.resolve(d.cred(c), path)
	if err != nil {
		return FolderRestored{}, err
	}
	r := &folderRestore{v: v, ctx: ctx, c: c, req: req, from: &list[i], top: path, changed: map[string]bool{}, skipped: map[string]bool{}}
	// Remove before copying, to free quota.
	for _, pass := range []func(folderPair) error{r.arrange, r.prune, r.fill} {
		if err := pass(folderPair{old: r.from.ino, live: top.Ino}); err != nil {
			return r.done, err
		}
	}
	return r.done, v.Syncfs(ctx)
}

// folderRestore is one run of Folders.Restore.
type folderRestore struct {
	v    *View
	ctx  context.Context
	c    *fsapi.Cred
	req  FolderRestore
	from *FolderVersion
	top  string // the folder's path now

	undo    vfs.Snapshot    // zero before the first change
	changed map[string]bool // the files that arrange has counted, by folderEntry.rel
	skipped map[string]bool // the entries that done lists, likewise
	done    FolderRestored
}

// folderPair is a directory of the snapshot and its live counterpart.
type folderPair struct {
	old, live fsapi.Ino // old is 0 if the snapshot lacks it
	rel       string    // the path of both below the folder: /a/b, or ""
}

// folderEntry is a name in a folderPair. An Attr is zero where the name is missing.
type folderEntry struct {
	dir       fsapi.Ino // live
	name, rel string
	old, live fsapi.Attr
}

func (e *folderEntry) pair() folderPair {
	if e.old.Type != fsapi.TypeDirectory {
		return folderPair{0, e.live.Ino, e.rel}
	}
	return folderPair{e.old.Ino, e.live.Ino, e.rel}
}

func (e *folderEntry) isDirInBoth() bool {
	return e.old.Type == fsapi.TypeDirectory && e.live.Type == fsapi.TypeDirectory
}

// each calls fn for every name in dir, which is p.old or p.live. It passes the errors of fn through skip.
func (r *folderRestore) each(p folderPair, dir fsapi.Ino, fn func(*folderEntry) error) error {
	d, err := r.v.begin(r.ctx)
	if err == nil {
		err = d.allow(r.top+p.rel, true, ListBucket)
	}
	if err == nil && p.old != 0 {
		err = r.from.then.allow(r.from.path+p.rel, true, ListBucket)
	}
	for _, ino := range []fsapi.Ino{p.old, p.live} {
		if err == nil && ino != 0 {
			err = r.v.fs.Access(r.ctx, d.cred(r.c), ino, mayRead|maySearch)
		}
	}
	if err != nil {
		return err
	}
	return forEachChild(r.ctx, r.v.fs, dir, func(m fsapi.Dirent) error {
		if strings.HasPrefix(m.Name, s3Prefix) || vfs.IsUploadTemp(m.Name) {
			return nil
		}
		e := &folderEntry{dir: p.live, name: m.Name, rel: p.rel + "/" + m.Name}
		var errOld, errLive error
		if p.old != 0 {
			e.old, errOld = r.v.fs.Lookup(r.ctx, fsapi.Root, p.old, m.Name)
		}
		e.live, errLive = r.v.fs.Lookup(r.ctx, fsapi.Root, p.live, m.Name)
		if errOld != nil && !errors.Is(errOld, fsapi.NotExist) { // such as a deleted snapshot, which must not look empty
			return errOld
		}
		if err := unlessMissing(errLive); err != nil {
			return err
		}
		return r.skip(e, fn(e))
	})
}

// skip records the entry as Retained or Denied if err affects only that entry. It returns any other error.
func (r *folderRestore) skip(e *folderEntry, err error) error {
	list := &r.done.Denied
	switch fsapi.KindOf(err) {
	case fsapi.Immutable:
		list = &r.done.Retained
	case fsapi.Access, fsapi.NotPermitted:
	default:
		return err
	}
	if path := r.top + e.rel; !r.skipped[e.rel] {
		*list, r.skipped[e.rel] = append(*list, path), true
		if errors.Is(err, errWritten) {
			r.done.Written = append(r.done.Written, path)
		}
	}
	return nil
}

// mayRead checks that d allows reading the inode a, as if it were at path.
func (r *folderRestore) mayRead(d *decision, path string, a *fsapi.Attr) error {
	if a.Type == fsapi.TypeDirectory {
		return d.allow(path, true, ListBucket)
	}
	d.cachedPath, d.cachedIno = path, a.Ino
	if err := d.allow(path, false, GetObject, getObjectVersion); err != nil || a.Type == fsapi.TypeSymlink {
		return err
	}
	record, err := xattrOf(r.ctx, r.v.fs, a.Ino, ObjectXattr)
	if object := objectmeta.Parse(record); a.Type != fsapi.TypeRegular || object.IsSSEC() { // a copy of its bytes would be useless
		return cmp.Or(err, fsapi.Errorf(fsapi.NotPermitted, "only an administrator restores %s", path))
	}
	if err != nil {
		return err
	}
	return r.v.fs.Access(r.ctx, d.cred(r.c), a.Ino, mayRead)
}

// mayRestore checks the rights to an entry of the snapshot, then and now, and prepares the undo.
func (r *folderRestore) mayRestore(e *folderEntry) (*decision, error) {
	d, err := r.v.begin(r.ctx)
	if err == nil {
		err = cmp.Or(r.mayRead(r.from.then, r.from.path+e.rel, &e.old), r.mayRead(&d, r.top+e.rel, &e.old))
	}
	if err == nil {
		err = d.allowNewName(r.top+e.rel, e.old.Type == fsapi.TypeDirectory)
	}
	if err == nil {
		err = r.takeUndo()
	}
	return &d, err
}

// mayDiscard checks that the principal may replace or delete a live entry, and could restore it from the undo
// snapshot.
func (r *folderRestore) mayDiscard(e *folderEntry, action string) error {
	d, err := r.v.begin(r.ctx)
	if err == nil {
		err = cmp.Or(r.mayRead(&d, r.top+e.rel, &e.live), d.allow(r.top+e.rel, e.live.Type == fsapi.TypeDirectory, action))
	}
	if err == nil {
		err = r.takeUndo()
	}
	if err != nil {
		return err
	}
	saved, err := r.v.fs.Getattr(r.ctx, inSnapshot(&r.undo, e.live.Ino))
	if unlessMissing(err) == nil && (err != nil || saved.Type == fsapi.TypeRegular && !saved.HasContent(e.live.ContentStamp())) {
		return errWritten
	}
	return err
}

func (r *folderRestore) takeUndo() (err error) {
	if r.undo.ID != 0 {
		return nil
	}
	if r.undo, err = r.req.TakeUndo(r.ctx, &r.from.Snapshot); err != nil {
		return fsapi.Wrap(fsapi.Busy, err, "nothing was restored") // skip does not swallow Busy
	}
	r.done.Undo = r.undo.Name
	r.req.Progress(&r.done)
	return nil
}

// arrange is the first pass. It moves back what was renamed inside the folder, so that it keeps its shares, links and
// permissions, and creates the missing directories.
func (r *folderRestore) arrange(p folderPair) error {
	return r.each(p, p.old, func(e *folderEntry) error {
		r.done.Visited++
		r.req.Progress(&r.done)
		if e.live.Ino != 0 && e.live.Type != e.old.Type && e.live.Type != fsapi.TypeDirectory {
			if err := r.remove(e); err != nil {
				return err
			}
		}
		if e.live.Ino == 0 {
			if err := r.moveBack(e); err != nil {
				return err
			}
		}
		if e.live.Ino == 0 && e.old.Type == fsapi.TypeDirectory {
			if err := r.makeDir(e); err != nil {
				return err
			}
		}
		if e.isDirInBoth() {
			return r.arrange(e.pair())
		}
		return nil
	})
}

// moveBack gives the inode of a missing entry its old name, if it is elsewhere in the folder and can be moved.
func (r *folderRestore) moveBack(e *folderEntry) error {
	ino := e.old.Ino & liveInoMask
	path, err := r.v.pathOf(r.ctx, ino)
	if err != nil || !below(path, r.top) || path == r.top || hidden(path) || e.old.Type != fsapi.TypeDirectory && e.old.Nlink > 1 {
		return unlessMissing(err)
	}
	d, err := r.mayRestore(e)
	if err != nil {
		return err
	}
	dir, a, err := d.resolve(d.cred(r.c), path)
	if err == nil && a.Ino == ino {
		err = r.v.Rename(r.ctx, r.c, dir, path[len(parentOf(path))+1:], e.dir, e.name, vfs.RenameNoReplace)
	}
	if err == nil && a.Ino == ino { // else a copy is made
		e.live = a
		if r.done.Changed++; a.Type != fsapi.TypeDirectory && !sameContent(&e.old, &a) {
			r.changed[e.rel] = true
		}
	}
	return nil
}

func (r *folderRestore) makeDir(e *folderEntry) error {
	d, err := r.mayRestore(e)
	if err == nil {
		e.live, err = r.v.Mknod(r.ctx, r.c, e.dir, e.name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o700})
	}
	if err != nil {
		return err
	}
	r.done.Changed++
	return r.copyPermissions(d, &e.old, e.live.Ino)
}

// prune is the second pass. It removes what the snapshot lacks.
func (r *folderRestore) prune(p folderPair) error {
	return r.each(p, p.live, func(e *folderEntry) error {
		if e.live.Type == fsapi.TypeDirectory {
			if err := r.prune(e.pair()); err != nil {
				return err
			}
		}
		if e.live.Ino == 0 || e.live.Type == e.old.Type {
			return nil
		}
		return r.remove(e)
	})
}

func (r *folderRestore) remove(e *folderEntry) error {
	if err := r.mayDiscard(e, DeleteObject); err != nil {
		return err
	}
	var err error
	if e.live.Type == fsapi.TypeDirectory {
		err = r.v.Rmdir(r.ctx, r.c, e.dir, e.name)
	} else {
		err = r.runIfUnchanged(e, vfs.Op{Kind: vfs.OpRemove, Path: r.top + e.rel})
	}
	if err == nil {
		e.live = fsapi.Attr{}
		r.done.Removed++
	}
	if errors.Is(err, fsapi.NotEmpty) || errors.Is(err, fsapi.NotExist) { // skip has recorded the remaining entries
		return nil
	}
	return err
}

// fill is the last pass. It copies the files that are missing or differ.
func (r *folderRestore) fill(p folderPair) error {
	return r.each(p, p.old, func(e *folderEntry) error {
		r.req.Progress(&r.done)
		switch {
		case e.isDirInBoth():
			return r.fill(e.pair())
		case e.old.Type == fsapi.TypeDirectory || e.live.Ino != 0 && (e.live.Type != e.old.Type || sameContent(&e.old, &e.live)):
			return nil
		}
		return r.put(e)
	})
}

// sameContent reports whether a live inode is certainly what it was in a snapshot. Equal sizes and times do not
// prove that: a program can set the time back.
func sameContent(old, live *fsapi.Attr) bool {
	return old.Ino&liveInoMask == live.Ino && old.Size == live.Size && (old.Type != fsapi.TypeRegular || live.HasContent(old.ContentStamp()))
}

// put builds a file or symbolic link under a temporary name, and renames it into place.
func (r *folderRestore) put(e *folderEntry) error {
	d, err := r.mayRestore(e)
	if err == nil && e.live.Ino != 0 {
		err = r.mayDiscard(e, PutObject)
	}
	if err != nil {
		return err
	}
	temp, path := r.v.TempName("restore", e.name), r.top+e.rel
	defer forgetTemp(r.v, temp)
	if err = r.build(d, e, temp); err == nil && e.live.Ino != 0 {
		err = r.runIfUnchanged(e, vfs.Op{Kind: vfs.OpRename, Path: parentOf(path) + "/" + temp, To: path})
	} else if err == nil {
		if err = r.v.Rename(r.ctx, r.c, e.dir, temp, e.dir, e.name, vfs.RenameNoReplace); errors.Is(err, fsapi.Exist) {
			err = errWritten
		}
	}
	if err != nil {
		return cmp.Or(r.v.Discard(r.ctx, r.c, e.dir, temp), err)
	}
	if !r.changed[e.rel] {
		r.done.Changed++
	}
	return nil
}

// runIfUnchanged runs op, which replaces or removes a live file. It returns errWritten if that was written, replaced or moved
// since it was looked up, as it can be during a long copy: the undo snapshot would lack that content.
func (r *folderRestore) runIfUnchanged(e *folderEntry, op vfs.Op) error {
	now, err := r.v.fs.Lookup(r.ctx, fsapi.Root, e.dir, e.name)
	if errors.Is(err, fsapi.NotExist) && op.Kind == vfs.OpRename || err == nil && !sameContent(&e.live, &now) {
		return errWritten
	}
	if err != nil {
		return err
	}
	guard := vfs.Op{Kind: vfs.OpSetattr, Path: r.top + e.rel, IfIno: now.Ino, IfChange: now.Change}
	if _, err = r.v.Batch(r.ctx, r.c, []vfs.Op{guard, op}); errors.Is(err, fsapi.Precondition) || errors.Is(err, fsapi.NotExist) {
		return errWritten
	}
	return err
}

var errWritten = fsapi.Errorf(fsapi.NotPermitted, "the file was written during the restore")

func (r *folderRestore) build(d *decision, e *folderEntry, temp string) error {
	fs, c := r.v.fs, d.cred(r.c)
	if e.old.Type == fsapi.TypeSymlink {
		target, err := fs.Readlink(r.ctx, e.old.Ino)
		if err == nil {
			_, err = fs.Mknod(r.ctx, c, e.dir, temp, vfs.NewNode{Type: fsapi.TypeSymlink, Mode: 0o777, Target: target})
		}
		return err
	}
	old, err := fs.Open(r.ctx, c, e.old.Ino, vfs.OpenRead)
	if err != nil {
		return err
	}
	defer func() { _ = old.Close() }() // it was only read
	return r.v.copyTo(r.ctx, c, old, &e.old, e.dir, temp, func(made fsapi.Ino, _ vfs.File) error {
		if e.live.Ino != 0 {
			mode := e.live.Mode & 0o777
			if err := r.v.Inherit(r.ctx, r.c, &e.live, made, e.dir, temp, &mode); err != nil {
				return err
			}
			_, err := fs.Setattr(r.ctx, asServer(c), made, vfs.SetAttr{Mode: &mode}) // Inherit does not set a read-only mode
			return err
		}
		return r.copyPermissions(d, &e.old, made)
	})
}

// copyPermissions gives a new inode the user attributes, ACLs, owner and mode of an old one, as far as the principal
// can, as cp -p does. If the group cannot be kept, the new group gets no rights.
func (r *folderRestore) copyPermissions(d *decision, old *fsapi.Attr, ino fsapi.Ino) error {
	const accessACL, defaultACL = "system.posix_acl_access", "system.posix_acl_default"
	fs, c := r.v.fs, d.cred(r.c)
	// The directory's default ACL may name users who could not read the old one.
	if err := fs.Removexattr(r.ctx, c, ino, accessACL); err != nil && !errors.Is(err, fsapi.NoAttr) {
		return err
	}
	set := vfs.SetAttr{Gid: &old.Gid}
	mode := old.Mode & 0o777
	if old.Type == fsapi.TypeDirectory {
		mode = old.Mode & fsapi.ModeMask
	}
	if c.Uid == 0 {
		set.Uid = &old.Uid
	} else if old.Type == fsapi.TypeDirectory {
		mode |= 0o700 // the restore must still create its entries
	}
	if _, err := fs.Setattr(r.ctx, c, ino, set); errors.Is(err, fsapi.NotPermitted) {
		mode &^= 0o070
	} else if err != nil {
		return err
	}
	names, err := fs.Listxattr(r.ctx, c, old.Ino)
	for _, name := range names {
		own := strings.HasPrefix(name, "user.") && !strings.HasPrefix(name, s3Xattrs) && !strings.HasPrefix(name, "user.strake.")
		if err == nil && (own || name == accessACL || name == defaultACL) {
			var value []byte
			if value, err = fs.Getxattr(r.ctx, c, old.Ino, name); err == nil {
				err = fs.Setxattr(r.ctx, c, ino, name, value, 0)
			}
		}
	}
	if err == nil {
		_, err = fs.Setattr(r.ctx, c, ino, vfs.SetAttr{Mode: &mode})
	}
	return err
}
