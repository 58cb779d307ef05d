package local

import (
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Only S3 lists the directory with the parts of its unfinished multipart uploads, so that rsync --delete and the like
// leave it alone. Whoever removes the directory that contains it therefore removes the uploads too.

// maxRemovedParts bounds the names that one transaction removes in this way.
const maxRemovedParts = 20_000

// isUploadsEntry is isUploadsDir for a directory entry.
func isUploadsEntry(e *fsapi.Dirent) bool {
	return e.Type == fsapi.TypeDirectory && isUploadsDir(&meta.Inode{Attr: e.Attr, Name: e.Name})
}

// removeUploads removes the unfinished uploads in a directory that is about to be removed, unless it has other entries
// than those and history. z is its zone.
func (v *versionTx) removeUploads(z zone, dir *meta.Inode) error {
	if !isHistoryProtected(v.role) || dir.Nlink == 2 { // without subdirectories
		return nil
	}
	uploads, other := "", false
	err := v.forEachEntry(dir, "", func(e *fsapi.Dirent) (bool, error) {
		if isUploadsEntry(e) {
			uploads = e.Name
		} else {
			other = !z.isHistoryEntry(e)
		}
		return !other, nil
	})
	if err != nil || other || uploads == "" {
		return err
	}
	return v.removeParts(dir, uploads, new(maxRemovedParts))
}

// removeParts removes an entry with all below it, and counts the names down in left.
func (v *versionTx) removeParts(dir *meta.Inode, name string, left *int) error {
	if *left--; *left < 0 {
		return fsapi.Errorf(fsapi.NotEmpty, "the directory holds over %d parts of unfinished uploads: abort them through S3 first", maxRemovedParts)
	}
	in, err := v.txOp.lookupRaw(dir, name)
	if err == nil && in.Type == fsapi.TypeDirectory {
		err = v.forEachEntry(in, "", func(e *fsapi.Dirent) (bool, error) { return true, v.removeParts(in, e.Name, left) })
	}
	if err != nil {
		return err
	}
	return v.txOp.unlink(dir, name, in)
}
