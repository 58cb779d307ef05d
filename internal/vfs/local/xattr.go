package local

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
)

// The name spaces of extended attributes, xattr(7).
const (
	userNamespace     = "user."
	trustedNamespace  = "trusted."
	securityNamespace = "security."
)

// aclNamespace is the name space of the two attributes that hold ACLs.
const aclNamespace = "system."

// xattrNamespace validates the name of an extended attribute and returns its namespace.
func xattrNamespace(name string) (string, error) {
	switch {
	case len(name) > fsapi.MaxXattrName:
		return "", fsapi.Errorf(fsapi.Range, "extended attribute name of %d bytes: the maximum is %d", len(name), fsapi.MaxXattrName)
	case name == "" || name == userNamespace || name == trustedNamespace || name == securityNamespace || strings.Contains(name, "\x00"):
		return "", fsapi.Errorf(fsapi.Invalid, "%q is not the name of an extended attribute", name)
	case name == accessACLXattr || name == defaultACLXattr:
		return aclNamespace, nil
	}
	for _, space := range []string{userNamespace, trustedNamespace, securityNamespace} {
		if strings.HasPrefix(name, space) {
			return space, nil
		}
	}
	return "", fsapi.Errorf(fsapi.NotSupported, "extended attribute %q: its name space is not known", name)
}

// mayReadXattr is Linux's xattr_permission for reading. checkRead checks read permission on the inode.
func mayReadXattr(c *fsapi.Cred, ino fsapi.Ino, typ fsapi.FileType, name string, checkRead func() error) error {
	space, err := xattrNamespace(name)
	switch {
	case space == trustedNamespace && c.Uid != 0, space == userNamespace && typ != fsapi.TypeRegular && typ != fsapi.TypeDirectory:
		return errNoAttr(ino, name)
	case space == userNamespace:
		return checkRead()
	}
	return err
}

// mayChangeXattr is Linux's xattr_permission for writing. immutable and checkWrite are as for maySetattr.
func mayChangeXattr(c *fsapi.Cred, a *fsapi.Attr, ch *xattrChange, immutable error, checkWrite func() error) error {
	if len(ch.value) > fsapi.MaxXattr {
		return fsapi.Errorf(fsapi.TooBig, "extended attribute %s of %d bytes: the maximum is %d", ch.name, len(ch.value), fsapi.MaxXattr)
	}
	switch space, err := xattrNamespace(ch.name); {
	case err != nil:
		return err
	case ch.name == vfs.RetentionXattr: // it may be extended
		return checkOwner(c, a)
	case immutable != nil:
		return immutable
	case space == aclNamespace && a.Type == fsapi.TypeSymlink:
		return fsapi.Errorf(fsapi.NotSupported, "symlinks have no ACL")
	case space == aclNamespace:
		return checkOwner(c, a)
	case space != userNamespace:
		// A client's kernel removes the capabilities on behalf of any writer.
		if c.Uid == 0 || ch.remove && ch.name == vfs.CapabilityXattr && (isOwner(c, a) || checkWrite() == nil) {
			return nil
		}
		return fsapi.Errorf(fsapi.NotPermitted, "only the superuser sets %s", ch.name)
	case a.Type != fsapi.TypeRegular && a.Type != fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.NotPermitted, "%s: user attributes are for files and directories", ch.name)
	case ch.name == vfs.KeyXattr && c.Door.Role == fsapi.RoleVersionOwner: // history in a sticky folder is sticky too
	case a.Type == fsapi.TypeDirectory && a.Mode&fsapi.ModeSticky != 0 && !isOwner(c, a):
		return checkOwner(c, a)
	}
	return checkWrite()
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
	if ino >= fsapi.FirstSnapshotIno {
		return fs.snapshotView().getxattr(ctx, c, ino, name)
	}
	if ino >= fsapi.FirstVirtualIno {
		return nil, errNoAttr(ino, name)
	}
	n, err := fs.names.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return nil, err
	}
	defer n.unpin()
	fs.dirty.awaitPublished(n)
	if err := mayReadXattr(c, ino, n.typ, name, func() error { return fs.checkAccess(ctx, c, n, mayRead) }); err != nil {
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
	if name == disk.StateXattr && disk.IsDoor(c) {
		return fs.diskStates(ctx, n)
	}
	if name == vfs.LockedXattr {
		return fs.lockedText(ctx, c, n)
	}
	if name == vfs.KeepsXattr {
		return fs.inherited.keepsText(ctx, n)
	}
	if name == vfs.PolicyXattr {
		return fs.inherited.policyText(ctx, n, flags)
	}
	var value []byte
	if t, ok := vfs.ParsePathAt(name); ok && n.isDir() {
		err = fs.view(ctx, func(tx *meta.Tx) error {
			path, err := meta.PathAt(tx, ino, t)
			value = []byte(path)
			return err
		})
		return value, err
	}
	if flags&(meta.HasXattr|meta.HasACL|meta.HasDefACL) == 0 {
		return nil, errNoAttr(ino, name)
	}
	err = fs.view(ctx, func(tx *meta.Tx) (err error) {
		value, err = tx.CachedXattr(ino, name)
		return err
	})
	if err != nil && fs.names.wasDeleted(ctx, n) { // its attributes went with it
		return nil, errGone(ino)
	}
	return value, err
}

