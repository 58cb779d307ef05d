package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// RestoreRequest holds the arguments of FS.RestoreSnapshot.
type RestoreRequest struct {
	Snapshot string
	// Path is the file or directory, from the root of the volume: "" or "/"
	// for all of it.
	Path string
	// To is the path at which to create a copy. If it is empty, Path is restored in place.
	To string
	// RemoveMissing removes Path if the snapshot lacks it, instead of failing with fsapi.NotExist.
	RemoveMissing bool
}

// RestoreResult is the result of a restore.
type RestoreResult struct {
	CopyProgress
	SafetySnapshot string // the name of the snapshot taken first; "" for a copy
	WasMissing     bool   // SafetySnapshot lacks the path
}

// RestoreSnapshot reverts the volume or a subtree to a snapshot, after taking a safety snapshot, or copies it to r.To.
// Data is shared, not copied. The restore is not atomic and does not block other clients; repeating an interrupted one
// resumes it, as FinishRestore does. progress, which may be nil, is called periodically.
func (fs *FS) RestoreSnapshot(ctx context.Context, c *fsapi.Cred, r RestoreRequest, progress func(CopyProgress)) (done RestoreResult, err error) {
	if c.Uid != 0 {
		return done, fsapi.Errorf(fsapi.NotPermitted, "only the superuser restores snapshots")
	}
	id, src, err := fs.findRestoreSource(ctx, &r)
	if err != nil {
		return done, err
	}
	resume, err := fs.leases.suspend(ctx)
	if err != nil {
		return done, err
	}
	defer resume()
	fs.copyMu.Lock()
	defer fs.copyMu.Unlock()
	if r.To != "" {
		done.CopyProgress, err = fs.copyTo(ctx, c, id, src, r.To, progress)
		return done, err
	}
	rec := &restoreRecord{Snapshot: id, Name: r.Snapshot, Path: []byte(r.Path), RemoveMissing: r.RemoveMissing, Began: fs.now()}
	if done, err = fs.runRestore(ctx, c, rec, src, progress); rec.Runs == 0 {
		return done, err
	}
	return done, fs.endRestore(ctx, err)
}

// findRestoreSource checks a request, and returns its snapshot and the inode there. That is 0 if the path is to be removed.
func (fs *FS) findRestoreSource(ctx context.Context, r *RestoreRequest) (fsapi.SnapshotID, fsapi.Ino, error) {
	s, err := fs.Snapshot(ctx, r.Snapshot)
	if err != nil {
		return 0, 0, err
	}
	if r.RemoveMissing && r.To != "" {
		return 0, 0, fsapi.Errorf(fsapi.Invalid, "a restore as a copy removes nothing: leave out --to or --remove-missing")
	}
	if r.RemoveMissing && slices.Contains(splitPath(r.Path), "..") { // the snapshot may lack only a name on the way
		return 0, 0, fsapi.Errorf(fsapi.Invalid, "%q has .. in it: give --remove-missing the plain path", r.Path)
	}
	src, err := fs.resolveInSnapshot(ctx, s.ID, r.Path)
	if r.RemoveMissing && fsapi.KindOf(err) == fsapi.NotExist {
		err = nil
	}
	return s.ID, src, err
}

// runRestore takes a safety snapshot, stores rec with one more run, and restores src in place. REQUIRES copyMu.
func (fs *FS) runRestore(ctx context.Context, c *fsapi.Cred, rec *restoreRecord, src fsapi.Ino, progress func(CopyProgress)) (done RestoreResult, err error) {
	if done.SafetySnapshot, err = fs.createAutoSnapshot(ctx, c, "before-restore", fsapi.RootIno); err != nil {
		return done, err
	}
	before, err := fs.Snapshot(ctx, done.SafetySnapshot)
	if err != nil {
		return done, err
	}
	rec.Before, rec.Runs = cmp.Or(rec.Before, before.Name), rec.Runs+1
	if err := fs.o.Meta.PutSettingJSON(ctx, restoreSetting(fs.vol), rec); err != nil {
		return done, err
	}
	at := string(rec.Path)
	_, err = fs.resolveInSnapshot(ctx, before.ID, at)
	if done.WasMissing = err != nil && fsapi.KindOf(err) == fsapi.NotExist; src == 0 {
		done.CopyProgress, err = fs.removeMissing(ctx, c, rec.Snapshot, at)
	} else {
		done.CopyProgress, err = fs.restoreInPlace(ctx, c, rec.Snapshot, src, at, progress)
	}
	if err == nil {
		err = fs.Syncfs(ctx)
	}
	return done, err
}

