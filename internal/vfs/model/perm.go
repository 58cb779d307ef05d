package model

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Permission bits, with the values of access(2).
const (
	execute uint32 = 1
	write   uint32 = 2
	read    uint32 = 4
)

// privileged reports whether c is exempt from ownership checks: it is root, or the kernel has made them already.
func privileged(c *fsapi.Cred) bool { return c.KernelChecked || c.Uid == 0 }

// checkAccess applies the file access rules of POSIX.1-2017 section 4.5, and the ACL rules of acl(5).
func (f *FS) checkAccess(c *fsapi.Cred, n *node, want uint32) error {
	if c.KernelChecked || n.permits(c, want) {
		return nil
	}
	return fsapi.Errorf(fsapi.Access, "user %d has no permission on inode %d", c.Uid, n.attr.Ino)
}

// permits reports whether c has all permissions of want on n.
func (n *node) permits(c *fsapi.Cred, want uint32) bool {
	a := &n.attr
	bits := a.Mode
	switch {
	case c.Uid == 0:
		return want&execute == 0 || a.Type == fsapi.TypeDirectory || a.Mode&0o111 != 0
	case c.Uid == a.Uid:
		bits >>= 6
	case n.accessACL != nil:
		return n.accessACL.permits(c, a.Gid, want)
	case c.InGroup(a.Gid):
		bits >>= 3
	}
	return bits&want == want
}

// checkOwner fails unless c owns n or is privileged.
func checkOwner(c *fsapi.Cred, n *node) error {
	if privileged(c) || c.Uid == n.attr.Uid {
		return nil
	}
	return fsapi.Errorf(fsapi.NotPermitted, "user %d does not own inode %d", c.Uid, n.attr.Ino)
}

// mayRemove checks that c may remove a name of victim from d. That needs write and search permission and, if
// d is sticky, ownership of d or of victim (unlink(2)).
func (f *FS) mayRemove(c *fsapi.Cred, d, victim *node) error {
	if err := f.checkAccess(c, d, write|execute); err != nil {
		return err
	}
	sticky := d.attr.Mode&fsapi.ModeSticky != 0
	if !sticky || privileged(c) || c.Uid == d.attr.Uid || c.Uid == victim.attr.Uid {
		return nil
	}
	return fsapi.Errorf(fsapi.NotPermitted, "directory %d is sticky", d.attr.Ino)
}

// clearSetID clears the set-ID bits after a write or a change of owner (write(2), chown(2)). Set-group-ID
// survives only if the file is not group-executable and c is privileged or a member of the file's group.
func clearSetID(c *fsapi.Cred, n *node) {
	a := &n.attr
	a.Mode &^= fsapi.ModeSetuid
	if a.Mode&0o010 != 0 || !privileged(c) && !c.InGroup(a.Gid) {
		a.Mode &^= fsapi.ModeSetgid
	}
}

// markWritten updates the attributes of n after a change of its content.
func (f *FS) markWritten(c *fsapi.Cred, n *node) {
	dropPrivilegesOnWrite(c, n)
	f.markModified(n)
}

// dropPrivilegesOnWrite clears the set-ID bits and the file capabilities, so that a modified program does not
// run with the privileges of the original. The bits survive a write by an administrator, or by uid 0 with
// FSetID. The capabilities survive only an administrator's write that the kernel has checked.
func dropPrivilegesOnWrite(c *fsapi.Cred, n *node) {
	admin := c.Uid == 0 && !c.Unprivileged
	if !admin && (c.Uid != 0 || !c.FSetID) {
		clearSetID(c, n)
	}
	if !admin || !c.KernelChecked {
		delete(n.xattrs, vfs.CapabilityXattr)
	}
}

// Access implements vfs.FS.
func (f *FS) Access(_ context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	n, err := f.node(ino)
	if err != nil {
		return err
	}
	if want&^7 != 0 {
		return fsapi.Errorf(fsapi.Invalid, "access %#o is not a set of read, write, execute", want)
	}
	return f.checkAccess(c, n, want)
}
