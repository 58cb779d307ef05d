package access

import (
	"errors"
	slashpath "path"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// formerNamesXattr lists the names that a regular file was renamed from, the oldest first. Each entry is
// "UNTIL/DIRECTORY/NAME" and a NUL, with a time in Unix nanoseconds and an inode number. A name is recorded only if the
// newest snapshot had a file there, and a file may inherit the list of one that it replaces: see meta/formernames.go.
const formerNamesXattr = vfs.PathXattrPrefix + "s" // trusted.strake.paths

// liveInoMask masks the part of an inode number in a snapshot that is the number of the live inode.
const liveInoMask = 1<<fsapi.SnapshotShift - 1

// inSnapshot returns the inode number that ino has in s. ino may be live or belong to another snapshot.
func inSnapshot(s *vfs.Snapshot, ino fsapi.Ino) fsapi.Ino {
	return fsapi.FirstSnapshotIno | fsapi.Ino(s.ID)<<fsapi.SnapshotShift | ino&liveInoMask
}

// snapshotPath returns the path under which s serves a path of the volume.
func snapshotPath(s *vfs.Snapshot, path string) string {
	return "/" + vfs.VirtualName + "/snapshots/" + s.Name + path
}

// lineage traces a file or directory back through snapshots, across renames and replacements. It costs a few
// lookups for each snapshot, and checks no rights. Version lists and folder restores use it. The inode number alone is not
// enough, because most programs save a file by replacing it.
type lineage struct {
	d    *decision
	kind fsapi.FileType
	// The file's state in the last snapshot that had it; initially its live state.
	attr        fsapi.Attr // zero: nothing has the path
	entry       dentry
	path        string
	formerNames string // formerNamesXattr
}

// lineageOf starts tracing at a live path, which need not exist.
func (d *decision) lineageOf(path string, kind fsapi.FileType) (*lineage, error) {
	t := &lineage{d: d, kind: kind, path: path}
	_, dir, err := d.resolve(fsapi.Root, parentOf(path))
	if err != nil {
		return t, unlessMissing(err)
	}
	t.entry = dentry{dir.Ino, slashpath.Base(path)}
	_, a, err := d.resolve(fsapi.Root, path)
	if err != nil || a.Type != kind {
		return t, unlessMissing(err)
	}
	return t, t.setInode(&a)
}

// setInode continues the trace from a, and loads its former names if it is a regular file.
func (t *lineage) setInode(a *fsapi.Attr) error {
	if t.attr = *a; a.Type != fsapi.TypeRegular {
		return nil
	}
	former, err := t.d.v.fs.Getxattr(t.d.ctx, fsapi.Root, a.Ino, formerNamesXattr)
	if t.formerNames = string(former); errors.Is(err, fsapi.NoAttr) {
		return nil
	}
	return unlessMissing(err)
}

// entryAt returns the directory and name that the file had at a time.
func (t *lineage) entryAt(at time.Time) dentry {
	for record := range strings.SplitSeq(t.formerNames, "\x00") {
		if fields := strings.SplitN(record, "/", 3); len(fields) == 3 {
			until, errUntil := strconv.ParseInt(fields[0], 10, 64)
			dir, errDir := strconv.ParseUint(fields[1], 10, 64)
			if errUntil == nil && errDir == nil && until >= at.UnixNano() {
				return dentry{fsapi.Ino(dir), fields[2]}
			}
		}
	}
	return t.entry
}

// stepBack returns the file's path in s, or fsapi.NotExist. Callers must pass snapshots from newest to oldest.
func (t *lineage) stepBack(s *vfs.Snapshot) (string, error) {
	a, entry, err := t.find(s)
	if err != nil {
		return "", err
	}
	path := "/" + entry.name
	for dir, root := entry.dir, inSnapshot(s, fsapi.RootIno); dir != root; {
		var name string
		if dir, name, err = t.d.v.fs.Parent(t.d.ctx, dir); err != nil {
			return "", err
		}
		path = "/" + name + path
	}
	t.entry, t.path = entry, path
	return path, t.setInode(&a)
}

// find looks for the file in s: by its inode, then by the directory and name that it had when s was taken, then by its
// path. It goes on if a candidate is missing or has another type, and stops at any other error.
func (t *lineage) find(s *vfs.Snapshot) (a fsapi.Attr, entry dentry, err error) {
	fs, ctx := t.d.v.fs, t.d.ctx
	if t.attr.Ino != 0 {
		if a, err = fs.Getattr(ctx, inSnapshot(s, t.attr.Ino)); err == nil && a.Type == t.kind {
			entry.dir, entry.name, err = fs.Parent(ctx, a.Ino)
			return a, entry, err
		}
	}
	if entry = t.entryAt(s.Created); unlessMissing(err) == nil && entry.dir != 0 {
		entry.dir = inSnapshot(s, entry.dir)
		if a, err = fs.Lookup(ctx, fsapi.Root, entry.dir, entry.name); err == nil && a.Type == t.kind {
			return a, entry, nil
		}
	}
	if unlessMissing(err) == nil {
		entry.name = slashpath.Base(t.path)
		if entry.dir, a, err = t.d.resolve(fsapi.Root, snapshotPath(s, t.path)); err == nil && a.Type == t.kind {
			return a, entry, nil
		}
	}
	if unlessMissing(err) == nil {
		err = fsapi.NotExist
	}
	return a, entry, err
}
