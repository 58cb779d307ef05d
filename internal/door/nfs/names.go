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

// findDir resolves the directory of n with find, and rewrites n.Name to the Unicode form that the volume
// stores.
func (c *call) findDir(find func(filehandle []byte) (*fsal.Target, error), n *nfs3.Name) (*fsal.Target, error) {
	t, err := find(n.Dir)
	if err == nil {
		n.Name, err = c.fsal.StoredName(t, n.Name)
	}
	return t, err
}

// findDirForRemove resolves the directory of n, and checks that the entry may be removed or replaced.
func (c *call) findDirForRemove(n *nfs3.Name) (*fsal.Target, error) {
	t, err := c.findDir(c.findForChange, n)
	if err == nil {
		err = c.fsal.MayRemove(t, n.Name)
	}
	return t, err
}

func (c *call) lookup() {
	args := nfs3.ReadName(&c.r.Args)
	t, err := c.findDir(c.find, &args)
	var a fsapi.Attr
	if err == nil {
		a, err = export.Lookup(c, t.FS, t.Cred, t.Root, t.Ino, args.Name)
	}
	c.appendStatus(err)
	if err == nil {
		c.r.Results = xdr.AppendOpaque(c.r.Results, c.filehandle(t, a.Ino))
		c.appendPostOp(t, &a)
	}
	c.appendPostOp(t, t.CurrentAttrs(c))
}

// appendCreateResult appends the result of CREATE, MKDIR, SYMLINK or MKNOD in directory t.
func (c *call) appendCreateResult(t *fsal.Target, a *fsapi.Attr, changes uint64, err error) {
	c.appendStatus(err)
	if err != nil {
		c.appendWcc(t, 0)
		return
	}
	c.r.Results = xdr.AppendOpaque(xdr.AppendBool(c.r.Results, true), c.filehandle(t, a.Ino))
	c.appendPostOp(t, a)
	c.appendWcc(t, changes)
}

// createInode creates an inode with the requested times and, for the superuser, the requested owner.
func (c *call) createInode(t *fsal.Target, name string, n vfs.NewNode, s *nfs3.SetAttr) (fsapi.Attr, error) {
	set := setAttrOf(s)
	n.Atime, n.Mtime = set.Atime, set.Mtime
	a, err := t.FS.Mknod(c, t.WithRequest(c.requestID()).Cred, t.Ino, name, n)
	// Nlink is 0 if this is a retransmission and the file has been removed since.
	if err != nil || a.Nlink == 0 || t.Cred.Uid != 0 || set.Uid == nil && set.Gid == nil {
		return a, err
	}
	// Pass the mode again, because changing the owner clears setuid and setgid.
	return t.FS.Setattr(c, t.Cred, a.Ino, vfs.SetAttr{Uid: set.Uid, Gid: set.Gid, Mode: &a.Mode})
}

// createNonRegular implements MKDIR, SYMLINK and MKNOD.
func (c *call) createNonRegular(args nfs3.Name, s *nfs3.SetAttr, n vfs.NewNode) {
	t, err := c.findDir(c.findForChange, &args)
	var a fsapi.Attr
	if err == nil {
		a, err = c.createInode(t, args.Name, n, s)
	}
	c.appendCreateResult(t, &a, 1, c.syncMetadata(t, err))
}

func (c *call) mkdir() {
	args := nfs3.ReadMkdir(&c.r.Args)
	c.createNonRegular(args.Name, &args.Set, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: modeOf(&args.Set, 0o755)})
}

func (c *call) symlink() {
	args := nfs3.ReadSymlink(&c.r.Args)
	c.createNonRegular(args.Name, &args.Set, vfs.NewNode{Type: fsapi.TypeSymlink, Mode: 0o777, Target: args.Target})
}

func (c *call) mknod() {
	args := nfs3.ReadMknod(&c.r.Args)
	n := vfs.NewNode{Mode: modeOf(&args.Set, 0o600), Rdev: fsal.JoinDev(args.Major, args.Minor)}
	n.Type, _ = fsal.FileTypeOf(args.Type)
	switch args.Type {
	case nfs3.CharDevice, nfs3.BlockDevice, nfs3.FIFO, nfs3.Socket:
		c.createNonRegular(args.Name, &args.Set, n)
	default:
		t, _ := c.find(args.Dir)
		c.r.Results = xdr.AppendUint32(c.r.Results, uint32(nfs3.BadType))
		c.appendWcc(t, 0)
	}
}

func (c *call) create() {
	args := nfs3.ReadCreate(&c.r.Args)
	t, err := c.findDir(c.findForChange, &args.Name)
	var a fsapi.Attr
	var changes uint64
	if err == nil {
		a, changes, err = c.createRegular(t, &args)
	}
	c.appendCreateResult(t, &a, changes, err)
}

