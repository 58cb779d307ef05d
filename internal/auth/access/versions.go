package access

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	slashpath "path"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// This file lists, opens and restores earlier versions of a file, from snapshots and from S3 versioning. A user
// needs the rights to the file's path now, and must also have had them when the version was last current (see
// asOf). A new share therefore reveals nothing that was replaced before it was made.

func errNoHistory() error {
	return fsapi.Errorf(fsapi.Access, "this credential is for one directory, and does not reach the trash or earlier versions")
}

// asOf returns a decision for paths as they were at time t. Its user has only the shares that they had then, at
// the paths that those folders had then. Policies are the current ones.
func (d *decision) asOf(t time.Time) (*decision, error) {
	if d.User == nil {
		return d, nil
	}
	then, existed := d.User.AsOf(t)
	if !existed {
		return nil, fsapi.Errorf(fsapi.Access, "this is from before %s was a user", d.User.Name)
	}
	then, err := d.locator().locateAt(then, t)
	return d.as(then), err
}

// Version is an earlier content of a file.
type Version struct {
	ID       string
	Snapshot string // the snapshot that holds it; empty for a noncurrent S3 version
	Path     string // the file's path at the time, if it has been renamed since
	Attr     fsapi.Attr
}

// Prefixes of Version.ID. snapshotID selects the file that a snapshot has at the same path or, if there is
// none, the file under its former path. movedID selects the latter when the snapshot has both.
const snapshotID, movedID, s3ID = "snapshot/", "moved/", "s3/"

// maxVersions bounds the number of snapshots, and of S3 versions, that Versions examines.
const maxVersions = 200

// recentSnapshots returns the snapshots to search for versions, newest first. Undo snapshots have a limit of
// their own, so that users cannot displace the others by restoring often.
func recentSnapshots(snapshots []vfs.Snapshot) (list []vfs.Snapshot) {
	count := map[bool]int{}
	for _, s := range slices.Backward(snapshots) {
		if !s.Deleting && count[s.IsUndo()] < maxVersions {
			list = append(list, s)
			count[s.IsUndo()]++
		}
	}
	return list
}

// Versions returns the earlier versions of the file at path that the principal may read, newest first. It also
// requires s3:GetObjectVersion. snapshots are the volume's, oldest first.
//
// In snapshots it follows renames of the file and of its ancestors, but no symbolic links. A version with the
// size, mtime and fsapi.ContentVersion of the live file or of another version is omitted.
func (v *View) Versions(ctx context.Context, c *fsapi.Cred, path string, snapshots []vfs.Snapshot) ([]Version, error) {
	d, path, err := v.beginVersions(ctx, path)
	if err != nil {
		return nil, err
	}
	ids, err := d.noncurrent(c, path)
	if err != nil {
		return nil, err
	}
	for _, s := range recentSnapshots(snapshots) {
		ids = append(ids, snapshotID+s.Name)
	}
	type content struct {
		size, mtime int64
		version     fsapi.ContentVersion // a program can change the content and set the mtime back
	}
	contentOf := func(a *fsapi.Attr) content { return content{a.Size, a.Mtime.UnixNano(), a.ContentVersion()} }
	seen := map[content]bool{}
	if _, a, err := d.resolve(d.cred(c), path); err == nil {
		seen[contentOf(&a)] = true
	}
	var found, list []Version
	for _, id := range ids {
		one, err := d.version(c, path, id, snapshots)
		if err == nil {
			found = append(found, one)
		} else if !missingOrDenied(err) {
			return nil, err
		}
	}
	moved, err := d.movedVersions(c, path, snapshots)
	if err != nil {
		return nil, err
	}
	for _, one := range append(found, moved...) {
		if key := contentOf(&one.Attr); !seen[key] {
			list, seen[key] = append(list, one), true
		}
	}
	slices.SortStableFunc(list, func(a, b Version) int { return b.Attr.Mtime.Compare(a.Attr.Mtime) })
	return list, nil
}

// movedVersions returns the versions that snapshots hold under former paths of the file, if the principal could
// read them there.
func (d *decision) movedVersions(c *fsapi.Cred, path string, snapshots []vfs.Snapshot) (list []Version, err error) {
	if _, _, err := d.resolve(d.cred(c), parentOf(path)+"/."); errors.Is(err, fsapi.Access) { // no search permission
		return nil, nil
	}
	t, err := d.lineageOf(path, fsapi.TypeRegular)
	if err != nil {
		return nil, err
	}
	for _, s := range recentSnapshots(snapshots) {
		was, err := t.stepBack(&s)
		if err == nil && was != path {
			var one Version
			if one, err = d.version(c, was, snapshotID+s.Name, []vfs.Snapshot{s}); err == nil {
				if _, other, _ := d.resolve(fsapi.Root, snapshotPath(&s, path)); other.Type == fsapi.TypeRegular {
					one.ID = movedID + s.Name
				}
				one.Path = was
				list = append(list, one)
			}
		}
		if err != nil && !missingOrDenied(err) {
			return nil, err
		}
	}
	return list, nil
}

