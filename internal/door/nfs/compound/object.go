package compound

import (
	"cmp"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
)

func (o *object) none() bool { return o.Target == nil && o.pseudo == "" }

// stateID replaces the special stateid that stands for the last one of the compound.
func (o *object) stateID(id nfs4.StateID) nfs4.StateID {
	switch {
	case id != nfs4.Current():
		return id
	case o.state.Special():
		return nfs4.Invalid()
	}
	return o.state
}

// file is the object as a file of a volume. ifPseudo is the error for a directory that is none.
func (o *object) file(ifPseudo error) (*fsal.Target, error) {
	switch {
	case o.none():
		return nil, nfs4.ErrNoFileHandle
	case o.Target == nil:
		return nil, ifPseudo
	}
	return o.Target, nil
}

// regular is the object as a regular file.
func (o *object) regular() (*fsal.Target, error) {
	if o.link != nil {
		return nil, nfs4.ErrSymlink
	}
	t, err := o.file(nfs4.ErrIsDir)
	if err != nil {
		return nil, err
	}
	return t, mustBeRegular(t.Was.Type)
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

// mustBeDir refuses an object that is no directory.
func (o *object) mustBeDir() error {
	switch {
	case o.none():
		return nfs4.ErrNoFileHandle
	case o.link != nil:
		return nfs4.ErrSymlink
	case o.Target == nil || o.Was.Type == fsapi.TypeDirectory:
		return nil
	case o.Was.Type == fsapi.TypeSymlink:
		return nfs4.ErrSymlink
	}
	return nfs4.ErrNotDir
}

// at is the object of a target whose attributes have just been read.
func (c *compound) at(t *fsal.Target) object { return object{Target: t, seen: c.changes} }

// refresh reads the attributes of an object again, if an operation may have changed them.
func (c *compound) refresh(o *object) error {
	if o.Target == nil || o.seen == c.changes {
		return nil
	}
	a, err := o.FS.Getattr(&c.call, o.Ino)
	if err == nil {
		o.Target, o.seen = o.Beside(&a), c.changes
	}
	return fsal.Stale(err)
}

// change lets the operation change a file, before it has had any effect.
func (c *compound) change(t *fsal.Target) error {
	if c.left() < smallResult/4 {
		return c.tooBig
	}
	if err := t.Writable(); err != nil {
		return err
	}
	// A reader may still use a file that a rename has replaced (N3). A writer must have it open.
	if err := t.Named(); err != nil && !c.holds(t) && c.exec != execUnconfirmed {
		return err
	}
	c.changes++
	return c.call.Admit(t.Volume)
}

func (c *compound) holds(t *fsal.Target) bool {
	return c.turn.Client != nil && c.turn.Client.Holds(t.Inode())
}

// changed is what an operation that changed an object once tells the client. The object's attributes must be of before that.
func (c *compound) changed(o *object) nfs4.ChangeInfo {
	before, offset := o.Was.Change, changeOffset(c, o.Target)
	if c.refresh(o) != nil {
		return nfs4.ChangeInfo{Before: before + offset, After: before + offset + 1}
	}
	return nfs4.ChangeInfo{Atomic: fsal.ChangedOnce(before, &o.Was), Before: before + offset, After: o.Was.Change + offset}
}

// checkName refuses what is no name in a directory. As on a local disk, a name need not be UTF-8.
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

// nameIn checks a directory and a name in it, and returns the spelling that the volume has for that.
func (c *compound) nameIn(dir *object, name string) (string, error) {
	if err := cmp.Or(dir.mustBeDir(), checkName(name)); err != nil || dir.Target == nil {
		return name, err
	}
	return c.call.Spelling(dir.Target, name)
}
