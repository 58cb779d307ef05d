package meta

import "github.com/strakefs/strake/internal/core/fsapi"

// The names of the attributes that have a flag of their own (acl(5)).
const (
	xattrACL    = "system.posix_acl_access"
	xattrDefACL = "system.posix_acl_default"
)

// Xattr is the value of an extended attribute: fsapi.NoAttr. The slice is the
// caller's.
func (tx *Tx) Xattr(ino fsapi.Ino, name string) ([]byte, error) {
	v, err := tx.storedXattr(ino, name)
	if v == nil && err == nil {
		err = errNoXattr(ino, name)
	}
	return v, err
}

func errNoXattr(ino fsapi.Ino, name string) error {
	return fsapi.Errorf(fsapi.NoAttr, "inode %d has no attribute %q", ino, name)
}

// storedXattr is Xattr with nil where there is none.
func (tx *Tx) storedXattr(ino fsapi.Ino, name string) ([]byte, error) {
	tx.key = xattrKey(tx.key, tx.vol, ino, name)
	v, ok, err := tx.r.Get(tx.key)
	if err != nil || !ok {
		return nil, err
	}
	return append(make([]byte, 0, len(v)), v...), nil
}

// SetXattr sets an extended attribute, keeps HasXattr, HasACL and HasDefACL of
// in, stamps it and stores it. fsapi.Invalid, TooBig, Quota; NoSpace where the
// inode's attributes would grow beyond fsapi.MaxXattrTotal. There is always room for ACLs.
func (tx *Tx) SetXattr(in *Inode, name string, value []byte) error {
	return tx.setXattr(in, name, value, name != xattrACL && name != xattrDefACL)
}

// CopyXattr is SetXattr without fsapi.MaxXattrTotal, for the copy of an inode that may have got
// more from an earlier release.
func (tx *Tx) CopyXattr(in *Inode, name string, value []byte) error {
	return tx.setXattr(in, name, value, false)
}

// SetXattrRetained is SetXattr that retention does not stop. The caller has checked that the new value differs
// in nothing that retention protects.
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
	if err := tx.Mutable(in); err != nil {
		return err
	}
	return tx.putXattr(in, name, value, bounded)
}

func (tx *Tx) checkXattr(name string, value []byte) error {
	switch err := tx.writable(); {
	case err != nil:
		return err
	case name == "" || len(name) > fsapi.MaxXattrName:
		return fsapi.Errorf(fsapi.Range, "attribute name of %d bytes; want 1 to %d", len(name), fsapi.MaxXattrName)
	case len(value) > fsapi.MaxXattr:
		return fsapi.Errorf(fsapi.TooBig, "attribute %q of %d bytes; %d is the most", name, len(value), fsapi.MaxXattr)
	case name == fsapi.RetentionXattr:
		return fsapi.Errorf(fsapi.NotPermitted, "attribute %q is set as retention", name)
	}
	return nil
}

func (tx *Tx) putXattr(in *Inode, name string, value []byte, bounded bool) error {
	was, old, err := tx.attrBytes(in, name)
	if err != nil {
		return err
	}
	now := was - old + int64(len(name)+len(value))
	if bounded && now > was && now > fsapi.MaxXattrTotal {
		return fsapi.Errorf(fsapi.NoSpace, "inode %d has %d bytes of extended attributes, and %d are the most: remove some first", in.Ino, was, fsapi.MaxXattrTotal)
	}
	if err := tx.affordUsed(in, attrCharge(now, in.Used)-attrCharge(was, in.Used)); err != nil {
		return err
	}
	if err := tx.bookAttrs(in, was, now); err != nil {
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
	tx.changed(in)
	tx.store(in)
	return nil
}

// RemoveXattr removes an extended attribute and stamps and stores in:
// fsapi.NoAttr.
func (tx *Tx) RemoveXattr(in *Inode, name string) error {
	if err := tx.writable(); err != nil {
		return err
	}
	if name == fsapi.RetentionXattr {
		return fsapi.Errorf(fsapi.NotPermitted, "attribute %q is removed as retention", name)
	}
	if err := tx.Mutable(in); err != nil {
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
	was, old, err := tx.attrBytes(in, name)
	if err == nil {
		err = tx.bookAttrs(in, was, was-old)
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
	if err := tx.recountXattrs(in); err != nil {
		return err
	}
	tx.changed(in)
	tx.store(in)
	return nil
}

// Xattrs lists the names of an inode's extended attributes, sorted.
func (tx *Tx) Xattrs(ino fsapi.Ino) ([]string, error) {
	var names []string
	prefix := inoKey(nil, tabXattr, tx.vol, ino)
	err := tx.r.Scan(prefix, after(nil, prefix), func(k, _ []byte) (bool, error) {
		names = append(names, string(k[inoKeyLen:]))
		return true, nil
	})
	return names, err
}