// resolveInSnapshot returns the original inode number at a path in a snapshot. It follows no symlinks.
func (fs *FS) resolveInSnapshot(ctx context.Context, id fsapi.SnapshotID, at string) (fsapi.Ino, error) {
	dir := snapIno(id, fsapi.RootIno)
	for _, name := range splitPath(at) {
		a, err := fs.Lookup(ctx, fsapi.Root, dir, name)
		if err != nil {
			return 0, err
		}
		dir = a.Ino
	}
	id2, ino := splitSnapIno(dir)
	if id2 != id || dir < fsapi.FirstSnapshotIno {
		return 0, fsapi.Errorf(fsapi.Invalid, "%q leads out of the snapshot", at)
	}
	return ino, nil
}

// createAutoSnapshot calls createSnapshot with a unique name made of prefix and the time, and returns the name.
func (fs *FS) createAutoSnapshot(ctx context.Context, c *fsapi.Cred, prefix string, top fsapi.Ino) (string, error) {
	base := prefix + "-" + fs.now().UTC().Format("2006-01-02T15:04:05Z")
	for i := 1; ; i++ {
		name := base
		if i > 1 {
			name = fmt.Sprintf("%s-%d", base, i)
		}
		s, err := fs.createSnapshot(ctx, c, vfs.Snapshot{Name: name, Auto: true}, top)
		if err == nil || fsapi.KindOf(err) != fsapi.Exist {
			return s.Name, err
		}
	}
}

// restoreInPlace makes the live path at equal to inode src of a snapshot.
func (fs *FS) restoreInPlace(ctx context.Context, c *fsapi.Cred, id fsapi.SnapshotID, src fsapi.Ino, at string, progress func(CopyProgress)) (CopyProgress, error) {
	t := &treeCopy{fs: fs, c: c, snapshot: id, inPlace: true, onProgress: progress, hardLinks: map[fsapi.Ino]fsapi.Ino{}}
	names := splitPath(at)
	if len(names) == 0 {
		t.top = fsapi.RootIno
		err := t.copyDir(ctx, fsapi.RootIno, fsapi.RootIno)
		return t.counts, err
	}
	dir, err := fs.makeParents(ctx, c, names[:len(names)-1])
	if err != nil {
		return t.counts, err
	}
	name := names[len(names)-1]
	srcInode, err := t.sourceInode(ctx, src)
	if err != nil {
		return t.counts, err
	}
	if srcInode.Type != fsapi.TypeDirectory {
		return t.counts, t.copyEntry(ctx, dir, name, src)
	}
	// Inodes are moved back only from within the directory that has the path now.
	live, err := fs.Lookup(ctx, c, dir, name)
	switch {
	case err == nil && live.Type == fsapi.TypeDirectory:
	case err == nil:
		if err = t.removeTree(ctx, dir, name, &live); err != nil {
			return t.counts, err
		}
		fallthrough
	default:
		if err != nil && fsapi.KindOf(err) != fsapi.NotExist {
			return t.counts, err
		}
		ino, err := t.attachInode(ctx, dir, name, srcInode, nil)
		if err != nil {
			return t.counts, err
		}
		live.Ino = ino
	}
	t.top = live.Ino
	err = t.copyDir(ctx, src, live.Ino)
	return t.counts, err
}

// removeMissing removes a path that a snapshot lacks, and then the empty directories above it that the snapshot lacks too.
func (fs *FS) removeMissing(ctx context.Context, c *fsapi.Cred, id fsapi.SnapshotID, at string) (CopyProgress, error) {
	t := &treeCopy{fs: fs, c: c, snapshot: id, inPlace: true}
	names, live := splitPath(at), []fsapi.Attr{{Ino: fsapi.RootIno}} // live[i] is the directory of names[i]
	for i, name := range names {
		a, err := fs.Lookup(ctx, c, live[i].Ino, name)
		if errors.Is(err, fsapi.NotExist) {
			return t.counts, nil
		}
		if err != nil {
			return t.counts, err
		}
		live = append(live, a)
	}
	last := len(names) - 1
	if err := t.removeTree(ctx, live[last].Ino, names[last], &live[last+1]); err != nil {
		return t.counts, t.skipIfRetained(ctx, live[last].Ino, names[last], err)
	}
	for i := last - 1; i >= 0; i-- {
		_, err := fs.resolveInSnapshot(ctx, id, path.Join(names[:i+1]...))
		if !errors.Is(err, fsapi.NotExist) {
			return t.counts, err
		}
		if err := fs.Rmdir(ctx, c, live[i].Ino, names[i]); errors.Is(err, fsapi.NotEmpty) {
			break
		} else if err != nil {
			return t.counts, err
		}
		t.counts.Removed++
	}
	return t.counts, nil
}