// createRegular creates a regular file, or uses an existing one if the create mode allows that. changes is 1
// if it changed the directory, and 0 otherwise.
func (c *call) createRegular(t *fsal.Target, args *nfs3.CreateArgs) (a fsapi.Attr, changes uint64, err error) {
	if args.Mode == nfs3.Exclusive {
		args.Set = verfTimes(args.Verf)
	}
	a, err = c.createInode(t, args.Name.Name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: modeOf(&args.Set, 0o600)}, &args.Set)
	if err == nil {
		changes = 1
		// A new file is already empty, and a retransmission must not cut off data that was written since.
		if size := args.Set.Size; size != nil && (*size == 0 || a.Nlink == 0) {
			args.Set.Size = nil
		}
	} else if errors.Is(err, fsapi.Exist) && args.Mode != nfs3.Guarded {
		a, err = c.findExisting(t, args, err)
	}
	if err == nil && a.Type == fsapi.TypeRegular && args.Set.Size != nil && uint64(a.Size) != *args.Set.Size {
		if err = c.resize(t, &a, int64(min(*args.Set.Size, 1<<63-1))); err == nil {
			a, err = t.FS.Getattr(c, a.Ino)
		}
	}
	return a, changes, c.syncMetadata(t, err)
}

// resize sets the size of a file in a directory, and makes that durable.
func (c *call) resize(dir *fsal.Target, a *fsapi.Attr, size int64) error {
	t, err := c.fsal.TargetFor(dir, a)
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

// findExisting returns the file that made a CREATE fail with the error exist, if the create mode may use it.
func (c *call) findExisting(t *fsal.Target, args *nfs3.CreateArgs, exist error) (fsapi.Attr, error) {
	a, err := t.FS.Lookup(c, t.Cred, t.Ino, args.Name.Name)
	switch {
	case err != nil:
		return a, err
	case args.Mode == nfs3.Exclusive: // a matching verifier identifies a retry
		if a.Type != fsapi.TypeRegular || nfs3.TimeOf(a.Atime) != *args.Set.Atime.To || nfs3.TimeOf(a.Mtime) != *args.Set.Mtime.To {
			return a, exist
		}
	case a.Type == fsapi.TypeDirectory:
		return a, fsapi.Errorf(fsapi.IsDir, "%q is a directory", args.Name.Name)
	}
	return a, nil
}

func (c *call) remove() {
	c.removeEntry(func(t *fsal.Target, name string) error {
		return t.FS.Unlink(c, t.WithRequest(c.requestID()).Cred, t.Ino, name)
	})
}

func (c *call) rmdir() {
	c.removeEntry(func(t *fsal.Target, name string) error {
		return t.FS.Rmdir(c, t.WithRequest(c.requestID()).Cred, t.Ino, name)
	})
}

// removeEntry implements REMOVE and RMDIR.
func (c *call) removeEntry(run func(t *fsal.Target, name string) error) {
	args := nfs3.ReadName(&c.r.Args)
	t, err := c.findDirForRemove(&args)
	if err == nil {
		err = c.syncMetadata(t, run(t, args.Name))
	}
	c.appendStatus(err)
	c.appendWcc(t, changeCount(err))
}

// changeCount returns the number of changes to pass to appendWcc for a call that returned err.
func changeCount(err error) uint64 {
	if err != nil {
		return 0
	}
	return 1
}

func (c *call) rename() {
	args := nfs3.ReadRename(&c.r.Args)
	from, err := c.findDirForRemove(&args.From)
	to, terr := c.findDirForRemove(&args.To)
	var n uint64
	if err = cmp.Or(err, terr); err == nil {
		err = from.SameFS(to)
	}
	if err == nil {
		if !c.sameFile(from, args.From.Name, to, args.To.Name) {
			n = 1
		}
		err = from.FS.Rename(c, from.WithRequest(c.requestID()).Cred, from.Ino, args.From.Name, to.Ino, args.To.Name, 0)
		err = c.syncMetadata(from, err)
	}
	c.appendStatus(err)
	if err != nil {
		n = 0
	}
	c.appendWcc(from, n)
	c.appendWcc(to, n)
}

// sameFile reports whether two names link to the same inode, in which case a rename changes nothing.
func (c *call) sameFile(from *fsal.Target, name string, to *fsal.Target, as string) bool {
	a, err := to.FS.Lookup(c, fsapi.Root, to.Ino, as)
	if err != nil {
		return false
	}
	b, err := from.FS.Lookup(c, fsapi.Root, from.Ino, name)
	return err == nil && a.Ino == b.Ino
}

func (c *call) link() {
	args := nfs3.ReadLink(&c.r.Args)
	file, err := c.findForChange(args.Handle)
	dir, derr := c.findDir(c.findForChange, &args.To)
	if err = cmp.Or(err, derr); err == nil {
		err = file.SameFS(dir)
	}
	if err == nil {
		_, err = dir.FS.Link(c, dir.WithRequest(c.requestID()).Cred, file.Ino, dir.Ino, args.To.Name)
		err = c.syncMetadata(dir, err)
	}
	c.appendStatus(err)
	c.appendPostOp(file, file.CurrentAttrs(c))
	c.appendWcc(dir, changeCount(err))
}
