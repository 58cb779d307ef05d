package meta

import (
	"cmp"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// This file adds names. An inode with one name is embedded in its dentry, and moves to the inode table with its second. Link counts
// and usage change in the same transaction. A Recheck makes upkeep compare a file's copies with its policy.

// Create creates an inode and links it as dir/name. dir must come from this transaction; Create updates and stores its
// times, link count and Change. It returns fsapi.Exist, Quota, TooManyLinks, NameTooLong beyond fsapi.MaxDepth, or
// NotExist if dir was removed.
func (tx *Tx) Create(dir *Inode, name string, n NewInode) (*Inode, error) {
	if err := tx.checkNewName(dir, name); err != nil {
		return nil, err
	}
	isDir := n.Type == fsapi.TypeDirectory
	if isDir && dir.Nlink >= fsapi.MaxLinks {
		return nil, fsapi.Errorf(fsapi.TooManyLinks, "directory %d holds %d directories already", dir.Ino, dir.Nlink-2)
	}
	if isDir {
		if err := cmp.Or(tx.checkDepth(dir.Ino), tx.checkTopLevelName(dir, name, n.Type)); err != nil {
			return nil, err
		}
	}
	// A long symlink target counts towards quotas. It is checked here and charged by accountInode.
	targetCharge := chargedAttrBytes(int64(len(n.Target)), 0)
	if err := tx.acct.checkVolumeQuota(targetCharge, 1); err != nil {
		return nil, err
	}
	if err := tx.acct.checkDirQuotas(dir.Ino, targetCharge, 1); err != nil {
		return nil, err
	}
	in, err := tx.newInode(n)
	if err != nil {
		return nil, err
	}
	tx.embedInode(in, dir.Ino, name, uint64(in.Ino)) // the cookie equals the inode number, which NameAtCookie exploits
	tx.loaded.add(in)
	tx.resultIno = uint64(in.Ino)
	if isDir {
		tx.putSubdir(dir, in)
	}
	tx.acct.chargeVolume(0, 1)
	if err := tx.acct.chargeDir(dir.Ino, 0, 1); err != nil {
		return nil, err
	}
	tx.touchDir(dir)
	tx.emitChange(fsapi.ChangeCreate, in, dir.Ino, name)
	return in, nil
}

// checkNewName returns an error if name cannot be added to dir.
func (tx *Tx) checkNewName(dir *Inode, name string) error {
	switch err := tx.checkWritable(); {
	case err != nil:
		return err
	case dir.Type != fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.NotDir, "inode %d is not a directory", dir.Ino)
	case dir.Nlink == 0:
		return fsapi.Errorf(fsapi.NotExist, "directory %d was removed", dir.Ino)
	case name == "":
		return fsapi.Errorf(fsapi.Invalid, "an empty name for directory %d", dir.Ino)
	case len(name) > fsapi.MaxName:
		return fsapi.Errorf(fsapi.NameTooLong, "name of %d bytes; the limit is %d", len(name), fsapi.MaxName)
	}
	return tx.checkNameFree(dir.Ino, name)
}

func (tx *Tx) newInode(n NewInode) (*Inode, error) {
	if n.Type < fsapi.TypeRegular || n.Type > fsapi.TypeSocket {
		return nil, fsapi.Errorf(fsapi.Invalid, "%d is not a type of file", n.Type)
	}
	if n.Ino == 0 {
		num, err := tx.allocNumber()
		if err != nil {
			return nil, err
		}
		n.Ino = fsapi.Ino(num)
	}
	now := tx.Now()
	in := &Inode{Attr: fsapi.Attr{
		Ino: n.Ino, Type: n.Type, Mode: n.Mode & fsapi.ModeMask, Uid: n.Uid, Gid: n.Gid, Rdev: n.Rdev, Nlink: 1,
		Atime: now, Mtime: now, Ctime: now, Btime: now, Change: 1,
	}}
	if n.Atime != nil {
		in.Atime = *n.Atime
	}
	if n.Mtime != nil {
		in.Mtime = *n.Mtime
	}
	switch n.Type {
	case fsapi.TypeDirectory:
		in.Nlink = 2
	case fsapi.TypeSymlink:
		if len(n.Target) > fsapi.MaxSymlink {
			return nil, fsapi.Errorf(fsapi.NameTooLong, "symlink to %d bytes; the limit is %d", len(n.Target), fsapi.MaxSymlink)
		}
		in.Target, in.Size = n.Target, int64(len(n.Target))
	}
	return in, nil
}

// putSubdir adds in to the subdirectory index and link count of dir. The caller stores dir.
func (tx *Tx) putSubdir(dir, in *Inode) {
	dir.Nlink++
	tx.key = subdirKey(tx.key, tx.vol, dir.Ino, in.Ino)
	tx.w.Put(tx.key, nil)
}

// dropSubdir undoes putSubdir.
func (tx *Tx) dropSubdir(dir, in *Inode) {
	dir.Nlink--
	tx.key = subdirKey(tx.key, tx.vol, dir.Ino, in.Ino)
	tx.w.Delete(tx.key)
}

// touchDir updates the times of a directory whose entries changed, and stores it.
func (tx *Tx) touchDir(dir *Inode) {
	dir.Mtime = tx.Now()
	tx.touchCtime(dir)
	tx.putInode(dir)
	tx.knownAbsent = missingName{}
}

