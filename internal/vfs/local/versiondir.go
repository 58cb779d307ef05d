package local

import (
	"crypto/rand"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// This file implements rule V3 of versionzone.go: history stays at its key when directories are removed or renamed. A
// "deleted directory" is a tombstone that holds that history. It is a different inode from both the removed directory
// and any successor of the same name, so that no handle or kernel cache sees a removed inode return.

// Limits on a directory that is renamed within, into or out of a versioned bucket, which takes one transaction.
const (
	maxMovedEntries  = 200_000
	maxMovedVersions = 10_000
)

func errFileOverHistory(name string) error {
	return fsapi.Errorf(fsapi.IsDir, "%q was a folder whose old versions are kept, so only a folder can have its name: choose another, or delete those versions through S3", name)
}

func historyTempName() string { return fsapi.TempPrefix + "history-" + rand.Text() }

// mkdirLike creates a directory for history with the owner, mode and ACL of like. mark is its Rdev: 0, or the deletedDirRdev.
func (v *versionTx) mkdirLike(dir *meta.Inode, name string, like *meta.Inode, mark uint32) (*meta.Inode, error) {
	in, err := v.txOp.createInode(dir, name, meta.NewInode{Type: fsapi.TypeDirectory, Mode: like.Mode | 0o700, Uid: like.Uid, Gid: like.Gid, Rdev: mark})
	if err == nil {
		err = v.copyXattrs(like, in, accessACLXattr)
	}
	if err != nil || mark == 0 {
		return in, err
	}
	if err := v.copyXattrs(like, in, vfs.KeyXattr); err != nil {
		return in, err
	}
	return in, v.copyPolicy(like, in)
}

func (v *versionTx) moveEntry(from *meta.Inode, name string, to *meta.Inode) error {
	in, err := v.txOp.lookupRaw(from, name)
	if err != nil {
		return err
	}
	return v.renameIgnoringRetention(from, name, in, to, name)
}

// replaceWithTombstone removes a directory that contains only history, and moves that into a deleted directory. For any
// other directory it does nothing and reports false.
func (v *versionTx) replaceWithTombstone(z zone, dir *meta.Inode, name string, in *meta.Inode) (bool, error) {
	history := false
	err := v.forEachEntry(in, "", func(e *fsapi.Dirent) (bool, error) {
		history = z.isHistoryEntry(e)
		return history, nil
	})
	if err != nil || !history {
		return false, err
	}
	if in.Flags&meta.HasQuota != 0 { // directories cannot leave a quota
		return false, fsapi.Errorf(fsapi.NotEmpty, "%q holds old versions, and has a quota: remove the quota first", name)
	}
	temp := historyTempName()
	deleted, err := v.mkdirLike(dir, temp, in, z.bucket.deletedDirRdev())
	if err == nil {
		err = v.forEachEntry(in, "", func(e *fsapi.Dirent) (bool, error) { return true, v.moveEntry(in, e.Name, deleted) })
	}
	if err == nil {
		err = v.txOp.unlink(dir, name, in)
	}
	if err != nil {
		return false, err
	}
	return true, v.renameIgnoringRetention(dir, temp, deleted, dir, name)
}

// takeOverName calls link, which gives name to an inode of type t. If a deleted directory has that name, the new inode
// inherits its history and must be a directory.
func (v *versionTx) takeOverName(dir *meta.Inode, name string, t fsapi.FileType, link func() (*meta.Inode, error)) (*meta.Inode, error) {
	k, err := v.keyOf(dir, name)
	if err != nil {
		return nil, err
	}
	if k.bucket == nil {
		return link()
	}
	old, err := v.txOp.lookupRaw(dir, name)
	switch {
	case err != nil:
		return nil, err
	case old == nil || !k.isDeletedDir(&old.Attr):
		return link()
	case t != fsapi.TypeDirectory:
		return nil, errFileOverHistory(name)
	}
	temp := historyTempName()
	if err := v.renameIgnoringRetention(dir, name, old, dir, temp); err != nil {
		return nil, err
	}
	in, err := link()
	if err != nil {
		return nil, err
	}
	return in, v.mergeHistory(dir, temp, old, in)
}

// mergeHistory recursively moves the history in old, the entry name of dir, to into, and removes old.
func (v *versionTx) mergeHistory(dir *meta.Inode, name string, old, into *meta.Inode) error {
	err := v.forEachEntry(old, "", func(e *fsapi.Dirent) (bool, error) {
		in, err := v.txOp.lookupRaw(old, e.Name)
		if err != nil {
			return false, err
		}
		in.Mode &= old.Mode | 0o7700 // the new directory may admit more users than the old one did
		existing, err := v.txOp.lookupRaw(into, e.Name)
		switch {
		case err != nil:
			return false, err
		case existing == nil:
			return true, v.renameIgnoringRetention(old, e.Name, in, into, e.Name)
		case existing.Type != fsapi.TypeDirectory || in.Type != fsapi.TypeDirectory:
			return false, errFileOverHistory(e.Name)
		}
		return true, v.mergeHistory(old, e.Name, in, existing)
	})
	if err != nil {
		return err
	}
	return v.txOp.tx.Rmdir(dir, name, old, meta.UnlinkDelete)
}

// reviveParents turns the deleted directories on the operation's path into ordinary ones if S3 has created a key below them.
func (v *versionTx) reviveParents(changed *meta.Inode) error {
	dirs, path := v.txOp.deletedDirs, v.txOp.op.Path
	switch v.txOp.op.Kind {
	case vfs.OpPut:
	case vfs.OpRename, vfs.OpLink:
		path = v.txOp.op.To
	case vfs.OpXattr: // the record of a folder object
		if changed.Rdev != 0 {
			dirs = append(dirs, changed)
		}
	default:
		return nil
	}
	if len(dirs) == 0 || strings.Contains(path, "/"+vfs.VersionsName+"/") {
		return nil
	}
	return v.reviveDirs(dirs)
}

// reviveDirs turns deleted directories into ordinary ones.
func (v *versionTx) reviveDirs(dirs []*meta.Inode) error {
	for _, in := range dirs {
		in.Rdev = 0
		v.txOp.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: in.Ino, Dir: in.Parent, Name: in.Name, Type: in.Type})
		parent, err := v.txOp.loadInode(in.Parent)
		if err != nil {
			return err
		}
		parent.Mtime, parent.Ctime = v.txOp.tx.Now(), v.txOp.tx.Now() // so that clients notice the new name
		if err := v.txOp.tx.SetInode(in); err != nil {
			return err
		}
		if err := v.txOp.tx.SetInode(parent); err != nil {
			return err
		}
	}
	return nil
}

