package meta

import "github.com/strakefs/strake/internal/core/fsapi"

// CloneAsOrphan creates an orphan that shares the content of a regular file, which the caller is about to overwrite
// with newBytes bytes. The old data then stays, so it returns fsapi.Quota unless the volume has space for both. It
// returns fsapi.FileTooBig for more than maxExtents extents.
//
// The clone emits no change event and requests no further copies. It exists until DropOrphan.
func (tx *Tx) CloneAsOrphan(in *Inode, newBytes int64, maxExtents int) (*Inode, error) {
	if err := tx.checkWritable(); err != nil {
		return nil, err
	}
	if err := tx.acct.checkVolumeQuota(newBytes, 1); err != nil {
		return nil, err
	}
	clone, err := cloneNameless(tx, in, maxExtents)
	if err != nil {
		return nil, err
	}
	return clone, tx.disposeUnlinked(clone, UnlinkToOrphan)
}

// CreateOrphanLike creates an orphan with the owner and size of a regular file, and no extents. It emits no change event.
func CreateOrphanLike(tx *Tx, in *Inode) (*Inode, error) {
	if err := tx.checkWritable(); err != nil {
		return nil, err
	}
	orphan, err := tx.newInode(NewInode{Type: fsapi.TypeRegular, Uid: in.Uid, Gid: in.Gid})
	if err != nil {
		return nil, err
	}
	orphan.Size = in.Size
	tx.loaded.add(orphan)
	tx.acct.chargeVolume(0, 1)
	return orphan, tx.disposeUnlinked(orphan, UnlinkToOrphan)
}

// CloneToTrash puts a clone of a regular file into the trash, as if its primary name had been replaced. It checks no
// quota and emits no change event. TruncatedCopies lists the clone if truncated is set. prepare may add attributes to the
// clone, which still counts as linked then. It returns fsapi.FileTooBig, and changes nothing, above maxExtents.
func CloneToTrash(tx *Tx, in *Inode, maxExtents int, truncated bool, prepare func(clone *Inode) error) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	clone, err := cloneNameless(tx, in, maxExtents)
	if err != nil {
		return err
	}
	clone.Parent, clone.Name, clone.Mode = in.Parent, in.Name, in.Mode
	clone.Mtime, clone.Skew, clone.Btime = in.Mtime, in.Skew, in.Btime
	tx.putInode(clone)
	skipped := tx.acct.skipQuotas
	tx.acct.skipQuotas = true
	err = prepare(clone)
	if tx.acct.skipQuotas = skipped; err != nil {
		return err
	}
	var copyOf fsapi.Ino
	if truncated {
		copyOf = in.Ino
	}
	clone.Nlink, tx.replacing = 0, true
	tx.touchCtime(clone)
	if err := tx.moveToTrash(clone, copyOf); err != nil {
		return err
	}
	tx.putInode(clone)
	return nil
}

// cloneNameless returns a new inode with the owner and content of a file. The caller must dispose of it.
func cloneNameless(tx *Tx, in *Inode, maxExtents int) (*Inode, error) {
	exts, err := tx.Extents(in.Ino, 0, fsapi.MaxFileSize, maxExtents+1)
	if err != nil {
		return nil, err
	}
	if len(exts) > maxExtents {
		return nil, fsapi.Errorf(fsapi.FileTooBig, "inode %d has more than %d extents", in.Ino, maxExtents)
	}
	clone, err := tx.newInode(NewInode{Type: fsapi.TypeRegular, Uid: in.Uid, Gid: in.Gid})
	if err != nil {
		return nil, err
	}
	for i := range exts {
		if _, err := tx.addExtent(clone.Ino, exts[i]); err != nil {
			return nil, err
		}
	}
	clone.Size, clone.Used = in.Size, in.Used
	tx.loaded.add(clone)
	tx.acct.chargeVolume(clone.Used, 1)
	return clone, nil
}
