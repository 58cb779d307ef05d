package local

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// The name spaces of extended attributes, xattr(7).
const (
	userSpace     = "user."
	trustedSpace  = "trusted."
	securitySpace = "security."
)

// aclSpace is the name space of the two attributes that hold ACLs.
const aclSpace = "system."

// xattrSpace validates the name of an extended attribute and returns its namespace.
func xattrSpace(name string) (string, error) {
	switch {
	case len(name) > fsapi.MaxXattrName:
		return "", fsapi.Errorf(fsapi.Range, "extended attribute name of %d bytes: the maximum is %d", len(name), fsapi.MaxXattrName)
	case name == "" || name == userSpace || name == trustedSpace || name == securitySpace || strings.Contains(name, "\x00"):
		return "", fsapi.Errorf(fsapi.Invalid, "%q is not the name of an extended attribute", name)
	case name == accessACL || name == defaultACL:
		return aclSpace, nil
	}
	for _, space := range []string{userSpace, trustedSpace, securitySpace} {
		if strings.HasPrefix(name, space) {
			return space, nil
		}
	}
	return "", fsapi.Errorf(fsapi.NotSupported, "extended attribute %q: its name space is not known", name)
}

// mayXattr checks name and permission, as Linux's xattr_permission.
func (fs *volume) mayXattr(ctx context.Context, c *fsapi.Cred, n *node, name string, write bool) error {
	space, err := xattrSpace(name)
	if err != nil && fsapi.KindOf(err) != fsapi.NotSupported {
		return err
	}
	want := mayRead
	if write {
		want = mayWrite
		n.mu.RLock()
		trashed := n.in.Flags&meta.Trashed != 0 && n.opens == 0
		n.mu.RUnlock()
		if trashed {
			return fsapi.Errorf(fsapi.ReadOnly, "inode %d is in the trash: restore it first", n.ino)
		}
		if name == vfs.RetentionXattr {
			return fs.checkOwner(c, n)
		}
		if err := fs.checkMutable(ctx, n); err != nil {
			return err
		}
	}
	switch space {
	case aclSpace:
		if n.typ == fsapi.TypeSymlink && write {
			return fsapi.Errorf(fsapi.NotSupported, "symlinks have no ACL")
		}
		if write {
			return fs.checkOwner(c, n)
		}
		return nil
	case securitySpace:
		if write && c.Uid != 0 {
			return fsapi.Errorf(fsapi.NotPermitted, "only the superuser sets %s", name)
		}
		return nil
	case trustedSpace:
		if c.Uid == 0 {
			return nil
		}
		if write {
			return fsapi.Errorf(fsapi.NotPermitted, "only the superuser sets %s", name)
		}
		return errNoAttr(n.ino, name)
	case userSpace:
		return fs.mayUserXattr(ctx, c, n, name, want)
	}
	return err
}

func (fs *volume) mayUserXattr(ctx context.Context, c *fsapi.Cred, n *node, name string, want uint32) error {
	if n.typ != fsapi.TypeRegular && n.typ != fsapi.TypeDirectory {
		if want == mayWrite {
			return fsapi.Errorf(fsapi.NotPermitted, "%s: user attributes are for files and directories", name)
		}
		return errNoAttr(n.ino, name)
	}
	if want == mayWrite && n.isDir() && n.attr().Mode&fsapi.ModeSticky != 0 {
		if err := fs.checkOwner(c, n); err != nil {
			return err
		}
	}
	return fs.checkAccess(ctx, c, n, want)
}

// noAttrError reports a missing attribute. It formats its message lazily, because Linux asks for security.capability
// before every write.
type noAttrError struct {
	ino  fsapi.Ino
	name string
}

func (e *noAttrError) Error() string { return fmt.Sprintf("inode %d has no %s", e.ino, e.name) }
func (e *noAttrError) Unwrap() error { return fsapi.NoAttr }

func errNoAttr(ino fsapi.Ino, name string) error { return &noAttrError{ino, name} }

// Getxattr implements vfs.FS.
func (fs *FS) Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	if ino >= fsapi.SnapshotIno {
		return fs.snapshotView().getxattr(ctx, c, ino, name)
	}
	if ino >= fsapi.VirtualIno {
		return nil, errNoAttr(ino, name)
	}
	n, err := fs.names.recallAndGet(ctx, ino)
	if err != nil {
		return nil, err
	}
	defer n.unpin()
	if err := fs.mayXattr(ctx, c, n, name, false); err != nil {
		return nil, err
	}
	n.mu.RLock()
	flags := n.in.Flags
	n.mu.RUnlock()
	if name == vfs.QuotaXattr {
		if flags&meta.HasQuota == 0 {
			return nil, errNoAttr(ino, name)
		}
		return []byte{}, nil
	}
	if name == vfs.PolicyXattr {
		return fs.inherited.policyText(ctx, n, flags)
	}
	if flags&(meta.HasXattr|meta.HasACL|meta.HasDefACL) == 0 {
		return nil, errNoAttr(ino, name)
	}
	var value []byte
	err = fs.view(ctx, func(tx *meta.Tx) (err error) {
		value, err = tx.CachedXattr(ino, name)
		return err
	})
	if err != nil && n.isGone() { // deleted meanwhile, with its attributes
		return nil, errGone(ino)
	}
	return value, err
}

