package local

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Permission bits, as in access(2).
const (
	mayExec  uint32 = 1
	mayWrite uint32 = 2
	mayRead  uint32 = 4
)

// checkAccess checks c's permissions on a cached inode, unless the door or its kernel has done so already.
func (v *volume) checkAccess(ctx context.Context, c *fsapi.Cred, n *node, want uint32) error {
	if c.KernelChecked {
		return nil
	}
	n.mu.RLock()
	in := permsOf(&n.in)
	n.mu.RUnlock()
	return in.check(c, want, func() (*aclPair, error) { return v.aclsOf(ctx, n) })
}

// checkAccess checks the caller's permissions on an inode as the transaction has it.
func (x *txOp) checkAccess(in *meta.Inode, want uint32) error {
	err := permsOf(in).check(x.c, want, func() (*aclPair, error) { return x.aclsOf(in) })
	if err == nil || x.versions.role != fsapi.RoleVersionOwner || in.Type != fsapi.TypeDirectory {
		return err
	}
	// Permission on an S3 folder extends to the directory with its old versions, whichever user created that.
	if z, zoneErr := x.versions.zoneOf(in); zoneErr != nil || !z.inHistory {
		return err
	}
	parent, err := x.tx.Inode(in.Parent)
	if err != nil {
		return err
	}
	return x.checkAccess(parent, want)
}

func permissionNames(want uint32) string {
	var s []string
	for i, t := range []string{"execute", "write", "read"} {
		if want&(1<<i) != 0 {
			s = append(s, t)
		}
	}
	return strings.Join(s, " and ")
}

// permInode holds the fields of an inode that decide about access.
type permInode struct {
	ino      fsapi.Ino
	typ      fsapi.FileType
	mode     uint32
	uid, gid uint32
	hasACL   bool
}

func permsOf(in *meta.Inode) permInode {
	return permInode{in.Ino, in.Type, in.Mode, in.Uid, in.Gid, in.Flags&meta.HasACL != 0}
}

// check returns fsapi.Access unless c has all permissions in want. It follows acl(5), and Linux's generic_permission
// for the superuser. It calls loadACLs only if an ACL matters.
func (in permInode) check(c *fsapi.Cred, want uint32, loadACLs func() (*aclPair, error)) error {
	if c.KernelChecked || want == 0 {
		return nil
	}
	var acl vfs.ACL
	if in.hasACL && c.Uid != 0 {
		acls, err := loadACLs()
		if err != nil {
			return err
		}
		acl = acls.access
	}
	if !in.allows(c, acl, want) {
		return fsapi.Errorf(fsapi.Access, "uid %d may not %s inode %d", c.Uid, permissionNames(want), in.ino)
	}
	return nil
}

func (in permInode) allows(c *fsapi.Cred, entries vfs.ACL, want uint32) bool {
	if c.Uid == 0 {
		return want&mayExec == 0 || in.typ == fsapi.TypeDirectory || in.mode&0o111 != 0
	}
	var have uint32
	switch {
	case c.Uid == in.uid:
		have = in.mode >> 6
	case entries != nil:
		return entries.Allows(c, in.uid, in.gid, want)
	case c.InGroup(in.gid):
		have = in.mode >> 3
	default:
		have = in.mode
	}
	return have&want == want
}

// isOwner reports whether c has the rights of an inode's owner.
func isOwner(c *fsapi.Cred, a *fsapi.Attr) bool {
	return c.KernelChecked || c.Uid == 0 || c.Uid == a.Uid
}

func checkOwner(c *fsapi.Cred, a *fsapi.Attr) error {
	if isOwner(c, a) {
		return nil
	}
	return fsapi.Errorf(fsapi.NotPermitted, "only its owner may do this to inode %d", a.Ino)
}

func (v *volume) checkOwner(c *fsapi.Cred, n *node) error { return checkOwner(c, new(n.attr())) }

// checkNotTrashed refuses to change the attributes of an inode that is deleted, or in the trash and not open.
func (n *node) checkNotTrashed() error {
	switch {
	case n.isGone():
		return errGone(n.ino)
	case n.isPurgeable():
		return fsapi.Errorf(fsapi.ReadOnly, "inode %d is in the trash: restore it first", n.ino)
	}
	return nil
}

// mayDelete checks that the caller may remove or replace the entry of in, which is nil for an unused name: write and
// search permission, and ownership in a sticky directory (Linux's may_delete).
func (x *txOp) mayDelete(dir, in *meta.Inode) error {
	if err := x.checkAccess(dir, mayWrite|mayExec); err != nil {
		return err
	}
	if in == nil || dir.Mode&fsapi.ModeSticky == 0 || isOwner(x.c, &dir.Attr) || isOwner(x.c, &in.Attr) {
		return nil
	}
	return fsapi.Errorf(fsapi.NotPermitted, "directory %d is sticky and inode %d belongs to another", dir.Ino, in.Ino)
}

// checkName validates the name of a directory entry.
func checkName(name string) error {
	switch {
	case len(name) > fsapi.MaxName:
		return fsapi.Errorf(fsapi.NameTooLong, "name of %d bytes: the maximum is %d", len(name), fsapi.MaxName)
	case name == "" || name == "." || name == "..":
		return fsapi.Errorf(fsapi.Invalid, "%q is not a name", name)
	case strings.ContainsAny(name, "/\x00"):
		return fsapi.Errorf(fsapi.Invalid, "name %q holds a slash or a NUL", name)
	}
	return nil
}