// missingOrDenied reports whether err means that a file does not exist or is not accessible to the principal.
func missingOrDenied(err error) bool {
	return slices.Contains([]fsapi.Kind{fsapi.NotExist, fsapi.Stale, fsapi.Access, fsapi.NameTooLong}, fsapi.KindOf(err))
}

// beginVersions starts an operation on the versions of a path, and returns the cleaned path.
func (v *View) beginVersions(ctx context.Context, path string) (*decision, string, error) {
	d, err := v.begin(ctx)
	if err == nil && d.Dir != 0 {
		err = errNoHistory()
	}
	switch path = v.clean(path); {
	case err != nil:
	case path == "":
		err = fsapi.Errorf(fsapi.Invalid, `"/" is the top folder of the volume, and has no versions: name a file or folder in it`)
	case hasDotElement(path) || hidden(path):
		err = fsapi.Errorf(fsapi.Invalid, "%q has no versions: give the path of a file from the root, without . or ..", "/"+path)
	default:
		err = d.allow(path, false, getObjectVersion)
	}
	return &d, path, err
}

// historyOf returns the directory that holds the noncurrent S3 versions of path.
func historyOf(path string) string {
	return parentOf(path) + "/" + vfs.VersionsName + "/" + slashpath.Base(path)
}

// noncurrent returns the ids of the newest noncurrent S3 versions of path, without delete markers.
func (d *decision) noncurrent(c *fsapi.Cred, path string) (ids []string, err error) {
	_, dir, err := d.resolve(asServer(c), historyOf(path))
	if missingOrDenied(err) || err == nil && dir.Type != fsapi.TypeDirectory {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	h, err := d.v.fs.OpenDir(d.ctx, asServer(c), dir.Ino)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	err = h.ReadNames(d.ctx, "", ObjectXattr, func(e fsapi.Dirent, record []byte) bool {
		if marker := e.Attr.Size == 0 && objectmeta.Parse(record).IsDeleteMarker; !marker {
			ids = append(ids, s3ID+e.Name)
		}
		return len(ids) < maxVersions
	})
	return ids, err
}

// version looks up a version. It returns fsapi.NotExist if there is none, or if the principal may not read it.
func (d *decision) version(c *fsapi.Cred, path, id string, snapshots []vfs.Snapshot) (Version, error) {
	one, at, err := d.findVersion(c, path, id, snapshots)
	var then *decision
	if err == nil {
		then, err = d.asOf(at)
	}
	if err == nil {
		then.cachedPath, then.cachedIno = path, one.Attr.Ino
		err = then.allow(path, false, GetObject, getObjectVersion)
	}
	if missingOrDenied(err) || err == nil && one.Attr.Type != fsapi.TypeRegular {
		err = fsapi.Errorf(fsapi.NotExist, "%s has no version %q ('strake versions' lists those that it has)", path, id)
	}
	return one, err
}

// findVersion looks up a version without checking policies, and returns when it was last current.
func (d *decision) findVersion(c *fsapi.Cred, path, id string, snapshots []vfs.Snapshot) (one Version, at time.Time, err error) {
	one.ID = id
	if i := slices.IndexFunc(snapshots, func(s vfs.Snapshot) bool { return id == snapshotID+s.Name && !s.Deleting }); i >= 0 {
		one.Snapshot = snapshots[i].Name
		_, one.Attr, err = d.resolve(d.cred(c), snapshotPath(&snapshots[i], path))
		return one, snapshots[i].Created, err
	}
	name, ok := strings.CutPrefix(id, s3ID)
	if !ok || strings.Contains(name, "/") || hasDotElement("/"+name) {
		return one, at, fsapi.NotExist
	}
	if _, _, err = d.resolve(d.cred(c), parentOf(path)+"/."); err == nil { // checks search permission
		_, one.Attr, err = d.resolve(asServer(c), historyOf(path)+"/"+name)
	}
	if at = one.Attr.Ctime; err == nil && d.User != nil && d.User.HasShares() {
		at, err = supersededAt(d.ctx, d.v.fs, &one.Attr)
	}
	return one, at, err
}

// supersededAt returns when an S3 version became noncurrent, or a slightly earlier time. That is usually its
// ctime. But changing tags or retention advances the ctime, so the result is capped at the time when the next
// version was written.
func supersededAt(ctx context.Context, fs vfs.FS, version *fsapi.Attr) (time.Time, error) {
	next, err := nextVersion(ctx, fs, version.Ino)
	written := next.Mtime
	if next.Btime.After(written) { // programs set the mtime of a copy to that of its original
		written = next.Btime
	}
	if next.Ino != 0 && written.Before(version.Ctime) {
		return written, err
	}
	return version.Ctime, unlessMissing(err)
}

// nextVersion returns the version or delete marker that replaced a noncurrent version. Package objectmeta
// describes the layout.
func nextVersion(ctx context.Context, fs vfs.FS, version fsapi.Ino) (next fsapi.Attr, err error) {
	history, name, err := fs.Parent(ctx, version)
	if err != nil {
		return next, err
	}
	h, err := fs.OpenDir(ctx, fsapi.Root, history)
	if err != nil {
		return next, err
	}
	defer h.Close()
	versions := objectmeta.History{Read: func(after string, _ bool, fn func(fsapi.Dirent, []byte) bool) error {
		return h.ReadNames(ctx, after, "", fn)
	}}
	next, err = versions.Successor(name)
	if err != nil || next.Ino != 0 {
		return next, err
	}
	dir, key, err := fs.Parent(ctx, history)
	if err == nil {
		dir, _, err = fs.Parent(ctx, dir)
	}
	if err == nil {
		next, err = fs.Lookup(ctx, fsapi.Root, dir, key)
	}
	if err == nil && next.Type == fsapi.TypeDirectory {
		return fs.Lookup(ctx, fsapi.Root, next.Ino, vfs.SelfName)
	}
	return next, err
}

// OpenVersion opens a result of Versions for reading, or returns fsapi.NotExist. Reads of the file are not
// checked again, so the caller must use Checker.Hold while it reads.
func (v *View) OpenVersion(ctx context.Context, c *fsapi.Cred, path, id string, snapshots []vfs.Snapshot) (vfs.File, error) {
	d, path, err := v.beginVersions(ctx, path)
	if err != nil {
		return nil, err
	}
	one, err := d.version(c, path, id, snapshots)
	if errors.Is(err, fsapi.NotExist) {
		moved, errMoved := d.movedVersions(c, path, snapshots)
		if i := slices.IndexFunc(moved, func(m Version) bool { return id == m.ID }); i >= 0 {
			one, err = moved[i], nil
		}
		err = cmp.Or(errMoved, err)
	}
	if err != nil {
		return nil, err
	}
	return v.fs.Open(ctx, d.cred(c), one.Attr.Ino, vfs.OpenRead)
}

// RestoreVersion makes a durable copy of a version next to the file, with the version's date in its name, and
// returns the copy's path. It never replaces a file, and returns fsapi.Exist if the name is taken.
func (v *View) RestoreVersion(ctx context.Context, c *fsapi.Cred, path, id string, snapshots []vfs.Snapshot) (restored string, err error) {
	old, err := v.OpenVersion(ctx, c, path, id, snapshots)
	if err != nil {
		return "", err
	}
	defer func() { _ = old.Close() }() // it was only read
	a, err := old.Attr(ctx)
	if err != nil {
		return "", err
	}
	d, path, err := v.beginVersions(ctx, path)
	if err != nil {
		return "", err
	}
	name := datedName(slashpath.Base(path), a.Mtime)
	restored = parentOf(path) + "/" + name
	if err := d.allow(restored, false, PutObject); err != nil {
		return "", err
	}
	c = d.cred(c)
	_, dir, err := d.resolve(c, parentOf(path))
	if err != nil {
		return "", err
	}
	temp := v.TempName("restore", name)
	err = v.copyTo(ctx, c, old, &a, dir.Ino, temp, func(made fsapi.Ino, dst vfs.File) error {
		if _, err := v.fs.Setattr(ctx, c, made, vfs.SetAttr{Mode: new(a.Mode & 0o777)}); err != nil {
			return err
		}
		return dst.Sync(ctx, false)
	})
	if err == nil {
		err = v.fs.Rename(ctx, c, dir.Ino, temp, dir.Ino, name, vfs.RenameNoReplace)
	}
	if errors.Is(err, fsapi.Exist) {
		err = fsapi.Errorf(fsapi.Exist, "%s is there already", restored)
	}
	if err != nil {
		return "", errors.Join(err, v.Discard(ctx, c, dir.Ino, temp))
	}
	return restored, v.SyncDir(ctx, c, dir.Ino)
}

// datedName inserts t before the extension of name, and shortens the stem to keep the name valid.
func datedName(name string, t time.Time) string {
	const maxStem, maxExtension = 200, 16
	ext := slashpath.Ext(name)
	if len(ext) > maxExtension || ext == name {
		ext = ""
	}
	stem := strings.TrimSuffix(name, ext)
	if len(stem) > maxStem {
		stem = strings.ToValidUTF8(stem[:maxStem], "")
	}
	return fmt.Sprintf("%s (%s)%s", stem, t.Local().Format("2006-01-02 15.04.05"), ext)
}

// copyTo creates a file of mode 0600 with the content and mtime of src, and calls finish before closing it. a
// holds the attributes of src.
func (v *View) copyTo(ctx context.Context, c *fsapi.Cred, src vfs.File, a *fsapi.Attr, dir fsapi.Ino, name string,
	finish func(fsapi.Ino, vfs.File) error,
) (err error) {
	made, dst, err := v.fs.Create(ctx, c, dir, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenWrite|vfs.OpenExcl)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, dst.Close()) }()
	for off := int64(0); off < a.Size; {
		n, err := src.CopyRange(ctx, off, dst, off, a.Size-off)
		if err == nil && n == 0 {
			err = fsapi.Errorf(fsapi.Stale, "the version was deleted meanwhile")
		}
		if err != nil {
			return err
		}
		off += n
	}
	if _, err := v.fs.Setattr(ctx, c, made.Ino, vfs.SetAttr{Mtime: &a.Mtime}); err != nil {
		return err
	}
	return finish(made.Ino, dst)
}