func (fs *inheritance) policyText(ctx context.Context, n *node, flags meta.Flags) ([]byte, error) {
	if flags&meta.HasPolicy == 0 {
		return nil, errNoAttr(n.ino, vfs.PolicyXattr)
	}
	var p policy.Policy
	err := fs.view(ctx, func(tx *meta.Tx) (err error) {
		p, err = tx.Policy(n.ino)
		return err
	})
	return []byte(p.String()), err
}

// Setxattr implements vfs.FS.
func (fs *FS) Setxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string, value []byte, flags vfs.XattrFlags) error {
	if needsDedup(c) {
		return fs.requests.runOnceNoAttr(ctx, c, func(c *fsapi.Cred) error { return fs.Setxattr(ctx, c, ino, name, value, flags) })
	}
	if flags&^(vfs.XattrCreate|vfs.XattrReplace) != 0 {
		return fsapi.Errorf(fsapi.Invalid, "setxattr flags %#x", uint32(flags))
	}
	if len(value) > fsapi.MaxXattr {
		return fsapi.Errorf(fsapi.TooBig, "extended attribute %s of %d bytes: the maximum is %d", name, len(value), fsapi.MaxXattr)
	}
	n, err := fs.names.recallAndGet(ctx, ino)
	if err != nil {
		return err
	}
	defer n.unpin()
	if err := fs.mayXattr(ctx, c, n, name, true); err != nil {
		return err
	}
	if err := fs.claims.beginUse(ctx, c, n, fileUse{changes: true}); err != nil {
		return err
	}
	defer n.endUse()
	done, err := preserveBeforeXattr(ctx, fs, c, n, name, value)
	if err != nil {
		return err
	}
	defer done()
	switch name {
	case accessACL, defaultACL:
		return fs.setACL(c, n, name, value)
	case vfs.PolicyXattr:
		change, err := policy.ParseChange(string(value))
		if err != nil {
			return err
		}
		if err := fs.checkOwner(c, n); err != nil {
			return err
		}
		return fs.setPolicy(ctx, c, n, change)
	case vfs.RetentionXattr:
		r, err := policy.ParseRetained(string(value))
		if err != nil {
			return err
		}
		return fs.setRetention(ctx, c, n, false, func(policy.Retained) (policy.Retained, error) { return r, nil })
	}
	return fs.names.updateInode(c, n, func(tx *meta.Tx, in *meta.Inode) error {
		if err := checkXattrFlags(tx, ino, name, flags); err != nil {
			return err
		}
		if err := checkXattrListSize(tx, in, name); err != nil {
			return err
		}
		in.Ctime = tx.Now()
		return tx.SetXattr(in, name, value)
	})
}

// reservedXattrs are the attributes that Strake interprets. Space for them is reserved in the list of names, so that
// setting an ACL or a policy never fails for lack of it.
var reservedXattrs = []string{accessACL, defaultACL, vfs.PolicyXattr, vfs.RetentionXattr}

// checkXattrListSize returns fsapi.NoSpace if adding name would make the list of names exceed the kernel's limit,
// fsapi.MaxXattrList. Programs that copy the file would then fail.
func checkXattrListSize(tx *meta.Tx, in *meta.Inode, name string) error {
	if in.Flags&meta.HasXattr == 0 {
		return nil
	}
	names, err := tx.Xattrs(in.Ino)
	if err != nil || slices.Contains(names, name) {
		return err
	}
	size := len(name) + 1
	for _, n := range reservedXattrs {
		size += len(n) + 1
	}
	for _, n := range names {
		if !slices.Contains(reservedXattrs, n) {
			size += len(n) + 1
		}
	}
	if size > fsapi.MaxXattrList {
		return fsapi.Errorf(fsapi.NoSpace, "inode %d has %d extended attributes, whose names fill the %d bytes that a list of them can have: remove some first",
			in.Ino, len(names), fsapi.MaxXattrList)
	}
	return nil
}

func checkXattrFlags(tx *meta.Tx, ino fsapi.Ino, name string, flags vfs.XattrFlags) error {
	if flags == 0 {
		return nil
	}
	_, err := tx.Xattr(ino, name)
	switch {
	case err != nil && fsapi.KindOf(err) != fsapi.NoAttr:
		return err
	case err == nil && flags&vfs.XattrCreate != 0:
		return fsapi.Errorf(fsapi.Exist, "inode %d has %s already", ino, name)
	case err != nil && flags&vfs.XattrReplace != 0:
		return errNoAttr(ino, name)
	}
	return nil
}

