package meta

import "github.com/strakefs/strake/internal/core/fsapi"

// CloneAsOrphan makes an orphan that shares the content of a regular file, which the caller is about to
// replace by newBytes bytes. The volume's quota must admit those, since the old ones now stay: fsapi.Quota.
// A file of more than maxExtents extents is fsapi.FileTooBig.
//
// The clone is in no change feed and asks for no further copies. It lives until DropOrphan.
func (tx *Tx) CloneAsOrphan(in *Inode, newBytes int64, maxExtents int) (*Inode, error) {
	if err := tx.writable(); err != nil {
		return nil, err
	}
	if err := tx.affordVolume(newBytes, 1); err != nil {
		return nil, err
	}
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
	tx.know(clone)
	tx.chargeVolume(clone.Used, 1)
	return clone, tx.bury(clone, KeepOrphan)
}
