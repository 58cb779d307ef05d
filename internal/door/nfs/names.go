package nfs

import (
	"cmp"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
)

// in is the directory of a name, as find or change has it. It gives the name the spelling that the volume has for it.
func (c *call) in(find func(filehandle []byte) (*fsal.Target, error), n *nfs3.Name) (*fsal.Target, error) {
	t, err := find(n.Dir)
	if err == nil {
		n.Name, err = c.fsal.Spelling(t, n.Name)
	}
	return t, err
}

// removable is the directory of a name that is to be removed or replaced.
func (c *call) removable(n *nfs3.Name) (*fsal.Target, error) {
	t, err := c.in(c.change, n)
	if err == nil {
		err = c.fsal.MayRemove(t, n.Name)
	}
	return t, err
}

func (c *call) lookup() {
	args := nfs3.ReadName(&c.r.Args)
	t, err := c.in(c.find, &args)
	var a fsapi.Attr
	if err == nil {
		a, err = export.Lookup(c, t.FS, t.Who, t.Root, t.Ino, args.Name)
	}
	c.status(err)
	if err == nil {
		c.r.Results = xdr.AppendOpaque(c.r.Results, c.seal(t, a.Ino))
		c.post(t, &a)
	}
	c.post(t, t.Attr(c))
}

// made appends the results of a call that made something, or took what was there.
func (c *call) made(t *fsal.Target, a *fsapi.Attr, changes uint64, err error) {
	c.status(err)
	if err != nil {
		c.wcc(t, 0)
		return
	}
	c.r.Results = xdr.AppendOpaque(xdr.AppendBool(c.r.Results, true), c.seal(t, a.Ino))
	c.post(t, a)
	c.wcc(t, changes)
}

// mk makes an inode with the attributes that the client names.
func (c *call) mk(t *fsal.Target, name string, n vfs.NewNode, s *nfs3.SetAttr) (fsapi.Attr, error) {
	set := setOf(s)
	n.Atime, n.Mtime = set.Atime, set.Mtime
	a, err := t.FS.Mknod(c, t.WithRequest(c.request()).Who, t.Ino, name, n)
	if err != nil || a.Nlink == 0 || t.Who.Uid != 0 || set.Uid == nil && set.Gid == nil {
		return a, err
	}
	// The superuser may give it to another, which takes setuid and setgid from its mode.
	return t.FS.Setattr(c, t.Who, a.Ino, vfs.SetAttr{Uid: set.Uid, Gid: set.Gid, Mode: &a.Mode})
}

// make makes a file of any type but a regular one.
func (c *call) make(args nfs3.Name, s *nfs3.SetAttr, n vfs.NewNode) {
	t, err := c.in(c.change, &args)
	var a fsapi.Attr
	if err == nil {
		a, err = c.mk(t, args.Name, n, s)
	}
	c.made(t, &a, 1, c.settle(t, err))
}

func (c *call) mkdir() {
	args := nfs3.ReadMkdir(&c.r.Args)
	c.make(args.Name, &args.Set, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: modeOf(&args.Set, 0o755)})
}

func (c *call) symlink() {
	args := nfs3.ReadSymlink(&c.r.Args)
	c.make(args.Name, &args.Set, vfs.NewNode{Type: fsapi.TypeSymlink, Mode: 0o777, Target: args.Target})
}

func (c *call) mknod() {
	args := nfs3.ReadMknod(&c.r.Args)
	n := vfs.NewNode{Mode: modeOf(&args.Set, 0o600), Rdev: fsal.JoinDev(args.Major, args.Minor)}
	n.Type, _ = fsal.FileTypeOf(args.Type)
	switch args.Type {
	case nfs3.CharDevice, nfs3.BlockDevice, nfs3.FIFO, nfs3.Socket:
		c.make(args.Name, &args.Set, n)
	default:
		t, _ := c.find(args.Dir)
		c.r.Results = xdr.AppendUint32(c.r.Results, uint32(nfs3.BadType))
		c.wcc(t, 0)
	}
}

func (c *call) create() {
	args := nfs3.ReadCreate(&c.r.Args)
	t, err := c.in(c.change, &args.Name)
	var a fsapi.Attr
	var changes uint64
	if err == nil {
		a, changes, err = c.regular(t, &args)
	}
	c.made(t, &a, changes, err)
}

