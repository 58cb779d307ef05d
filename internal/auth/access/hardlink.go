package access

import (
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
)

// A hard link gives access to everything that is later written to the file. If the recipient of a shared folder
// could hold one link inside it and another outside, they would keep access after the share is revoked. So for
// hard links, a share's boundary acts on its recipient like that of a file system (EXDEV).

// crossesShare reports whether some share covers only one of two paths, and the user needs a share to read and
// write at least one of them.
func (d *decision) crossesShare(from, to string, dir bool) (bool, error) {
	if d.User == nil || !d.User.HasShares() || from == to {
		return false, nil
	}
	who, err := d.locator().locate(d.User)
	if err != nil {
		return false, err
	}
	a, b := d.v.checker.Folder(d.v.volume, from), d.v.checker.Folder(d.v.volume, to)
	if !slices.ContainsFunc(who.Shared(), func(sh iam.Share) bool { return sh.Contains(a) != sh.Contains(b) }) {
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

// allowLink checks that the file at from may be linked at to. The user may have full access under the new name,
// so they must already be allowed to read and write the old one.
func (d *decision) allowLink(from, to string) error {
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

// lockNames serializes, on this server, the links and renames of a user who has shares. Otherwise the user
// could add a link between the check of a move and its execution.
func (d *decision) lockNames() (unlock func(), err error) {
	if d.User == nil || !d.User.HasShares() {
		return func() {}, nil
	}
	return d.v.checker.nameLocks.LockContext(d.ctx, d.User.Account())
}