// Link adds the name dir/name to in. It also relinks an orphan or trashed inode; only then may in be a directory. It
// returns fsapi.Exist, TooManyLinks or Quota.
func (tx *Tx) Link(dir *Inode, name string, in *Inode) error {
	if err := tx.checkNewName(dir, name); err != nil {
		return err
	}
	if err := cmp.Or(tx.CheckMutable(in), tx.checkTopLevelName(dir, name, in.Type)); err != nil {
		return err
	}
	switch {
	case in.Nlink == 0:
		if err := tx.relinkUnlinked(dir, name, in); err != nil {
			return err
		}
	case in.Type == fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.NotPermitted, "inode %d is a directory and cannot have two names", in.Ino)
	case in.Nlink >= fsapi.MaxLinks:
		return fsapi.Errorf(fsapi.TooManyLinks, "inode %d has %d names already", in.Ino, in.Nlink)
	default:
		if err := tx.addLink(dir, name, in); err != nil {
			return err
		}
	}
	tx.touchDir(dir)
	tx.emitChange(fsapi.ChangeCreate, in, dir.Ino, name)
	return nil
}

// addLink adds a hard link. An embedded inode moves to the inode table.
func (tx *Tx) addLink(dir *Inode, name string, in *Inode) error {
	cookie, err := tx.allocNumber()
	if err != nil {
		return err
	}
	if err := tx.recheckCopiesAfterLink(in, in.Parent, dir.Ino); err != nil {
		return err
	}
	if in.embedded {
		tx.putLinkDentry(in.Parent, in.Name, in, in.cookie)
		tx.putLink(in.Ino, in.Parent, in.Name)
		in.embedded = false
	}
	tx.putLinkDentry(dir.Ino, name, in, cookie)
	tx.putLink(in.Ino, dir.Ino, name)
	in.Nlink++
	tx.touchCtime(in)
	tx.putInode(in)
	return nil
}

func (tx *Tx) putLink(ino, dir fsapi.Ino, name string) {
	tx.key = linkKey(tx.key, tx.vol, ino, dir, name)
	tx.w.Put(tx.key, nil)
}

func (tx *Tx) deleteLink(ino, dir fsapi.Ino, name string) {
	tx.key = linkKey(tx.key, tx.vol, ino, dir, name)
	tx.w.Delete(tx.key)
}

// relinkUnlinked gives an orphan or trashed inode a name.
func (tx *Tx) relinkUnlinked(dir *Inode, name string, in *Inode) error {
	quota, err := keptQuota(tx, in)
	if err := cmp.Or(err, checkRelinkQuota(tx, dir.Ino, in)); err != nil {
		return err
	}
	cookie, err := tx.allocNumber()
	if err != nil {
		return err
	}
	if in.Type == fsapi.TypeDirectory && (in.Parent != dir.Ino || in.Name != name) {
		if err := recordMove(tx, in); err != nil {
			return err
		}
	}
	switch {
	case in.Flags&Orphan != 0:
		tx.key = inoKey(tx.key, tabOrphan, tx.vol, in.Ino)
		tx.w.Delete(tx.key)
	case in.Flags&Trashed != 0:
		tx.observer.trashBytes -= in.Used
		tx.key = trashKey(tx.key, tx.vol, in.deletedAt, in.Ino)
		tx.w.Delete(tx.key)
	default:
		return fsapi.Errorf(fsapi.Stale, "inode %d is gone", in.Ino)
	}
	in.Flags &^= Orphan | Trashed
	in.Nlink = 1
	if in.Type == fsapi.TypeDirectory {
		in.Nlink = 2
		tx.putSubdir(dir, in)
		tx.invalidateInheritance()
	} else {
		tx.queueRecheck(in) // policy changes skipped it while it was unlinked
	}
	tx.touchCtime(in)
	tx.embedInode(in, dir.Ino, name, cookie)
	if err := tx.acct.chargeDir(dir.Ino, in.Used, 1); err != nil || quota == (Quota{}) {
		return err
	}
	return tx.SetQuota(in, quota)
}

// invalidateInheritance invalidates the cached policies and quota chains, because a trashed directory may be restored
// under another parent.
func (tx *Tx) invalidateInheritance() {
	tx.inheritanceChanged()
	if tx.volume.quotaCount > 0 {
		tx.volume.quotaEpoch++
		tx.putVolume()
	}
}

// checkTopLevelName rejects a new top-level directory of the default volume that is named like another volume, local or not.
// Both would map to the same S3 bucket, and the directory would hide the volume.
func (tx *Tx) checkTopLevelName(dir *Inode, name string, t fsapi.FileType) error {
	def := tx.s.defaultVolume
	if dir.Ino != fsapi.RootIno || t != fsapi.TypeDirectory || def == "" || name == def {
		return nil
	}
	if err := tx.readVolume(); err != nil || tx.volume.Name != def {
		return err
	}
	_, taken, err := tx.r.Get(namedKey(tabVolName, name))
	if err == nil && taken {
		err = fsapi.Errorf(fsapi.NotPermitted, "%q is the name of a volume, which a directory of that name would hide from S3: choose another name, or rename the volume with 'strake volume set --rename'", name)
	}
	return err
}