// vacatedPath is the former path of a renamed directory or of one of its subdirectories.
type vacatedPath struct {
	parent *vacatedPath
	name   string
	moved  *meta.Inode // the directory that had the path
	zone   zone
	dir    *meta.Inode // the directory now at the path; nil until one is needed
}

// tombstoneAt returns the directory at p, creating deleted directories as needed.
func (v *versionTx) tombstoneAt(p *vacatedPath) (*meta.Inode, error) {
	if p.dir != nil {
		return p.dir, nil
	}
	above, err := v.tombstoneAt(p.parent)
	if err == nil {
		p.dir, err = v.mkdirLike(above, p.name, p.moved, p.zone.bucket.deletedDirRdev())
	}
	return p.dir, err
}

// treeMove is a directory rename, which changes the key of every file below it.
type treeMove struct {
	v        *versionTx
	target   zone
	entries  int
	files    []movedFile // to pass to makeCurrent after the rename
	versions int         // how many of files become versions
}

type movedFile struct {
	dir       *meta.Inode
	name      string
	in        *meta.Inode
	isVersion bool
	isSave    bool // a mount wrote it, and its old key has kept it
}

// renameDir calls rename and applies the rules to every key below the directory. target is the zone of its new name.
func (v *versionTx) renameDir(from *vacatedPath, target zone, to *meta.Inode, toName string, rename func() (*meta.Inode, error)) error {
	if from.zone.bucket == nil {
		own, err := v.zoneOf(from.moved)
		if err != nil {
			return err
		}
		if own.bucket != nil && own.bucket.ino == from.moved.Ino && (!isAdmin(v.txOp.m.c) || to.Ino != fsapi.RootIno || strings.HasPrefix(toName, ".")) {
			return fsapi.Errorf(fsapi.NotPermitted, "%q is a bucket with versioning: only an administrator renames it, and only to the name of another bucket", from.name)
		}
	}
	t := &treeMove{v: v, target: target}
	_, err := v.takeOverName(to, toName, fsapi.TypeDirectory, func() (*meta.Inode, error) {
		in, err := rename()
		clear(v.zones)
		if err != nil || from.zone.bucket == nil && target.bucket == nil {
			return in, err
		}
		return in, t.vacateDir(from)
	})
	for _, f := range t.files {
		var k objectKey
		if err == nil {
			k, err = v.keyOf(f.dir, f.name)
		}
		if err == nil && f.isSave {
			err = v.identifySave(k, f.in, true)
		}
		if err == nil {
			err = v.makeCurrent(k, f.in, f.isVersion, false)
		}
	}
	return err
}

