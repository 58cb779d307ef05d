package local

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// An upload keeps the file that it replaces, whatever its door and size (D19). The name gets a new inode, by OpPut or by
// the rename of a temporary file, and the old one leaves like a deleted file: for the key's versions or the trash. Its
// other hard links and open handles keep the old content. For a locked file, see replacelocked.go.
//
// Still, an upload needs write permission on the file only, and keeps the owner, mode, extended attributes and storage
// policy. This file does that for OpPut, and for S3, whose batch puts the content at the key's path and then stamps its
// record. access.View.Inherit does it for the temporary files of other doors.
//
// S3 users who share a folder also replace each other's objects, which they may only read. That needs permission on the
// directory, and makes the uploader the owner. Neither case adds a reader.

// replacedFile is what an upload keeps of the file that it replaces.
type replacedFile struct {
	recordOp       *vfs.Op // of S3; when it runs, the new content is in place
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
	if err := r.read(x, old); err != nil {
		return r, err
	}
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
	return r, nil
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

// read notes the attributes that outlast the content of a file, including its ACL.
func (r *replacedFile) read(x *txOp, old *meta.Inode) (err error) {
	r.ino, r.mode, r.uid, r.gid = old.Ino, modeAfterWrite(x.c, old.Mode, old.Gid), old.Uid, old.Gid
	if old.Flags&meta.HasPolicy != 0 {
		if r.policy, err = x.tx.Policy(old.Ino); err != nil {
			return err
		}
	}
	names, err := x.tx.Xattrs(old.Ino)
	for _, name := range names {
		if name == vfs.ObjectXattr && r.recordOp != nil || slices.Contains([]string{vfs.RetentionXattr, vfs.CapabilityXattr, vfs.PolicyXattr}, name) {
			continue
		}
		value, err := x.tx.Xattr(old.Ino, name)
		if err != nil {
			return err
		}
		r.xattrs = append(r.xattrs, xattrChange{name: name, value: value})
	}
	return err
}

// replaceFile takes its name from the regular file old, and returns the empty file that gets the content of an OpPut.
func (x *txOp) replaceFile(k objectKey, dir *meta.Inode, name string, old *meta.Inode) (in *meta.Inode, err error) {
	r, before := &x.object, x.visibleAttr(old)
	if r.ino == old.Ino { // beginReplace has exempted those who may write the file from this check
		err = x.mayDelete(dir, old)
		x.skipPermissionChecks() // a read-only file needs its record, too
	} else {
		r = new(replacedFile)
		err = cmp.Or(x.checkAccess(old, mayWrite), r.read(x, old))
	}
	if err != nil {
		return nil, err
	}
	x.m.use(old.Ino).truncated = true // a share reservation that denies writing refuses it
	moved, _, err := x.versions.preserveEntry(k, dir, name, old)
	if err == nil && !moved {
		x.purgeIfEmpty(old)
		err = x.unlink(dir, name, old)
		if old.Nlink == 0 && x.m.use(old.Ino).keep != meta.UnlinkDelete {
			allowOverdraft(x, old)
		}
	}
	if err == nil {
		in, err = x.createInode(dir, name, meta.NewInode{Type: fsapi.TypeRegular, Mode: r.mode, Uid: r.uid, Gid: r.gid, Ino: x.newIno})
	}
	if err != nil {
		return nil, err
	}
	r.ino = in.Ino                                // finishReplace has nothing left to do
	in.Mtime, in.Skew = before.Mtime, before.Skew // the content stamp moves on from the old one, so inherited checksums never match
	x.notifyCreate(dir, name, in)
	if err := meta.InheritFormerNames(x.tx, in, old); err != nil {
		return in, err
	}
	if err := r.copyTo(x.tx, in); err != nil {
		return in, err
	}
	return in, x.scheduleRetention(dir, in)
}

// allowOverdraft exempts a replaced file from the volume's quota for the rest of the batch.
func allowOverdraft(x *txOp, old *meta.Inode) {
	x.overdraft.Bytes += old.Used
	x.overdraft.Inodes++
	meta.SetOverdraft(x.tx, x.overdraft)
}

// purgeIfEmpty keeps an empty file that an upload replaces out of the trash. Finder and Explorer send one ahead of the
// content, and a restore by path would find it instead of the file that they replaced.
func (x *txOp) purgeIfEmpty(old *meta.Inode) {
	if old.Type == fsapi.TypeRegular && x.visibleAttr(old).Size == 0 {
		x.purgedIno = old.Ino
	}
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
	return r.copyTo(x.tx, in)
}

// copyTo gives a file the extended attributes and the storage policy of r.
func (r *replacedFile) copyTo(tx *meta.Tx, in *meta.Inode) error {
	for _, a := range r.xattrs {
		if err := tx.CopyXattr(in, a.name, a.value); err != nil {
			return err
		}
	}
	if r.policy.IsZero() { // SetPolicy reruns the transaction under meta's exclusive volume lock
		return nil
	}
	return tx.SetPolicy(in, r.policy) // also queues the copies that the new content lacks (D15)
}

// keepsText returns the vfs.KeepsXattr of n.
func (i *inheritance) keepsText(ctx context.Context, n *node) ([]byte, error) {
	p, errPolicy := i.policyOf(ctx, n)
	z, err := i.zoneAt(ctx, n)
	switch err = cmp.Or(err, errPolicy); {
	case err != nil:
		return nil, err
	case z.hasKeys() && !z.bucket.suspended():
		return []byte("versions"), nil
	case p.Trash > 0:
		return []byte("trash"), nil
	}
	return []byte("nothing"), nil
}
