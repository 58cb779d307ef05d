package meta

import "github.com/strakefs/strake/internal/core/fsapi"

// Unlink removes a name of a non-directory, and updates and stores dir. If it was the last name, mode decides what
// happens to the inode.
func (tx *Tx) Unlink(dir *Inode, name string, in *Inode, mode UnlinkMode) error {
	if in.Type == fsapi.TypeDirectory {
		return fsapi.Errorf(fsapi.IsDir, "inode %d is a directory", in.Ino)
	}
	return tx.removeName(dir, name, in, mode)
}

// Rmdir removes a directory and its quota, or returns fsapi.NotEmpty. UnlinkToTrash preserves the inode, so that paths
// below it can be restored.
func (tx *Tx) Rmdir(dir *Inode, name string, in *Inode, mode UnlinkMode) error {
	if in.Type != fsapi.TypeDirectory {
		return fsapi.Errorf(fsapi.NotDir, "inode %d is not a directory", in.Ino)
	}
	return tx.removeName(dir, name, in, mode)
}

func (tx *Tx) removeName(dir *Inode, name string, in *Inode, mode UnlinkMode) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	if err := tx.checkIsNameOf(dir.Ino, name, in); err != nil {
		return err
	}
	if err := tx.retireCookie(dir.Ino, name, in); err != nil {
		return err
	}
	tx.deleteDentry(dir.Ino, name)
	if err := tx.dropName(dir, name, in, mode); err != nil {
		return err
	}
	tx.touchDir(dir)
	tx.emitChange(fsapi.ChangeRemove, in, dir.Ino, name)
	return nil
}

// checkIsNameOf returns fsapi.Stale unless dir/name refers to in.
func (tx *Tx) checkIsNameOf(dir fsapi.Ino, name string, in *Inode) error {
	if in.embedded {
		if in.Parent == dir && in.Name == name {
			return nil
		}
	} else if in.Nlink > 1 {
		e, ok, err := tx.readDentry(dir, name)
		if err != nil {
			return err
		}
		if ok && e.Ino == in.Ino {
			return nil
		}
	}
	return fsapi.Errorf(fsapi.Stale, "%q in directory %d does not name inode %d", name, dir, in.Ino)
}

// dropName updates an inode and the usage counters for the loss of one name. The caller deletes or overwrites the
// dentry, and stores dir.
func (tx *Tx) dropName(dir *Inode, name string, in *Inode, mode UnlinkMode) error {
	if err := tx.CheckMutable(in); err != nil {
		return err
	}
	if in.Type == fsapi.TypeDirectory {
		return tx.dropDir(dir, in, mode)
	}
	if in.Nlink > 1 {
		if mode == UnlinkToTrash {
			if err := tx.trashLink(dir, name, in); err != nil {
				return err
			}
		}
		return tx.dropLink(dir.Ino, name, in)
	}
	if err := tx.acct.chargeDir(in.Parent, -in.Used, -1); err != nil {
		return err
	}
	return tx.disposeUnlinked(in, mode)
}

// dropDir implements dropName for a directory, which must be empty.
func (tx *Tx) dropDir(dir, in *Inode, mode UnlinkMode) error {
	empty, err := tx.IsEmptyDir(in.Ino)
	if err != nil {
		return err
	}
	if !empty {
		return fsapi.Errorf(fsapi.NotEmpty, "directory %d is not empty", in.Ino)
	}
	if err := tx.acct.chargeDir(dir.Ino, 0, -1); err != nil {
		return err
	}
	tx.dropSubdir(dir, in)
	tx.acct.setUsage(in.Ino, usageBytes, 0)
	tx.acct.setUsage(in.Ino, usageInodes, 0)
	var q Quota
	if in.Flags&HasQuota != 0 {
		if q, err = tx.Quota(in.Ino); fsapi.KindOf(err) == fsapi.Corrupt {
			q = Quota{} // damage must not prevent the removal
		} else if err != nil {
			return err
		}
		tx.dropQuota(in)
	}
	if err := tx.disposeUnlinked(in, mode); err != nil {
		return err
	}
	return keepQuota(tx, in, q)
}