// vacateDir moves history back to the old path p, and preserves the current versions below it there.
func (t *treeMove) vacateDir(p *vacatedPath) error {
	if t.target.isDeletedDir(&p.moved.Attr) { // a copy of a deleted directory, which may have been written to
		t.v.txOp.trackInode(p.moved).Rdev = 0
		if err := t.v.txOp.tx.SetInode(p.moved); err != nil {
			return err
		}
	}
	var rest []string
	err := t.v.forEachEntry(p.moved, "", func(e *fsapi.Dirent) (bool, error) {
		if t.entries++; t.entries > maxMovedEntries {
			return false, errTreeTooLarge()
		}
		if !p.zone.isHistoryEntry(e) {
			if e.Name != vfs.VersionsName && (e.Type == fsapi.TypeDirectory || e.Type == fsapi.TypeRegular) {
				rest = append(rest, e.Name)
			}
			return true, nil
		}
		dir, err := t.v.tombstoneAt(p)
		if err != nil {
			return false, err
		}
		return true, t.v.moveEntry(t.v.txOp.trackInode(p.moved), e.Name, dir)
	})
	for _, name := range rest {
		if err == nil {
			err = t.vacateEntry(p, name)
		}
	}
	return err
}

func (t *treeMove) vacateEntry(p *vacatedPath, name string) error {
	in, err := t.v.txOp.tx.Lookup(p.moved.Ino, name)
	if err != nil {
		return err
	}
	k := objectKey{zone: p.zone.child(name), name: name}
	if in.Type == fsapi.TypeDirectory {
		return t.vacateDir(&vacatedPath{parent: p, name: name, moved: in, zone: k.zone})
	}
	f := movedFile{dir: p.moved, name: name, in: in}
	if name == vfs.SelfName {
		p, k.name = p.parent, p.name
	}
	k.dir = p.dir // vacateDir has moved any history there
	if f.isVersion, err = k.isVersion(t.v.txOp.tx, in, t.v.role); err == nil && !f.isVersion {
		f.isSave, err = t.v.isSavedVersion(k, in, true)
	}
	if err != nil {
		return err
	}
	preserves := f.isVersion || f.isSave
	if preserves || t.v.role != fsapi.RoleMount && t.target.hasKeys() {
		if t.versions++; t.versions > maxMovedVersions {
			return errTreeTooLarge()
		}
	} else if !t.target.hasDefaultRetention() {
		return nil
	}
	t.v.txOp.trackInode(f.dir)
	t.v.txOp.trackInode(in)
	if t.files = append(t.files, f); !preserves {
		return nil
	}
	if k.dir, err = t.v.tombstoneAt(p); err != nil {
		return err
	}
	return t.v.deleteSourceKey(k, in)
}

// errTreeTooLarge is EXDEV, so that mv(1) falls back to copying.
func errTreeTooLarge() error {
	return fsapi.Errorf(fsapi.CrossDevice, "in a bucket with versioning, at most %d versions and %d names move at once: move the folder in parts", maxMovedVersions, maxMovedEntries)
}
