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

// changeIn is nameIn for a directory that is to be changed. It reads the directory's attributes, for compound.changed.
func changeIn(c *compound, dir *object, name string) (string, error) {
	name, err := c.nameIn(dir, name)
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
	return name, c.change(dir.Target)
}

// mknod makes a file in the current directory, with the attributes of a wish but for its size. It is not durable yet.
func mknod(c *compound, name string, n vfs.NewNode, w *wish) (*fsal.Target, error) {
	dir := c.current.Target
	n.Umask, n.Atime, n.Mtime = w.umask, w.Atime, w.Mtime
	if w.Mode != nil && n.Type != fsapi.TypeSymlink {
		n.Mode = *w.Mode
	}
	a, err := onceWithAttr(c, dir, func(dir *fsal.Target) (fsapi.Attr, error) {
		return dir.FS.Mknod(&c.call, dir.Who, dir.Ino, name, n)
	})
	if err != nil {
		return nil, err
	}
	t := dir.Beside(&a)
	if w.access != nil && n.Type != fsapi.TypeSymlink {
		c.changes++
		err = setACL(c, t, w)
	}
	if err == nil && (w.Uid != nil && *w.Uid != a.Uid || w.Gid != nil && *w.Gid != a.Gid) {
		c.changes++
		err = c.call.Setattr(t, vfs.SetAttr{Uid: w.Uid, Gid: w.Gid})
	}
	return t, err
}

func create(c *compound, a *nfs4.CreateArgs) error {
	n := vfs.NewNode{Mode: 0o600, Target: a.Target, Rdev: fsal.JoinDev(a.Device.Major, a.Device.Minor)}
	var known bool
	n.Type, known = fsal.FileTypeOf(nfs3.Type(a.Type))
	switch {
	case c.current.none():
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
	w, err := readWish(c, &a.Attrs, n.Type == fsapi.TypeDirectory)
	if err != nil {
		return err
	}
	name, err := changeIn(c, &c.current, a.Name)
	if err != nil {
		return err
	}
	seen := c.changes
	t, err := mknod(c, name, n, &w)
	if err != nil {
		return err
	}
	c.reply(&nfs4.CreateRes{Dir: c.changed(&c.current), Set: w.mask.Without(nfs4.BitmapOf(nfs4.AttrSize))})
	c.current = object{Target: t, seen: seen}
	return c.settle(t)
}

func remove(c *compound, a *nfs4.RemoveArgs) error {
	name, err := changeIn(c, &c.current, a.Name)
	if err != nil {
		return err
	}
	dir := c.current.Target
	if err := c.call.MayRemove(dir, name); err != nil {
		return err
	}
	err = c.once(dir, func(dir *fsal.Target) error {
		err := dir.FS.Unlink(&c.call, dir.Who, dir.Ino, name)
		if errors.Is(err, fsapi.IsDir) {
			err = dir.FS.Rmdir(&c.call, dir.Who, dir.Ino, name)
		}
		return err
	})
	if err != nil {
		return unlessLink(c, dir, name, err)
	}
	c.reply(new(c.changed(&c.current)))
	return c.settle(dir)
}

func link(c *compound, a *nfs4.LinkArgs) error {
	file, err := c.saved.file(nfs4.ErrIsDir)
	if err != nil {
		return err
	}
	name, err := changeIn(c, &c.current, a.Name)
	if err != nil {
		return err
	}
	if file.Was.Type == fsapi.TypeDirectory {
		return nfs4.ErrIsDir
	}
	if err := c.saved.SameFS(c.current.Target); err != nil {
		return err
	}
	dir := c.current.Target
	err = c.once(dir, func(dir *fsal.Target) error {
		_, err := dir.FS.Link(&c.call, dir.Who, file.Ino, dir.Ino, name)
		return err
	})
	if err != nil {
		return err
	}
	c.reply(new(c.changed(&c.current)))
	return c.settle(dir)
}

func rename(c *compound, a *nfs4.RenameArgs) error {
	if c.saved.none() || c.current.none() {
		return nfs4.ErrNoFileHandle
	}
	from, err := changeIn(c, &c.saved, a.From)
	if err != nil {
		return err
	}
	to, err := changeIn(c, &c.current, a.To)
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
	if err := c.once(dir, func(dir *fsal.Target) error {
		return dir.FS.Rename(&c.call, dir.Who, dir.Ino, from, c.current.Ino, to, 0)
	}); err != nil {
		return unlessLink(c, dir, from, err)
	}
	c.reply(&nfs4.RenameRes{From: c.changed(&c.saved), To: c.changed(&c.current)})
	return c.settle(dir)
}