// wasDeleted is node.isGone that also sees a removal that is committed, but not yet published (M1).
func (ns *namespace) wasDeleted(ctx context.Context, n *node) bool {
	if n.ns.TryRLock() {
		defer n.ns.RUnlock()
		return n.isGone()
	}
	return fsapi.KindOf(ns.view(ctx, func(tx *meta.Tx) error {
		_, err := tx.Inode(n.ino)
		return err
	})) == fsapi.Stale
}

func (i *inheritance) policyText(ctx context.Context, n *node, flags meta.Flags) ([]byte, error) {
	if flags&meta.HasPolicy == 0 {
		return nil, errNoAttr(n.ino, vfs.PolicyXattr)
	}
	var p policy.Policy
	err := i.view(ctx, func(tx *meta.Tx) (err error) {
		p, err = tx.Policy(n.ino)
		return err
	})
	return []byte(p.String()), err
}

// xattrChange sets or removes one extended attribute.
type xattrChange struct {
	name   string
	value  []byte
	flags  vfs.XattrFlags
	remove bool
}

// Setxattr implements vfs.FS.
func (fs *FS) Setxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string, value []byte, flags vfs.XattrFlags) error {
	if flags&^(vfs.XattrCreate|vfs.XattrReplace) != 0 {
		return fsapi.Errorf(fsapi.Invalid, "setxattr flags %#x", uint32(flags))
	}
	return fs.changeXattr(ctx, c, ino, xattrChange{name: name, value: value, flags: flags})
}

// Removexattr implements vfs.FS.
func (fs *FS) Removexattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) error {
	return fs.changeXattr(ctx, c, ino, xattrChange{name: name, remove: true})
}

func (fs *FS) changeXattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, ch xattrChange) error {
	if hasRequestID(c) {
		return fs.requests.runOnceNoAttr(ctx, c, func(c *fsapi.Cred) error { return fs.changeXattr(ctx, c, ino, ch) })
	}
	n, err := fs.names.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return err
	}
	defer n.unpin()
	if ch.name == disk.UpdateXattr || isDiskRecord(ch.name) {
		return fs.updateDisk(ctx, c, n, ch)
	}
	if err := n.checkNotTrashed(); err != nil {
		return err
	}
	if ch.name == vfs.PolicyXattr || ch.name == vfs.RetentionXattr {
		return fs.changeSettingXattr(ctx, c, n, ch)
	}
	return fs.mutateInode(ctx, c, n, func(x *txOp, in *meta.Inode) error { return x.changeXattr(primaryName(in), in, ch) })
}

// changeSettingXattr changes the storage policy or the retention, which appear as extended attributes.
func (fs *FS) changeSettingXattr(ctx context.Context, c *fsapi.Cred, n *node, ch xattrChange) error {
	err := mayChangeXattr(c, new(n.attr()), &ch, fs.checkMutable(ctx, n), func() error { return fs.checkAccess(ctx, c, n, mayWrite) })
	if err != nil {
		return err
	}
	if err := checkNotHistory(ctx, fs, c, n); err != nil {
		return err
	}
	if err := fs.claims.beginUse(ctx, c, n, fileUse{changes: true}); err != nil {
		return err
	}
	defer n.endUse()
	change, retained := policy.Replace(policy.Policy{}), policy.Retained{}
	switch isPolicy := ch.name == vfs.PolicyXattr; {
	case !ch.remove && isPolicy:
		change, err = policy.ParseChange(string(ch.value))
	case !ch.remove:
		retained, err = policy.ParseRetained(string(ch.value))
	case isPolicy && n.flags()&meta.HasPolicy == 0, !isPolicy && n.flags()&meta.HasRetention == 0:
		err = errNoAttr(n.ino, ch.name)
	}
	if err := cmp.Or(err, fs.checkOwner(c, n)); err != nil {
		return err
	}
	if ch.name == vfs.PolicyXattr {
		return fs.setPolicy(ctx, c, n, change)
	}
	// Only "hold=off" releases a legal hold. The S3 door of another node sends the whole state instead.
	namesHold := c.Door.Role == fsapi.RoleVersionOwner || strings.Contains(strings.ToLower(string(ch.value)), "hold=")
	return fs.setRetention(ctx, c, n, policy.Override{Hold: true}, func(old policy.Retained) (policy.Retained, error) {
		if old.Hold && ch.remove && isAdmin(c) { // as rsync -X does if the source lacks the attribute
			return old, fsapi.Errorf(fsapi.Immutable, "inode %d is under legal hold: release it with 'strake retention release', or set hold=off", n.ino)
		}
		r := retained
		r.Hold = r.Hold || old.Hold && !ch.remove && !namesHold
		return r, nil
	})
}