// setACL sets an ACL, or removes it if value is empty or equivalent to the mode, as Linux's posix_acl_xattr_set and
// posix_acl_update_mode do.
func (fs *FS) setACL(c *fsapi.Cred, n *node, name string, value []byte) error {
	acl, err := vfs.ParseACL(value)
	if err != nil {
		return err
	}
	if name == defaultACL && !n.isDir() {
		if acl == nil {
			return nil
		}
		return fsapi.Errorf(fsapi.Access, "inode %d is not a directory and has no default ACL", n.ino)
	}
	err = fs.names.updateInode(c, n, func(tx *meta.Tx, in *meta.Inode) error {
		acl := acl
		if name == accessACL && acl != nil {
			bits, minimal := acl.Mode()
			in.Mode = in.Mode&^0o777 | bits
			if c.Uid != 0 && !c.Checked && !c.InGroup(in.Gid) {
				in.Mode &^= fsapi.ModeSetgid
			}
			if minimal {
				acl = nil
			}
		}
		in.Ctime = tx.Now()
		if acl != nil {
			return tx.SetXattr(in, name, acl.Bytes())
		}
		if err := tx.RemoveXattr(in, name); err != nil && fsapi.KindOf(err) != fsapi.NoAttr {
			return err
		}
		return nil
	})
	n.mu.Lock()
	n.acl = nil
	n.mu.Unlock()
	return err
}

// Listxattr implements vfs.FS.
func (fs *FS) Listxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) ([]string, error) {
	if ino >= fsapi.SnapshotIno {
		return fs.snapshotView().listxattr(ctx, c, ino)
	}
	if ino >= fsapi.VirtualIno {
		return nil, nil
	}
	n, err := fs.names.recallAndGet(ctx, ino)
	if err != nil {
		return nil, err
	}
	defer n.unpin()
	n.mu.RLock()
	flags := n.in.Flags
	n.mu.RUnlock()
	var names []string
	if flags&(meta.HasXattr|meta.HasACL|meta.HasDefACL) != 0 {
		err = fs.view(ctx, func(tx *meta.Tx) (err error) {
			names, err = tx.Xattrs(ino)
			return err
		})
	}
	return visibleXattrs(c, names, flags), err
}

// visibleXattrs filters the stored names for c, and adds the policy, which is stored separately.
func visibleXattrs(c *fsapi.Cred, names []string, flags meta.Flags) []string {
	if c.Uid != 0 {
		names = slices.DeleteFunc(names, func(s string) bool { return strings.HasPrefix(s, trustedSpace) })
	}
	if flags&meta.HasPolicy != 0 {
		names = append(names, vfs.PolicyXattr)
	}
	return names
}

// Removexattr implements vfs.FS.
func (fs *FS) Removexattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) error {
	if needsDedup(c) {
		return fs.requests.runOnceNoAttr(ctx, c, func(c *fsapi.Cred) error { return fs.Removexattr(ctx, c, ino, name) })
	}
	n, err := fs.names.recallAndGet(ctx, ino)
	if err != nil {
		return err
	}
	defer n.unpin()
	by := c
	if name == vfs.CapabilityXattr && (n.isOwner(c) || fs.checkAccess(ctx, c, n, mayWrite) == nil) {
		by = fsapi.Root // a client's kernel removes it on behalf of any writer
	}
	if err := fs.mayXattr(ctx, by, n, name, true); err != nil {
		return err
	}
	if err := fs.claims.beginUse(ctx, c, n, fileUse{changes: true}); err != nil {
		return err
	}
	defer n.endUse()
	done, err := preserveBeforeXattr(ctx, fs, c, n, name, nil)
	if err != nil {
		return err
	}
	defer done()
	switch name {
	case accessACL, defaultACL:
		return fs.removeACL(c, n, name)
	case vfs.PolicyXattr:
		if n.flags()&meta.HasPolicy == 0 {
			return errNoAttr(ino, name)
		}
		if err := fs.checkOwner(c, n); err != nil {
			return err
		}
		return fs.setPolicy(ctx, c, n, policy.Replace(policy.Policy{}))
	case vfs.RetentionXattr:
		if n.flags()&meta.HasRetention == 0 {
			return errNoAttr(ino, name)
		}
		return fs.setRetention(ctx, c, n, false, func(policy.Retained) (policy.Retained, error) { return policy.Retained{}, nil })
	}
	return fs.names.updateInode(c, n, func(tx *meta.Tx, in *meta.Inode) error {
		in.Ctime = tx.Now()
		return tx.RemoveXattr(in, name)
	})
}

func (fs *FS) removeACL(c *fsapi.Cred, n *node, name string) error {
	has := meta.HasACL
	if name == defaultACL {
		has = meta.HasDefACL
	}
	if n.flags()&has == 0 {
		return errNoAttr(n.ino, name)
	}
	return fs.setACL(c, n, name, nil)
}

func (n *node) flags() meta.Flags {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.in.Flags
}