// dropLink removes one of several hard links. If it was the primary name, the first remaining link becomes primary. If
// only one remains, the inode moves into its dentry.
func (tx *Tx) dropLink(dir fsapi.Ino, name string, in *Inode) error {
	tx.deleteLink(in.Ino, dir, name)
	in.Nlink--
	tx.touchCtime(in)
	primary := in.Parent == dir && in.Name == name
	if in.Nlink > 1 && !primary {
		tx.putInode(in)
		return tx.recheckCopiesAfterMove(in, dir, in.Parent)
	}
	was := in.Parent
	other, otherName, err := tx.firstLink(in.Ino)
	if err != nil {
		return err
	}
	if err := tx.recheckCopiesAfterMove(in, dir, other); err != nil {
		return err
	}
	if other != was {
		if err := tx.acct.chargeDir(was, -in.Used, -1); err != nil {
			return err
		}
		if err := tx.acct.chargeDir(other, in.Used, 1); err != nil {
			return err
		}
	}
	if in.Nlink > 1 {
		in.Parent, in.Name = other, otherName
		tx.putInode(in)
		return nil
	}
	e, ok, err := tx.readDentry(other, otherName)
	if err != nil {
		return err
	}
	if !ok || e.Ino != in.Ino {
		return corrupt(tx.key, "it should name inode "+utoa(uint64(in.Ino)))
	}
	tx.deleteLink(in.Ino, other, otherName)
	tx.embedInode(in, other, otherName, e.cookie)
	return nil
}

// firstLink returns an inode's first entry in the link index.
func (tx *Tx) firstLink(ino fsapi.Ino) (dir fsapi.Ino, name string, err error) {
	err = tx.Links(ino, func(d fsapi.Ino, n string) bool {
		dir, name = d, n
		return false
	})
	if err == nil && name == "" {
		err = corrupt(inoKey(nil, tabLink, tx.vol, ino), "no name of the inode is listed")
	}
	return dir, name, err
}

// disposeUnlinked orphans, trashes or deletes an inode that has no names left.
func (tx *Tx) disposeUnlinked(in *Inode, mode UnlinkMode) error {
	in.Nlink = 0
	in.embedded = false
	tx.touchCtime(in)
	switch mode {
	case UnlinkToOrphan:
		in.Flags |= Orphan
		in.Parent, in.Name = 0, ""
		tx.key = inoKey(tx.key, tabOrphan, tx.vol, in.Ino)
		tx.w.Put(tx.key, nil)
	case UnlinkToTrash:
		if err := tx.moveToTrash(in, 0); err != nil {
			return err
		}
	default:
		return tx.releaseInode(in)
	}
	tx.putInode(in)
	return nil
}

// releaseInode deletes an inode and subtracts it from the usage. It queues the extents and xattrs for Reclaim.
func (tx *Tx) releaseInode(in *Inode) error {
	if err := tx.CheckMutable(in); err != nil {
		return err
	}
	if err := tx.unindexRetention(in); err != nil {
		return err
	}
	tx.key = inoKey(tx.key, tabInode, tx.vol, in.Ino)
	tx.w.Delete(tx.key)
	if in.Flags&HasPolicy != 0 {
		tx.key = inoKey(tx.key, tabPolicy, tx.vol, in.Ino)
		tx.w.Delete(tx.key)
		tx.countPolicy(false)
	}
	if in.Used > 0 || in.Flags&(HasXattr|HasACL|HasDefACL|HasRetention) != 0 {
		tx.key = inoKey(tx.key, tabReclaim, tx.vol, in.Ino)
		tx.w.Put(tx.key, nil)
	}
	tx.acct.chargeVolume(-in.Used, -1)
	tx.acct.accountInode(in, accountedState{})
	tx.loaded.remove(in.Ino)
	return nil
}