// copyTo copies an inode of a snapshot to an unused path. It builds the copy under the name .NAME.part, where an
// interrupted copy resumes, and renames it when it is complete.
func (fs *FS) copyTo(ctx context.Context, c *fsapi.Cred, id fsapi.SnapshotID, src fsapi.Ino, to string, progress func(CopyProgress)) (CopyProgress, error) {
	t := &treeCopy{fs: fs, c: c, snapshot: id, onProgress: progress, hardLinks: map[fsapi.Ino]fsapi.Ino{}}
	dir, name, err := vfs.WalkParent(ctx, fs, c, to)
	if err != nil {
		return t.counts, err
	}
	if _, err := fs.Lookup(ctx, c, dir.Ino, name); err == nil {
		return t.counts, errExist(to)
	} else if fsapi.KindOf(err) != fsapi.NotExist {
		return t.counts, err
	}
	if z, err := t.liveZone(ctx, dir.Ino); err != nil || z.child(name).inHistory {
		return t.counts, cmp.Or(err, errHistoryReadOnly())
	}
	part := "." + name[:min(len(name), fsapi.MaxName-len("..part"))] + ".part"
	t.c = withoutVersioning(c)
	if err := t.copyEntry(ctx, dir.Ino, part, src); err != nil {
		return t.counts, err
	}
	copied, err := fs.Lookup(ctx, c, dir.Ino, part)
	if err != nil {
		return t.counts, err
	}
	if copied.Type == fsapi.TypeDirectory {
		if err := t.pruneDir(ctx, src, copied.Ino); err != nil {
			return t.counts, err
		}
	}
	t.c = c
	if err := t.renameIntoPlace(ctx, dir.Ino, part, name); err != nil {
		return t.counts, err
	}
	return t.counts, fs.o.Meta.Sync(ctx)
}

// clonePrefix begins the name of the temporary snapshot from which a live tree is cloned.
const clonePrefix = "clone"

// DeleteCloneSnapshots deletes the temporary snapshots of clones that a crash interrupted. It waits for a clone in progress.
func (fs *FS) DeleteCloneSnapshots(ctx context.Context) error {
	fs.copyMu.Lock()
	defer fs.copyMu.Unlock()
	all, err := fs.Snapshots(ctx)
	for _, s := range all {
		if s.Auto && !s.Deleting && strings.HasPrefix(s.Name, clonePrefix+"-") {
			err = errors.Join(err, fs.DeleteSnapshot(ctx, fsapi.Root, s.Name))
		}
	}
	return err
}

// Clone copies a file or directory, live or in a snapshot, to an unused path, sharing its data. The copy is a
// point-in-time image. It preserves internal hard links, extended attributes, ACLs and policies, but not quotas or
// retention.
func (fs *FS) Clone(ctx context.Context, c *fsapi.Cred, from, to string, progress func(CopyProgress)) (done CopyProgress, err error) {
	if c.Uid != 0 {
		return done, fsapi.Errorf(fsapi.NotPermitted, "only the superuser clones")
	}
	a, err := vfs.Walk(ctx, fs, c, from, false)
	if err != nil {
		return done, err
	}
	resume, err := fs.leases.suspend(ctx)
	if err != nil {
		return done, err
	}
	defer resume()
	fs.copyMu.Lock()
	defer fs.copyMu.Unlock()
	if a.Ino >= fsapi.FirstSnapshotIno {
		id, src := splitSnapIno(a.Ino)
		return fs.copyTo(ctx, c, id, src, to, progress)
	}
	if a.Ino >= fsapi.FirstVirtualIno {
		return done, fsapi.Errorf(fsapi.Invalid, "%s is not stored and cannot be cloned", path.Clean(from))
	}
	// A temporary snapshot makes the copy consistent.
	name, err := fs.createAutoSnapshot(ctx, c, clonePrefix, a.Ino)
	if err != nil {
		return done, err
	}
	defer func() { err = errors.Join(err, fs.DeleteSnapshot(context.WithoutCancel(ctx), c, name)) }()
	s, err := fs.Snapshot(ctx, name)
	if err != nil {
		return done, err
	}
	return fs.copyTo(ctx, c, s.ID, a.Ino, to, progress)
}
