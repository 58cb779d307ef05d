package local

import (
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Unfinished uploads are ordinary files, so that quotas count them. This file has the two ways in which they differ:
// they never enter the trash, and the janitor removes those that a crashed server or node has left.

// abandonedAfter is how long the temporary file of an upload may stay closed and unchanged. A door keeps it open while
// it receives, and renames it right after that.
const abandonedAfter = 10 * time.Minute

// isUploadTemp reports whether in is named like the temporary file of an upload, and was not renamed to that.
func isUploadTemp(in *meta.Inode) bool {
	return in.Type != fsapi.TypeDirectory && in.HasFirstName() && vfs.IsUploadTemp(in.Name)
}

// isUploadsDir reports whether in holds S3 multipart uploads, or pointers to them.
func isUploadsDir(in *meta.Inode) bool { return in.Name == vfs.UploadsName && in.Uid == 0 }

// isUpload reports whether the entry name of dir, which is in, belongs to an unfinished upload. A name alone
// does not decide it, since users may choose any.
func (x *txOp) isUpload(dir *meta.Inode, name string, in *meta.Inode) (bool, error) {
	byS3 := x.c.Door.Role == fsapi.RoleVersionOwner // no key of an object maps to vfs.UploadsName
	if byS3 && (isUploadsDir(dir) || in.Type == fsapi.TypeDirectory && isUploadsDir(in)) {
		return true, nil
	}
	if isUploadTemp(in) {
		return meta.HasUpload(x.tx, in.Ino)
	}
	if x.op.Kind == vfs.OpRename && x.op.Target == vfs.RenameContinues {
		return in.Type == fsapi.TypeRegular, nil
	}
	if in.Type != fsapi.TypeDirectory && in.Nlink > 1 { // a conditional S3 upload gets its key as a second name
		return vfs.IsUploadTemp(name), nil
	}
	if !byS3 || !vfs.IsRandomID(dir.Name) { // spares other removals the read
		return false, nil
	}
	above, err := x.tx.Inode(dir.Parent)
	return err == nil && isUploadsDir(above), err
}

// removeAbandonedUploads deletes the temporary files that nobody will finish, and forgets the finished ones.
func removeAbandonedUploads(fs *FS) {
	var after fsapi.Ino
	for !fs.readOnly() && !fs.reclaiming.Load() { // in the grace period, a node may still reopen its file
		var listed []fsapi.Ino
		err := fs.view(fs.ctx, func(tx *meta.Tx) (err error) {
			listed, err = meta.Uploads(tx, after, trashEntriesPerTx)
			return err
		})
		var ended []fsapi.Ino
		for _, after = range listed {
			if over, err := removeIfAbandoned(fs, after); over {
				ended = append(ended, after)
			} else if err != nil && !fs.closed.Load() {
				fs.o.Log.Warn("an abandoned upload could not be removed; retrying", "ino", after, "err", err)
			}
		}
		if err == nil {
			err = fs.reclaimer.dropInos(ended, meta.DropUpload)
		}
		if err != nil && !fs.closed.Load() {
			fs.o.Log.Warn("the list of uploads could not be updated; retrying", "err", err)
		}
		if err != nil || len(listed) < trashEntriesPerTx {
			return
		}
	}
}

// removeIfAbandoned reports whether an upload is over: finished, discarded, or abandoned and now removed.
func removeIfAbandoned(fs *FS, ino fsapi.Ino) (over bool, err error) {
	var in meta.Inode
	err = fs.view(fs.ctx, func(tx *meta.Tx) error {
		stored, err := tx.Inode(ino)
		if err == nil {
			in = *stored
		}
		return err
	})
	if fsapi.KindOf(err) == fsapi.Stale || err == nil && !isUploadTemp(&in) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	if n := fs.names.nodes.pinCached(ino); n != nil {
		n.mu.RLock()
		open := n.opens > 0
		in.Ctime = n.in.Ctime
		n.mu.RUnlock()
		if n.unpin(); open {
			return false, nil
		}
	}
	if fromEarlierStart := uint64(ino) < fs.firstIno.Load(); !fromEarlierStart && fs.o.Meta.Ages().Since(in.Ctime) < abandonedAfter {
		return false, nil
	}
	if err = fs.Unlink(fs.ctx, fsapi.Root, in.Parent, in.Name); fsapi.KindOf(err) == fsapi.NotExist {
		return true, nil
	}
	return err == nil, err
}