// regular makes a regular file, or takes the one that is there, as the mode says. It tells how
// often the directory was changed.
func (c *call) regular(t *fsal.Target, args *nfs3.CreateArgs) (a fsapi.Attr, changes uint64, err error) {
	if args.Mode == nfs3.Exclusive {
		args.Set = verfTimes(args.Verf)
	}
	a, err = c.mk(t, args.Name.Name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: modeOf(&args.Set, 0o600)}, &args.Set)
	if err == nil {
		changes = 1
		if size := args.Set.Size; size != nil && (*size == 0 || a.Nlink == 0) { // a repeat must not cut what was written since
			args.Set.Size = nil
		}
	} else if errors.Is(err, fsapi.Exist) && args.Mode != nfs3.Guarded {
		a, err = c.existing(t, args, err)
	}
	if err == nil && a.Type == fsapi.TypeRegular && args.Set.Size != nil && uint64(a.Size) != *args.Set.Size {
		if err = c.resize(t, &a, int64(min(*args.Set.Size, 1<<63-1))); err == nil {
			a, err = t.FS.Getattr(c, a.Ino)
		}
	}
	return a, changes, c.settle(t, err)
}

// resize sets the size of a file in a directory, and makes that durable.
func (c *call) resize(dir *fsal.Target, a *fsapi.Attr, size int64) error {
	t, err := c.fsal.Step(dir, a)
	if err == nil {
		err = t.Writable()
	}
	if err == nil {
		err = c.fsal.Resize(t, size)
	}
	if err != nil {
		return err
	}
	return c.fsal.Commit(t)
}

// existing is the file that a CREATE finds; exist where it may not take it.
func (c *call) existing(t *fsal.Target, args *nfs3.CreateArgs, exist error) (fsapi.Attr, error) {
	a, err := t.FS.Lookup(c, t.Who, t.Ino, args.Name.Name)
	switch {
	case err != nil:
		return a, err
	case args.Mode == nfs3.Exclusive: // the client calls again, if it was made with the same verifier
		if a.Type != fsapi.TypeRegular || nfs3.TimeOf(a.Atime) != *args.Set.Atime.To || nfs3.TimeOf(a.Mtime) != *args.Set.Mtime.To {
			return a, exist
		}
	case a.Type == fsapi.TypeDirectory:
		return a, fsapi.Errorf(fsapi.IsDir, "%q is a directory", args.Name.Name)
	}
	return a, nil
}

func (c *call) remove() {
	c.take(func(t *fsal.Target, name string) error {
		return t.FS.Unlink(c, t.WithRequest(c.request()).Who, t.Ino, name)
	})
}

func (c *call) rmdir() {
	c.take(func(t *fsal.Target, name string) error {
		return t.FS.Rmdir(c, t.WithRequest(c.request()).Who, t.Ino, name)
	})
}

// take takes away a name.
func (c *call) take(run func(t *fsal.Target, name string) error) {
	args := nfs3.ReadName(&c.r.Args)
	t, err := c.removable(&args)
	if err == nil {
		err = c.settle(t, run(t, args.Name))
	}
	c.status(err)
	c.wcc(t, changes(err))
}

// changes is how often a call changed what it was for.
func changes(err error) uint64 {
	if err != nil {
		return 0
	}
	return 1
}

func (c *call) rename() {
	args := nfs3.ReadRename(&c.r.Args)
	from, err := c.removable(&args.From)
	to, terr := c.removable(&args.To)
	var n uint64
	if err = cmp.Or(err, terr); err == nil {
		err = from.SameFS(to)
	}
	if err == nil {
		if !c.same(from, args.From.Name, to, args.To.Name) {
			n = 1
		}
		err = from.FS.Rename(c, from.WithRequest(c.request()).Who, from.Ino, args.From.Name, to.Ino, args.To.Name, 0)
		err = c.settle(from, err)
	}
	c.status(err)
	if err != nil {
		n = 0
	}
	c.wcc(from, n)
	c.wcc(to, n)
}

// same reports whether two names are of one file: then rename(2) does nothing.
func (c *call) same(from *fsal.Target, name string, to *fsal.Target, as string) bool {
	a, err := to.FS.Lookup(c, fsapi.Root, to.Ino, as)
	if err != nil {
		return false
	}
	b, err := from.FS.Lookup(c, fsapi.Root, from.Ino, name)
	return err == nil && a.Ino == b.Ino
}

func (c *call) link() {
	args := nfs3.ReadLink(&c.r.Args)
	file, err := c.change(args.Handle)
	dir, derr := c.in(c.change, &args.To)
	if err = cmp.Or(err, derr); err == nil {
		err = file.SameFS(dir)
	}
	if err == nil {
		_, err = dir.FS.Link(c, dir.WithRequest(c.request()).Who, file.Ino, dir.Ino, args.To.Name)
		err = c.settle(dir, err)
	}
	c.status(err)
	c.post(file, file.Attr(c))
	c.wcc(dir, changes(err))
}
