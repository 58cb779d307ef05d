package local

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/age"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
)

// applyPathOp resolves the paths of a batch operation, checks its preconditions, and calls the implementation that
// single calls use too. It returns the inode that was created or changed; nil for OpRemove. put is the content of an OpPut.
func (x *txOp) applyPathOp(put *putData) (*meta.Inode, error) {
	op := x.op
	if op.Kind.IsVersionOp() {
		return nil, x.versions.applyVersionOp()
	}
	if op.Kind == vfs.OpAssume {
		return nil, x.assume()
	}
	if strings.Trim(op.Path, "/") == "" && op.Kind != vfs.OpSetattr {
		return nil, fsapi.Errorf(fsapi.Invalid, "the root cannot be made, moved or removed")
	}
	dir, name, err := x.resolvePath(op.Path)
	if err != nil {
		return nil, err
	}
	in := dir
	if name != "" {
		if in, err = x.lookup(dir, name); err != nil {
			return nil, err
		}
	}
	if err := x.checkPreconditions(in); err != nil {
		return nil, err
	}
	switch op.Kind {
	case vfs.OpMkdir:
		if op.Parents && in != nil && in.Type == fsapi.TypeDirectory {
			return in, nil
		}
		return x.create(dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: op.NewMode()}, 0)
	case vfs.OpSymlink:
		return x.create(dir, name, vfs.NewNode{Type: fsapi.TypeSymlink, Target: op.Target}, 0)
	case vfs.OpMknod:
		if op.Type == fsapi.TypeRegular || op.Type == fsapi.TypeDirectory || op.Type == fsapi.TypeSymlink {
			return nil, fsapi.Errorf(fsapi.Invalid, "%s: mknod makes devices, FIFOs and sockets only", op.Path)
		}
		return x.create(dir, name, vfs.NewNode{Type: op.Type, Mode: op.NewMode(), Rdev: op.Rdev}, 0)
	case vfs.OpPut:
		return x.put(dir, name, in, put)
	}
	if op.Kind == vfs.OpRemove && x.blind {
		return x.removeBlind(dir, name, in)
	}
	if in == nil {
		return nil, fsapi.Errorf(fsapi.NotExist, "%s is not there", op.Path)
	}
	switch op.Kind {
	case vfs.OpRemove:
		return nil, x.remove(dir, name, in, in.Type == fsapi.TypeDirectory)
	case vfs.OpRename, vfs.OpLink:
		return in, x.applyWithTarget(dir, name, in)
	case vfs.OpSetattr:
		return in, x.setattr(linkName{dir.Ino, name}, in, &op.Set)
	case vfs.OpXattr:
		return in, x.applyXattrOp(linkName{dir.Ino, name}, in)
	}
	return nil, fsapi.Errorf(fsapi.Invalid, "%d is not an operation", op.Kind)
}

// checkPreconditions evaluates IfAbsent, IfChange and IfIno. in is nil if the path does not exist.
func (x *txOp) checkPreconditions(in *meta.Inode) error {
	present := x.op.IfAbsent && in != nil
	changed := x.op.IfChange != 0 && (in == nil || in.Change != x.op.IfChange)
	other := x.op.IfIno != 0 && (in == nil || in.Ino != x.op.IfIno)
	if present || changed || other {
		return fsapi.Errorf(fsapi.Precondition, "%s is not as the request expects", x.op.Path)
	}
	if x.op.IfChange != 0 { // no write may come between the check and the commit
		x.requestQuiesce(in)
	}
	return nil
}

// applyWithTarget resolves the second path of an OpRename or OpLink, and applies it.
func (x *txOp) applyWithTarget(dir *meta.Inode, name string, in *meta.Inode) error {
	to, toName, err := x.resolvePath(x.op.To)
	switch isLink := x.op.Kind == vfs.OpLink; {
	case err != nil:
		return err
	case toName == "" && isLink:
		return errExist("/")
	case toName == "":
		return fsapi.Errorf(fsapi.Invalid, "the root cannot be replaced")
	case isLink:
		return x.link(linkName{dir.Ino, name}, in, to, toName)
	}
	return x.rename(dir, name, in, to, toName, 0)
}

