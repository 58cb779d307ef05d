package compound

import (
	"cmp"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// beginDirChange checks that an entry of dir may be changed, and returns the name as the volume stores it. It
// refreshes the directory's attributes, which changeInfo needs as the "before" value.
func beginDirChange(c *compound, dir *object, name string) (string, error) {
	name, err := c.resolveName(dir, name)
	switch {
	case errors.Is(err, nfs4.ErrSymlink):
		return "", nfs4.ErrNotDir
	case err != nil:
		return "", err
	case dir.Target == nil:
		return "", nfs4.ErrROFS
	}
	if err := c.refresh(dir); err != nil {
		return "", err
	}
	return name, c.beginChange(dir.Target)
}

// mknod creates an inode in the current directory, with all attributes of w except the size. The caller must
// make it durable. If only setting the ACL or the owner fails, mknod returns both the new inode and the
// error.
func mknod(c *compound, name string, n vfs.NewNode, w *attrRequest) (*fsal.Target, error) {
	dir := c.current.Target
	n.Umask, n.Atime, n.Mtime = w.umask, w.Atime, w.Mtime
	if w.Mode != nil && n.Type != fsapi.TypeSymlink {
		n.Mode = *w.Mode
	}
	a, err := execOnceWithAttr(c, dir, func(dir *fsal.Target) (fsapi.Attr, error) {
		return dir.FS.Mknod(&c.call, dir.Cred, dir.Ino, name, n)
	})
	if err != nil {
		return nil, err
	}
	t := dir.WithInode(&a)
	if w.access != nil && n.Type != fsapi.TypeSymlink {
		c.attrEpoch++
		err = setACL(c, t, w)
	}
	if err == nil && (w.Uid != nil && *w.Uid != a.Uid || w.Gid != nil && *w.Gid != a.Gid) {
		c.attrEpoch++
		err = c.call.Setattr(t, vfs.SetAttr{Uid: w.Uid, Gid: w.Gid})
	}
	return t, err
}

// create implements CREATE, for all types except regular files, which OPEN creates.
func create(c *compound, a *nfs4.CreateArgs) error {
	n := vfs.NewNode{Mode: 0o600, Target: a.Target, Rdev: fsal.JoinDev(a.Device.Major, a.Device.Minor)}
	var known bool
	n.Type, known = fsal.FileTypeOf(nfs3.Type(a.Type))
	switch {
	case c.current.unset():
		return nfs4.ErrNoFileHandle
	case !known || n.Type == fsapi.TypeRegular:
		return nfs4.ErrBadType
	case n.Type == fsapi.TypeDirectory:
		n.Mode = 0o755
	case n.Type == fsapi.TypeSymlink && a.Target == "":
		return nfs4.ErrInval
	case n.Type == fsapi.TypeSymlink:
		n.Mode = 0o777
	}
	w, err := parseAttrRequest(c, &a.Attrs, n.Type == fsapi.TypeDirectory)
	if err != nil {
		return err
	}
	name, err := beginDirChange(c, &c.current, a.Name)
	if err != nil {
		return err
	}
	epoch := c.attrEpoch
	t, err := mknod(c, name, n, &w)
	if err != nil {
		return err
	}
	c.reply(&nfs4.CreateRes{Dir: c.changeInfo(&c.current), Set: w.mask.Without(nfs4.BitmapOf(nfs4.AttrSize))})
	c.current = object{Target: t, attrEpoch: epoch}
	return c.syncMetadata(t)
}

func remove(c *compound, a *nfs4.RemoveArgs) error {
	name, err := beginDirChange(c, &c.current, a.Name)
	if err != nil {
		return err
	}
	dir := c.current.Target
	if err := c.call.MayRemove(dir, name); err != nil {
		return err
	}
	err = c.execOnce(dir, func(dir *fsal.Target) error {
		err := dir.FS.Unlink(&c.call, dir.Cred, dir.Ino, name)
		if errors.Is(err, fsapi.IsDir) {
			err = dir.FS.Rmdir(&c.call, dir.Cred, dir.Ino, name)
		}
		return err
	})
	if err != nil {
		return volumeLinkError(c, dir, name, err)
	}
	c.reply(new(c.changeInfo(&c.current)))
	return c.syncMetadata(dir)
}

func link(c *compound, a *nfs4.LinkArgs) error {
	file, err := c.saved.file(nfs4.ErrIsDir)
	if err != nil {
		return err
	}
	name, err := beginDirChange(c, &c.current, a.Name)
	if err != nil {
		return err
	}
	if file.Attrs.Type == fsapi.TypeDirectory {
		return nfs4.ErrIsDir
	}
	if err := c.saved.SameFS(c.current.Target); err != nil {
		return err
	}
	dir := c.current.Target
	err = c.execOnce(dir, func(dir *fsal.Target) error {
		_, err := dir.FS.Link(&c.call, dir.Cred, file.Ino, dir.Ino, name)
		return err
	})
	if err != nil {
		return err
	}
	c.reply(new(c.changeInfo(&c.current)))
	return c.syncMetadata(dir)
}

func rename(c *compound, a *nfs4.RenameArgs) error {
	if c.saved.unset() || c.current.unset() {
		return nfs4.ErrNoFileHandle
	}
	from, err := beginDirChange(c, &c.saved, a.From)
	if err != nil {
		return err
	}
	to, err := beginDirChange(c, &c.current, a.To)
	if err != nil {
		return err
	}
	if err := c.saved.SameFS(c.current.Target); err != nil {
		return err
	}
	dir := c.saved.Target
	if err := cmp.Or(c.call.MayRemove(dir, from), c.call.MayRemove(c.current.Target, to)); err != nil {
		return err
	}
	if err := c.execOnce(dir, func(dir *fsal.Target) error {
		return dir.FS.Rename(&c.call, dir.Cred, dir.Ino, from, c.current.Ino, to, 0)
	}); err != nil {
		return volumeLinkError(c, dir, from, err)
	}
	c.reply(&nfs4.RenameRes{From: c.changeInfo(&c.saved), To: c.changeInfo(&c.current)})
	return c.syncMetadata(dir)
}
