package meta

import "github.com/strakefs/strake/internal/core/fsapi"

// The names of the attributes that have a flag of their own (acl(5)).
const (
	xattrACL    = "system.posix_acl_access"
	xattrDefACL = "system.posix_acl_default"
)

// Xattr returns a copy of an extended attribute's value, or fsapi.NoAttr. fsapi.RetentionXattr agrees with Retention.
func (tx *Tx) Xattr(ino fsapi.Ino, name string) ([]byte, error) {
	v, err := tx.storedXattr(ino, name)
	if v == nil && err == nil {
		err = errNoXattr(ino, name)
	}
	if err != nil || name != fsapi.RetentionXattr {
		return v, err
	}
	l, err := decodeLock(tx, ino, v)
	if err != nil {
		return nil, err
	}
	return []byte(l.effective(tx.s.Ages()).String()), nil
}

func errNoXattr(ino fsapi.Ino, name string) error {
	return fsapi.Errorf(fsapi.NoAttr, "inode %d has no attribute %q", ino, name)
}

// storedXattr is like Xattr, but returns nil for a missing attribute.
func (tx *Tx) storedXattr(ino fsapi.Ino, name string) ([]byte, error) {
	tx.key = xattrKey(tx.key, tx.vol, ino, name)
	v, ok, err := tx.r.Get(tx.key)
	if err != nil || !ok {
		return nil, err
	}
	return append(make([]byte, 0, len(v)), v...), nil
}

// SetXattr sets an extended attribute, updates the inode's flags and ctime, and stores it. It returns fsapi.Range, TooBig, Quota,
// Immutable, or NoSpace if the inode's attributes would exceed fsapi.MaxXattrTotal. ACLs are exempt from that total.
func (tx *Tx) SetXattr(in *Inode, name string, value []byte) error {
	return tx.setXattr(in, name, value, name != xattrACL && name != xattrDefACL)
}

// CopyXattr is like SetXattr without the fsapi.MaxXattrTotal limit, for copying an inode on which an older release
// stored more.
func (tx *Tx) CopyXattr(in *Inode, name string, value []byte) error {
	return tx.setXattr(in, name, value, false)
}

// SetXattrRetained is like SetXattr, but also works under retention. The caller must ensure that the change touches
// nothing that retention protects.
func (tx *Tx) SetXattrRetained(in *Inode, name string, value []byte) error {
	if err := tx.checkXattr(name, value); err != nil {
		return err
	}
	return tx.putXattr(in, name, value, true)
}

func (tx *Tx) setXattr(in *Inode, name string, value []byte, bounded bool) error {
	if err := tx.checkXattr(name, value); err != nil {
		return err
	}
	if err := tx.CheckMutable(in); err != nil {
		return err
	}
	return tx.putXattr(in, name, value, bounded)
}

func (tx *Tx) checkXattr(name string, value []byte) error {
	switch err := tx.checkWritable(); {
	case err != nil:
		return err
	case name == "" || len(name) > fsapi.MaxXattrName:
		return fsapi.Errorf(fsapi.Range, "attribute name of %d bytes; want 1 to %d", len(name), fsapi.MaxXattrName)
	case len(value) > fsapi.MaxXattr:
		return fsapi.Errorf(fsapi.TooBig, "attribute %q of %d bytes; the limit is %d", name, len(value), fsapi.MaxXattr)
	case name == fsapi.RetentionXattr:
		return fsapi.Errorf(fsapi.NotPermitted, "attribute %q is set as retention", name)
	case name == formerPathsXattr:
		return fsapi.Errorf(fsapi.NotPermitted, "attribute %q is set by renaming", name)
	}
	return nil
}

func (tx *Tx) putXattr(in *Inode, name string, value []byte, bounded bool) error {
	was, old, err := tx.acct.attrBytes(in, name)
	if err != nil {
		return err
	}
	now := was - old + int64(len(name)+len(value))
	if bounded && now > was && now > fsapi.MaxXattrTotal {
		return fsapi.Errorf(fsapi.NoSpace, "inode %d has %d bytes of extended attributes, and the limit is %d: remove some first", in.Ino, was, fsapi.MaxXattrTotal)
	}
	if err := tx.acct.checkGrowthQuota(in, chargedAttrBytes(now, in.Used)-chargedAttrBytes(was, in.Used)); err != nil {
		return err
	}
	if err := tx.acct.accountAttrs(in, was, now); err != nil {
		return err
	}
	tx.key = xattrKey(tx.key, tx.vol, in.Ino, name)
	tx.w.Put(tx.key, value)
	in.Flags |= HasXattr
	switch name {
	case xattrACL:
		in.Flags |= HasACL
	case xattrDefACL:
		in.Flags |= HasDefACL
	}
	tx.touchCtime(in)
	tx.putInode(in)
	return nil
}

// RemoveXattr removes an extended attribute, updates the inode's flags and ctime, and stores it. It returns
// fsapi.NoAttr if the attribute is missing.
func (tx *Tx) RemoveXattr(in *Inode, name string) error {
	if err := tx.checkWritable(); err != nil {
		return err
	}
	if name == fsapi.RetentionXattr {
		return fsapi.Errorf(fsapi.NotPermitted, "attribute %q is removed as retention", name)
	}
	if name == formerPathsXattr {
		return errNoXattr(in.Ino, name)
	}
	if err := tx.CheckMutable(in); err != nil {
		return err
	}
	tx.key = xattrKey(tx.key, tx.vol, in.Ino, name)
	_, ok, err := tx.r.Get(tx.key)
	if err != nil {
		return err
	}
	if !ok {
		return errNoXattr(in.Ino, name)
	}
	was, old, err := tx.acct.attrBytes(in, name)
	if err == nil {
		err = tx.acct.accountAttrs(in, was, was-old)
	}
	if err != nil {
		return err
	}
	tx.key = xattrKey(tx.key, tx.vol, in.Ino, name)
	tx.w.Delete(tx.key)
	switch name {
	case xattrACL:
		in.Flags &^= HasACL
	case xattrDefACL:
		in.Flags &^= HasDefACL
	}
	if err := tx.updateXattrFlag(in); err != nil {
		return err
	}
	tx.touchCtime(in)
	tx.putInode(in)
	return nil
}

// Xattrs lists the names of an inode's extended attributes, sorted.
func (tx *Tx) Xattrs(ino fsapi.Ino) ([]string, error) {
	var names []string
	err := scanPrefix(tx.r, inoKey(nil, tabXattr, tx.vol, ino), func(k, _ []byte) (bool, error) {
		if name := string(k[inoKeyLen:]); name != formerPathsXattr {
			names = append(names, name)
		}
		return true, nil
	})
	return names, err
}
