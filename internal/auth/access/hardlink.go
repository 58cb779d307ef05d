package access

import (
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// Every name of a file reaches all that is written to it later. So that a share can be taken back, its recipient must
// not get one name of a file inside it and another outside. To them, the edge of a share is like that of a file system,
// for files with several names.

// crossesShare reports whether two paths differ in the shares that cover them, for a user who needs a share at either.
func (d *decision) crossesShare(from, to string, dir bool) (bool, error) {
	if d.User == nil || !d.User.HasShares() || from == to {
		return false, nil
	}
	who, err := d.locator().locate(d.User)
	if err != nil {
		return false, err
	}
	a, b := d.v.checker.Folder(d.v.volume, from), d.v.checker.Folder(d.v.volume, to)
	if !slices.ContainsFunc(who.Shared(), func(sh iam.Share) bool { return sh.Holds(a) != sh.Holds(b) }) {
		return false, nil
	}
	own := d.as(d.User.Own())
	for _, path := range []string{from, to} {
		if err := own.allow(path, dir, GetObject, PutObject); err != nil {
			return true, unlessDenied(err)
		}
	}
	return false, nil
}

func unlessDenied(err error) error {
	if errors.Is(err, fsapi.Access) {
		return nil
	}
	return err
}

func errLinkCrosses(path string) error {
	return fsapi.Errorf(fsapi.CrossDevice, "%s would have names (hard links) both inside and outside a folder that is shared with you: copy it instead", path)
}

// link checks that the file at a path may get another name. That could give every right to the file, so it needs them
// at the old one.
func (d *decision) link(from, to string) error {
	err := d.allow(from, false, GetObject, PutObject)
	if err == nil {
		err = d.allow(to, false, PutObject)
	}
	if err != nil {
		return err
	}
	crosses, err := d.crossesShare(from, to, false)
	if crosses && err == nil {
		return errLinkCrosses(from)
	}
	return err
}

// lockNames keeps a user with shares from linking or renaming between the check and the execution of a move, on this server.
func (d *decision) lockNames() (unlock func(), err error) {
	if d.User == nil || !d.User.HasShares() {
		return func() {}, nil
	}
	return d.v.checker.naming.LockContext(d.ctx, d.User.Account())
}