// put creates a file with its content. in is the file that it replaces, or nil.
func (x *txOp) put(dir *meta.Inode, name string, in *meta.Inode, put *putData) (*meta.Inode, error) {
	size, extents, replaced := put.size, put.extents, in != nil
	k, err := x.versions.keyOf(dir, name)
	switch {
	case err != nil:
	case in == nil:
		in, err = x.create(dir, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: x.op.NewMode()}, x.newIno)
	case in.Type == fsapi.TypeDirectory:
		err = fsapi.Errorf(fsapi.IsDir, "%s is a directory", x.op.Path)
	case in.Type == fsapi.TypeSymlink:
		err = fsapi.Errorf(fsapi.Loop, "%s is a symlink", x.op.Path)
	case in.Type != fsapi.TypeRegular:
		err = fsapi.Errorf(fsapi.NoDevice, "%s is not a regular file", x.op.Path)
	case staysInPlace(x, k, in, size):
		err = emptyInPlace(x, k, in)
	default:
		in, err = x.replaceFile(k, dir, name, in)
	}
	if err == nil && len(extents) > 0 {
		err = x.tx.SetExtents(in, 0, size, extents)
	}
	if err == nil {
		err = dropPrivileges(x.tx, x.c, in)
	}
	if err == nil {
		err = x.storeContent(in, size)
	}
	if err != nil {
		return nil, err
	}
	return in, x.versions.makeCurrent(k, in, !k.inTemp, replaced)
}

// applyXattrOp sets an attribute of the user namespace.
func (x *txOp) applyXattrOp(at linkName, in *meta.Inode) error {
	name, value := x.op.To, x.op.Data
	if name == vfs.RetentionXattr && x.versions.role == fsapi.RoleVersionOwner {
		return x.setFirstRetention(in)
	}
	if name == disk.ExclusiveXattr && disk.IsDoor(x.c) {
		return x.changeXattr(at, in, xattrChange{name: name, value: value})
	}
	if !strings.HasPrefix(name, userNamespace) || slices.Contains(reservedXattrs, name) {
		return fsapi.Errorf(fsapi.Invalid, "%s: a batch sets attributes of users, not %q", x.op.Path, name)
	}
	if x.op.WithContentStamp {
		x.requestQuiesce(in)
		value = append(append(strconv.AppendInt(nil, in.ContentStamp(), 10), ' '), value...)
	}
	return x.changeXattr(at, in, xattrChange{name: name, value: value})
}

// setFirstRetention applies S3 Object Lock to a new object. The S3 door has authorized the caller.
func (x *txOp) setFirstRetention(in *meta.Inode) error {
	r, err := policy.ParseRetained(string(x.op.Data))
	if err != nil {
		return err
	}
	if x.op.Target != "" {
		if r.Period, err = time.ParseDuration(x.op.Target); err != nil || r.Period <= 0 || r.Mode == "" {
			return fsapi.Errorf(fsapi.Invalid, "%s: %q is not a period of retention", x.op.Path, x.op.Target)
		}
		// The door computed the end when the upload began, and by its machine's date. Either date may be behind.
		if until := x.m.fs.o.Meta.RetentionNow().Add(r.Period); until.Sub(r.Until) > age.Resolution {
			r.Until = until
		}
	}
	if in.Flags&meta.HasRetention != 0 {
		return fsapi.Errorf(fsapi.Invalid, "%s has a retention already, which a batch does not change", x.op.Path)
	}
	if err := x.checkAccess(in, mayWrite); err != nil {
		return err
	}
	x.requestQuiesce(in) // a retained file cannot be flushed
	if err := x.tx.SetRetention(in, r, false); err != nil {
		return err
	}
	return x.storeInode(in, fsapi.ChangeAttr)
}