// changeXattr implements setxattr(2) and removexattr(2).
func (x *txOp) changeXattr(at linkName, in *meta.Inode, ch xattrChange) error {
	if rec, ok := onlyShows(x, in, &ch); ok {
		return markShown(x, in, rec)
	}
	retainedRecord := ch.name == vfs.ObjectXattr && !ch.remove && x.versions.role == fsapi.RoleVersionOwner && in.Flags&meta.HasRetention != 0
	var immutable error
	if !retainedRecord {
		immutable = x.tx.CheckMutable(in)
	}
	err := mayChangeXattr(x.c, &in.Attr, &ch, immutable, func() error { return x.checkAccess(in, mayWrite) })
	if err == nil {
		err = x.versions.beforeXattr(at, in, ch.name, ch.value)
	}
	switch {
	case err != nil:
	case ch.remove:
		err = x.tx.RemoveXattr(in, ch.name)
	case ch.name == accessACLXattr || ch.name == defaultACLXattr:
		return x.setACL(in, ch.name, ch.value)
	default:
		if err := cmp.Or(checkXattrFlags(x.tx, in.Ino, ch.name, ch.flags), checkXattrListSize(x.tx, in, ch.name)); err != nil {
			return err
		}
		if retainedRecord {
			err = setRetainedObjectRecord(x.tx, in, ch.value)
		} else {
			err = x.tx.SetXattr(in, ch.name, ch.value)
		}
	}
	if err != nil {
		return err
	}
	return x.storeInode(in, fsapi.ChangeAttr)
}

// reservedXattrs are the attributes that Strake interprets. Space for them is reserved in the list of names, so that
// setting an ACL or a policy never fails for lack of it.
var reservedXattrs = []string{accessACLXattr, defaultACLXattr, vfs.PolicyXattr, vfs.RetentionXattr}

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
func (x *txOp) setACL(in *meta.Inode, name string, value []byte) error {
	acl, err := vfs.ParseACL(value)
	switch {
	case err != nil:
		return err
	case name == defaultACLXattr && in.Type != fsapi.TypeDirectory:
		if acl == nil {
			return nil
		}
		return fsapi.Errorf(fsapi.Access, "inode %d is not a directory and has no default ACL", in.Ino)
	case name == accessACLXattr && acl != nil:
		bits, minimal := acl.Mode()
		if in.Mode = permittedMode(x.c, in.Mode&^0o777|bits, in.Gid); minimal {
			acl = nil
		}
	}
	if in.Ctime = x.tx.Now(); acl != nil {
		err = x.tx.SetXattr(in, name, acl.Bytes())
	} else {
		err = x.tx.RemoveXattr(in, name)
	}
	if err != nil && fsapi.KindOf(err) != fsapi.NoAttr {
		return err
	}
	return x.storeInode(in, fsapi.ChangeAttr)
}

// Listxattr implements vfs.FS.
func (fs *FS) Listxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) ([]string, error) {
	if ino >= fsapi.FirstSnapshotIno {
		return fs.snapshotView().listxattr(ctx, c, ino)
	}
	if ino >= fsapi.FirstVirtualIno {
		return nil, nil
	}
	n, err := fs.names.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return nil, err
	}
	defer n.unpin()
	fs.dirty.awaitPublished(n)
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
	names = slices.DeleteFunc(names, isDiskRecord)
	if c.Uid != 0 {
		names = slices.DeleteFunc(names, func(s string) bool { return strings.HasPrefix(s, trustedNamespace) })
	}
	if flags&meta.HasPolicy != 0 {
		names = append(names, vfs.PolicyXattr)
	}
	return names
}

func (n *node) flags() meta.Flags {
	n.mu.RLock()
	defer n.mu.RUnlock()
	return n.in.Flags
}
