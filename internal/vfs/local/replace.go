package local

import (
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// An S3 upload is one batch, which puts the content at the key's path and then stamps its record. Depending on size and
// versioning, the key gets another inode. This file gives that the result of a write in place, as access.View.Inherit
// does for other doors: it needs write permission on the file only, and keeps the owner, mode, extended attributes
// and storage policy.
//
// S3 users who share a folder also replace each other's objects, which they may only read. That needs permission on the
// directory, and makes the uploader the owner. Neither case adds a reader.

// replacedFile is what an S3 upload keeps of the file that it replaces.
type replacedFile struct {
	recordOp       *vfs.Op // when it runs, the new content is in place
	ino            fsapi.Ino
	mode, uid, gid uint32
	xattrs         []xattrChange
	policy         policy.Policy // its own
}

// isUploadRecord reports whether op stores the record of a new object. A part is none: it belongs to its sender.
func isUploadRecord(op vfs.Op) bool {
	return op.Kind == vfs.OpXattr && op.To == vfs.ObjectXattr && op.WithContentStamp && !strings.Contains(op.Path, "/"+vfs.UploadsName+"/")
}

// placesOtherInode reports whether op may put something other than the uploaded file at path: the folder object "f/",
// into which the file "f" moves, or whatever has a temporary name by now. The door of an earlier release sends no IfIno.
func placesOtherInode(op *vfs.Op, path string) bool {
	if op.Kind == vfs.OpRename || op.Kind == vfs.OpLink {
		return op.To == path && op.IfIno == 0
	}
	return op.Kind == vfs.OpMkdir && op.Path == path
}

// beginReplace authorizes a batch that is an S3 upload over a file. It returns the zero value for other batches.
func (x *txOp) beginReplace(ops []vfs.Op) (r replacedFile, err error) {
	for i := range ops { // the last one: the door of an earlier release may store a delete marker first
		if x.versions.role == fsapi.RoleVersionOwner && isUploadRecord(ops[i]) {
			r.recordOp = &ops[i]
		}
	}
	if r.recordOp == nil || slices.ContainsFunc(ops, func(op vfs.Op) bool { return placesOtherInode(&op, r.recordOp.Path) }) {
		return replacedFile{}, nil
	}
	x.op = r.recordOp
	old, err := x.lookupPath(x.op.Path)
	if err != nil || old == nil || old.Type != fsapi.TypeRegular {
		return replacedFile{}, err
	}
	r.ino, r.mode, r.uid, r.gid = old.Ino, modeAfterWrite(x.c, old.Mode, old.Gid), old.Uid, old.Gid
	if r.recordOp.Target == vfs.PurgeReplaced {
		x.purgedIno = old.Ino
	}
	switch err := x.checkAccess(old, mayWrite); {
	case err == nil:
		x.skipPermissionChecks()
	case errors.Is(err, fsapi.Access) && x.checkAccess(old, mayRead) == nil:
		r.uid = x.c.Uid
	default:
		return r, fsapi.Wrap(fsapi.KindOf(err), err, x.op.Path)
	}
	if old.Flags&meta.HasPolicy != 0 {
		if r.policy, err = x.tx.Policy(old.Ino); err != nil {
			return r, err
		}
	}
	r.xattrs, err = keptXattrs(x.tx, old)
	return r, err
}

// lookupPath returns the entry at a path, or nil if it or one of its directories does not exist.
func (x *txOp) lookupPath(path string) (*meta.Inode, error) {
	dir, name, err := x.resolvePath(path)
	if err == nil && name != "" {
		return x.lookup(dir, name)
	}
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.NotDir) {
		err = nil
	}
	return nil, err
}

// skipPermissionChecks exempts the rest of the batch from file modes.
func (x *txOp) skipPermissionChecks() {
	if x.c.Uid != 0 {
		x.c = new(*x.c)
		x.c.KernelChecked = true
	}
}

// keptXattrs reads the extended attributes that outlast the content of a file, including its ACL.
func keptXattrs(tx *meta.Tx, in *meta.Inode) (kept []xattrChange, err error) {
	names, err := tx.Xattrs(in.Ino)
	for _, name := range names {
		if slices.Contains([]string{vfs.ObjectXattr, vfs.RetentionXattr, vfs.CapabilityXattr, vfs.PolicyXattr}, name) {
			continue
		}
		value, err := tx.Xattr(in.Ino, name)
		if err != nil {
			return nil, err
		}
		kept = append(kept, xattrChange{name: name, value: value})
	}
	return kept, err
}

// finishReplace gives the key's new inode, if it has one, the attributes of r.
func (x *txOp) finishReplace(r *replacedFile) error {
	in, err := x.lookupPath(r.recordOp.Path)
	if err != nil || in == nil || in.Ino == r.ino {
		return err
	}
	x.skipPermissionChecks()       // a read-only file needs its record, too
	if in.Flags&meta.HasACL != 0 { // from the directory's default ACL
		if err := x.tx.RemoveXattr(in, accessACLXattr); err != nil {
			return err
		}
	}
	if in.Mode != r.mode || in.Uid != r.uid || in.Gid != r.gid {
		if err := x.setattr(primaryName(in), in, &vfs.SetAttr{Mode: &r.mode, Uid: &r.uid, Gid: &r.gid}); err != nil {
			return err
		}
	}
	for _, a := range r.xattrs {
		if err := x.tx.CopyXattr(in, a.name, a.value); err != nil {
			return err
		}
	}
	if r.policy.IsZero() { // SetPolicy reruns the transaction under meta's exclusive volume lock
		return nil
	}
	return x.tx.SetPolicy(in, r.policy) // also queues the copies that the new content lacks (D15)
}
