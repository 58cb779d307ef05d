package compound

import (
	"cmp"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
)

func (o *object) unset() bool { return o.Target == nil && o.pseudo == "" }

// stateID resolves the special "current stateid" to the stateid that an earlier operation of the compound
// returned. It returns any other id unchanged.
func (o *object) stateID(id nfs4.StateID) nfs4.StateID {
	switch {
	case id != nfs4.Current():
		return id
	case o.state.Special():
		return nfs4.Invalid()
	}
	return o.state
}

// file returns the object's inode, or the error ifPseudo for a pseudo directory or volume link.
func (o *object) file(ifPseudo error) (*fsal.Target, error) {
	switch {
	case o.unset():
		return nil, nfs4.ErrNoFileHandle
	case o.Target == nil:
		return nil, ifPseudo
	}
	return o.Target, nil
}

// regular returns the object's inode, or the error for its type if it is not a regular file.
func (o *object) regular() (*fsal.Target, error) {
	if o.link != nil {
		return nil, nfs4.ErrSymlink
	}
	t, err := o.file(nfs4.ErrIsDir)
	if err != nil {
		return nil, err
	}
	return t, mustBeRegular(t.Attrs.Type)
}

func mustBeRegular(t fsapi.FileType) error {
	switch t {
	case fsapi.TypeRegular:
		return nil
	case fsapi.TypeDirectory:
		return nfs4.ErrIsDir
	case fsapi.TypeSymlink:
		return nfs4.ErrSymlink
	}
	return nfs4.ErrWrongType
}

// mustBeDir returns an error unless the object is a real or pseudo directory.
func (o *object) mustBeDir() error {
	switch {
	case o.unset():
		return nfs4.ErrNoFileHandle
	case o.link != nil:
		return nfs4.ErrSymlink
	case o.Target == nil || o.Attrs.Type == fsapi.TypeDirectory:
		return nil
	case o.Attrs.Type == fsapi.TypeSymlink:
		return nfs4.ErrSymlink
	}
	return nfs4.ErrNotDir
}

// newObject wraps a target whose attributes have just been read.
func (c *compound) newObject(t *fsal.Target) object { return object{Target: t, attrEpoch: c.attrEpoch} }

// refresh rereads the attributes of o if an operation of this compound may have changed them.
func (c *compound) refresh(o *object) error {
	if o.Target == nil || o.attrEpoch == c.attrEpoch {
		return nil
	}
	a, err := o.FS.Getattr(&c.call, o.Ino)
	if err == nil {
		o.Target, o.attrEpoch = o.WithInode(&a), c.attrEpoch
	}
	return fsal.Stale(err)
}

// beginChange must precede every modification of t. It checks that the result will fit in the reply and that
// t is writable, invalidates the attributes read so far, and admits the connection as a writer
// (fsal.Call.Admit).
func (c *compound) beginChange(t *fsal.Target) error {
	if c.replySpace() < smallResult/4 {
		return c.tooBig
	}
	if err := t.Writable(); err != nil {
		return err
	}
	// A file that a rename has replaced stays readable for a while (N3), but only a client that has it open
	// may change it. An unconfirmed replay only looks up a result, and the file may have been removed since.
	if err := t.CheckLinked(); err != nil && !c.holds(t) && c.exec != execUnconfirmed {
		return err
	}
	c.attrEpoch++
	return c.call.Admit(t.Volume)
}

func (c *compound) holds(t *fsal.Target) bool {
	return c.slot.Client != nil && c.slot.Client.Holds(t.Inode())
}

// changeInfo returns the change_info4 of an operation that has changed o once. o must still have its
// attributes from before the change. The result is marked atomic only if no other change came in between.
func (c *compound) changeInfo(o *object) nfs4.ChangeInfo {
	before, offset := o.Attrs.Change, changeOffset(c, o.Target)
	if c.refresh(o) != nil {
		return nfs4.ChangeInfo{Before: before + offset, After: before + offset + 1}
	}
	return nfs4.ChangeInfo{Atomic: fsal.ChangedOnce(before, &o.Attrs), Before: before + offset, After: o.Attrs.Change + offset}
}

// checkName validates a directory entry's name. As on a local disk, it need not be UTF-8.
func checkName(name string) error {
	switch {
	case name == "":
		return nfs4.ErrInval
	case len(name) > fsapi.MaxName:
		return nfs4.ErrNameTooLong
	case name == "." || name == ".." || strings.ContainsAny(name, "/\x00"):
		return nfs4.ErrBadName
	}
	return nil
}

// resolveName validates dir and name, and returns the name in the Unicode form that the volume stores.
func (c *compound) resolveName(dir *object, name string) (string, error) {
	if err := cmp.Or(dir.mustBeDir(), checkName(name)); err != nil || dir.Target == nil {
		return name, err
	}
	return c.call.StoredName(dir.Target, name)
}
