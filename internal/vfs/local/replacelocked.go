package local

import (
	"cmp"
	"math"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Locks belong to an inode. If OpPut gave a locked file a new one, a program that waits for the lock would get that of the
// old file, and write into the trash (D18). So a locked file keeps its inode, and a clone takes the old content.

// maxInPlaceObject is the size in bytes above which S3 replaces even a locked file, as its temporary files do.
const maxInPlaceObject = 1 << 20

// staysInPlace reports whether an OpPut of size bytes overwrites a regular file instead of replacing it.
func staysInPlace(x *txOp, k objectKey, in *meta.Inode, size int64) bool {
	switch {
	case in.Nlink > 1 || !x.m.fs.locks.inUse(in.Ino):
		return false
	case x.object.ino == in.Ino && max(size, x.visibleAttr(in).Size) > maxInPlaceObject:
		return false
	case k.hasKeys() && x.versions.hasWriters(in): // their later writes must not mix with the uploaded version
		return false
	}
	x.requestQuiesce(in)
	room := maxClonedExtents/2 - x.versions.clonedExtents // each is also deleted
	exts, err := x.tx.Extents(in.Ino, 0, fsapi.MaxFileSize, max(room, 1))
	if cmp.Or(err, x.checkAccess(in, mayWrite), x.tx.CheckMutable(in)) != nil || len(exts) >= room {
		return false // replaceFile decides
	}
	x.versions.clonedExtents += len(exts)
	return true
}

// emptyInPlace moves the content of a quiesced file to its key's versions or to the trash.
func emptyInPlace(x *txOp, k objectKey, in *meta.Inode) error {
	isVersion, errVersion := k.isVersion(x.tx, in, x.versions.role)
	p, err := x.tx.EffectivePolicy(in)
	if err = cmp.Or(err, errVersion); err == nil && isVersion {
		err = x.versions.cloneToHistory(k, in)
	}
	if kept := isVersion && !k.bucket.suspended(); err == nil && !kept && p.Trash > 0 && in.Size > 0 && in.Ino != x.purgedIno {
		err = cloneToTrash(x, in, false)
	}
	if err != nil {
		return err
	}
	x.m.use(in.Ino).overwritten = true
	_, err = x.tx.TruncateExtents(in, 0, math.MaxInt)
	in.Size = 0
	return err
}
