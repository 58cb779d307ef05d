package local

import (
	"cmp"
	"context"
	"errors"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// dirForChange returns the pinned directory in which c wants to add or remove name. It checks search permission and the name.
func (fs *FS) dirForChange(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (*node, error) {
	if dir >= fsapi.FirstVirtualIno {
		return nil, errVirtual(dir)
	}
	d, err := fs.names.pinDir(ctx, dir)
	if err != nil {
		return nil, err
	}
	if err = fs.checkAccess(ctx, c, d, mayExec); err == nil {
		err = checkName(name)
	}
	if err == nil && d.attr().Nlink == 0 {
		err = fsapi.Errorf(fsapi.NotExist, "directory %d was removed", dir)
	}
	if err == nil && dir == fsapi.RootIno && name == vfs.VirtualName {
		err = errExist(name)
	}
	if err == nil {
		err = checkNameWritable(ctx, fs, c, d, name)
	}
	if err != nil {
		d.unpin()
		return nil, err
	}
	return d, nil
}

// Mknod implements vfs.FS.
func (fs *FS) Mknod(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, nn vfs.NewNode) (fsapi.Attr, error) {
	if hasRequestID(c) {
		return fs.requests.runOnce(ctx, c, 0, nn.Type, func(c *fsapi.Cred) (fsapi.Attr, error) { return fs.Mknod(ctx, c, dir, name, nn) })
	}
	if err := checkNewNode(&nn); err != nil {
		return fsapi.Attr{}, err
	}
	d, err := fs.dirForChange(ctx, c, dir, name)
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer d.unpin()
	a, _, err := fs.create(ctx, c, d, name, nn, nil)
	return a, err
}

// checkNewNode validates the type and the symlink target.
func checkNewNode(nn *vfs.NewNode) error {
	switch nn.Type {
	case fsapi.TypeRegular, fsapi.TypeDirectory, fsapi.TypeFIFO, fsapi.TypeSocket, fsapi.TypeCharDev, fsapi.TypeBlockDev:
		return nil
	case fsapi.TypeSymlink:
		if nn.Target == "" {
			return fsapi.Errorf(fsapi.NotExist, "a symlink needs a target")
		}
		if len(nn.Target) > fsapi.MaxSymlink {
			return fsapi.Errorf(fsapi.NameTooLong, "symlink target of %d bytes: the maximum is %d", len(nn.Target), fsapi.MaxSymlink)
		}
		return nil
	}
	return fsapi.Errorf(fsapi.Invalid, "%d is not a file type", nn.Type)
}

// mayMakeDevice lets only the superuser create device nodes, as mknod(2) does.
func mayMakeDevice(nn *vfs.NewNode, c *fsapi.Cred) error {
	if device := nn.Type == fsapi.TypeCharDev || nn.Type == fsapi.TypeBlockDev; device && c.Uid != 0 && !c.KernelChecked {
		return fsapi.Errorf(fsapi.NotPermitted, "only the superuser makes device nodes")
	}
	return nil
}

// Create implements vfs.FS.
func (fs *FS) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, nn vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	nn.Type = fsapi.TypeRegular
	if hasRequestID(c) && flags&vfs.OpenExcl != 0 {
		return fs.createOnce(ctx, c, dir, name, nn, flags)
	}
	d, err := fs.dirForChange(ctx, c, dir, name)
	if err != nil {
		return fsapi.Attr{}, nil, err
	}
	defer d.unpin()
	for {
		a, f, err := fs.create(ctx, c, d, name, nn, &flags)
		if err == nil {
			return a, f, nil
		}
		if flags&vfs.OpenExcl != 0 || fsapi.KindOf(err) != fsapi.Exist {
			return fsapi.Attr{}, nil, err
		}
		a, file, err := fs.openChild(ctx, c, d, name, flags)
		if k := fsapi.KindOf(err); k != fsapi.NotExist && k != fsapi.Stale {
			return a, file, err
		} // else it was removed meanwhile: try again
	}
}

// createOnce is Create through the duplicate request cache.
func (fs *FS) createOnce(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, nn vfs.NewNode, flags vfs.OpenFlags) (a fsapi.Attr, f vfs.File, err error) {
	a, err = fs.requests.runOnce(ctx, c, 0, nn.Type, func(c *fsapi.Cred) (a fsapi.Attr, err error) {
		a, f, err = fs.Create(ctx, c, dir, name, nn, flags)
		return a, err
	})
	switch {
	case err == nil && f == nil:
		f, err = fs.Open(ctx, c, a.Ino, flags&^(vfs.OpenExcl|vfs.OpenTrunc))
	case err != nil && f != nil:
		_ = f.Close() // nothing was written
		return a, nil, err
	}
	return a, f, err
}

// openChild opens an existing entry of d.
func (fs *FS) openChild(ctx context.Context, c *fsapi.Cred, d *node, name string, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	n, err := fs.names.pinChild(ctx, d, name)
	if err != nil {
		return fsapi.Attr{}, nil, err
	}
	defer n.unpin()
	if n.typ == fsapi.TypeDirectory {
		return fsapi.Attr{}, nil, fsapi.Errorf(fsapi.IsDir, "%q is a directory", name)
	}
	f, err := fs.Open(ctx, c, n.ino, flags)
	if err != nil {
		return fsapi.Attr{}, nil, err
	}
	return n.attr(), f, nil
}

// create creates an inode in d, and opens it if flags is not nil.
func (fs *FS) create(ctx context.Context, c *fsapi.Cred, d *node, name string, nn vfs.NewNode, flags *vfs.OpenFlags) (fsapi.Attr, *file, error) {
	m := fs.newMutation(ctx, c, vfs.OpMknod)
	defer m.close()
	// As in Linux, fsapi.Exist comes before a failure to write.
	if _, cached := d.cachedEntry(name); cached || fs.readOnly() {
		if n, _ := m.guessChild(d, name); n != nil && !hasDeletedDir(ctx, fs, c, d, name) {
			return fsapi.Attr{}, nil, errExist(name)
		}
	}
	if _, err := fs.inherited.policyOf(ctx, d); err != nil { // the new node inherits it from the cache
		return fsapi.Attr{}, nil, err
	}
	var created struct {
		in *meta.Inode
		f  *file
	}
	if m.willChange(d); flags != nil {
		m.afterInstall = func() { // before anybody can remove it
			created.f = fs.openNode(c, m.use(created.in.Ino).n, *flags)
			created.f.version.savedAt.Store(1) // it has no earlier version
		}
	}
	err := m.run(func(x *txOp) (err error) {
		created.in, err = x.createPreset(d.ino, name, nn, c.Call.Preset)
		mayUpload := flags != nil && (c.Door.Role != fsapi.RoleMount || *flags&vfs.OpenUpload != 0) // a mount may be copying one
		if err == nil && mayUpload && vfs.IsUploadTemp(name) {
			err = meta.AddUpload(x.tx, created.in.Ino)
		}
		return err
	})
	if err != nil {
		return fsapi.Attr{}, nil, err
	}
	return created.in.Attr, created.f, nil
}

// createPreset is create with the number and time, if any, that the holder of a directory lease has chosen.
func (x *txOp) createPreset(dirIno fsapi.Ino, name string, nn vfs.NewNode, preset fsapi.Preset) (*meta.Inode, error) {
	x.tx.SetTime(preset.At)
	dir, err := x.loadDir(dirIno)
	if err != nil {
		return nil, err
	}
	presetErr := x.m.fs.checkPresetIno(x.m.ctx, x.tx, preset.Ino)
	if presetErr != nil {
		_, err := x.mayAddEntry(dir, name)
		return nil, cmp.Or(err, presetErr)
	}
	return x.create(dir, name, nn, preset.Ino)
}

// create implements mknod(2), mkdir(2) and symlink(2). ino is a reserved inode number, or 0.
func (x *txOp) create(dir *meta.Inode, name string, nn vfs.NewNode, ino fsapi.Ino) (in *meta.Inode, err error) {
	overDeleted, err := x.mayAddEntry(dir, name)
	if err := cmp.Or(checkNewNode(&nn), err, mayMakeDevice(&nn, x.c)); err != nil {
		return nil, err
	}
	var inherited vfs.ACL
	if dir.Flags&meta.HasDefACL != 0 {
		acls, err := x.aclsOf(dir)
		if err != nil {
			return nil, err
		}
		inherited = acls.def
	}
	spec, acl, def := newInode(x.c, x.m.fs.ownerFor(x.c), dir.Attr, &nn, inherited)
	if spec.Ino = ino; overDeleted {
		in, err = x.versions.takeOverName(dir, name, nn.Type, func() (*meta.Inode, error) { return x.createInode(dir, name, spec) })
	} else {
		in, err = x.createInode(dir, name, spec)
	}
	if err == nil && acl != nil {
		err = x.tx.SetXattr(in, accessACLXattr, acl.Bytes())
	}
	if err == nil && def != nil {
		err = x.tx.SetXattr(in, defaultACLXattr, def.Bytes())
	}
	if err != nil {
		return nil, err
	}
	x.notifyCreate(dir, name, in)
	if err := x.scheduleRetention(dir, in); err != nil {
		return in, err
	}
	return in, x.versions.scheduleRetention(dir, name, in)
}

// mayAddEntry checks that name is unused and that the caller may add it, in this order, as Linux does. It reports
// whether a hidden directory with old S3 versions has the name (V3 in versionzone.go).
func (x *txOp) mayAddEntry(dir *meta.Inode, name string) (overDeleted bool, err error) {
	if err := x.versions.checkNotHistory(linkName{dir.Ino, name}); err != nil {
		return false, err
	}
	old, err := x.lookupRaw(dir, name)
	if overDeleted = old != nil; overDeleted {
		old, err = x.lookup(dir, name)
	}
	if err != nil || old != nil {
		return false, cmp.Or(err, errExist(name))
	}
	return overDeleted, x.checkAccess(dir, mayWrite|mayExec)
}

// createInode creates an inode exactly as specified, without checks or notification.
func (x *txOp) createInode(dir *meta.Inode, name string, spec meta.NewInode) (*meta.Inode, error) {
	in, err := x.tx.Create(dir, name, spec)
	if err == nil {
		x.m.use(in.Ino).inodeState = inodeState{in: in, created: true}
	}
	return in, err
}

func (x *txOp) notifyCreate(dir *meta.Inode, name string, in *meta.Inode) {
	x.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: in.Ino, Dir: dir.Ino, Name: name, Type: in.Type})
}

func errExist(name string) error { return fsapi.Errorf(fsapi.Exist, "%q already exists", name) }

// ownerFor returns the owner of what c creates. People, tokens and the server itself act as uid 0 only so that modes do not
// bind them. Their files go to the user who runs the server, who could not change them in a mount otherwise. The
// superuser of a mount is a real one, and keeps its files.
func (fs *FS) ownerFor(c *fsapi.Cred) meta.Ownership {
	if c.Uid != 0 || c.Door.Role == fsapi.RoleMount && c.Account == 0 {
		return meta.Ownership{Uid: c.Uid, Gid: c.Gid}
	}
	server := fs.o.Meta.ServerUser()
	return meta.Ownership{Uid: server.Uid, Gid: cmp.Or(c.Gid, server.Gid)}
}

// newInode returns the inode to create, with what it inherits from its directory: the group and setgid bit (Linux's
// inode_init_owner and, before the umask, mode_strip_sgid), and the default ACL in place of the umask (posix_acl_create).
func newInode(c *fsapi.Cred, owner meta.Ownership, da fsapi.Attr, nn *vfs.NewNode, parentDef vfs.ACL) (spec meta.NewInode, acl, def vfs.ACL) {
	mode := nn.Mode & fsapi.ModeMask
	switch {
	case nn.Type == fsapi.TypeSymlink:
		mode, parentDef = 0o777, nil
	case parentDef != nil:
		acl, mode = parentDef.Inherit(nn.ModeUnderACL())
	default:
		mode &^= nn.Umask & 0o777
	}
	if nn.Type == fsapi.TypeDirectory {
		def = parentDef
	}
	spec = meta.NewInode{Type: nn.Type, Mode: mode, Uid: owner.Uid, Gid: owner.Gid, Target: nn.Target, Atime: nn.Atime, Mtime: nn.Mtime}
	if nn.Type == fsapi.TypeCharDev || nn.Type == fsapi.TypeBlockDev {
		spec.Rdev = nn.Rdev
	}
	if da.Mode&fsapi.ModeSetgid != 0 {
		spec.Gid = da.Gid
		switch {
		case nn.Type == fsapi.TypeDirectory:
			spec.Mode |= fsapi.ModeSetgid
		case nn.Mode&fsapi.ModeSetgid != 0 && nn.Mode&0o010 != 0 && c.Uid != 0 && !c.KernelChecked && !c.InGroup(da.Gid):
			spec.Mode &^= fsapi.ModeSetgid
		}
	}
	return spec, acl, def
}

// Link implements vfs.FS.
func (fs *FS) Link(ctx context.Context, c *fsapi.Cred, ino, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	if hasRequestID(c) {
		return fs.requests.runOnce(ctx, c, ino, 0, func(c *fsapi.Cred) (fsapi.Attr, error) { return fs.Link(ctx, c, ino, dir, name) })
	}
	n, err := fs.names.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer n.unpin()
	d, err := fs.dirForChange(ctx, c, dir, name)
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer d.unpin()
	m := fs.newMutation(ctx, c, vfs.OpLink)
	defer m.close()
	m.willChange(d, n)
	err = m.run(func(x *txOp) error {
		to, err := x.loadDir(dir)
		if err != nil {
			return err
		}
		in, err := x.loadInode(ino)
		if errors.Is(err, fsapi.Stale) {
			return errNoLinks(ino)
		} else if err != nil {
			return err
		}
		return x.link(primaryName(in), in, to, name)
	})
	if err != nil {
		return fsapi.Attr{}, err
	}
	return n.attr(), nil
}

func errNoLinks(ino fsapi.Ino) error {
	return fsapi.Errorf(fsapi.NotExist, "inode %d no longer has a name", ino)
}

// link implements link(2), with the checks in the order of Linux's vfs_link.
func (x *txOp) link(from linkName, in, to *meta.Inode, name string) error {
	_, err := x.mayAddEntry(to, name)
	switch err = cmp.Or(err, x.versions.checkNotHistory(from)); {
	case err != nil:
		return err
	case in.Type == fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.NotPermitted, "inode %d is a directory: it can have one name only", in.Ino)
	case in.Nlink == 0:
		return errNoLinks(in.Ino)
	}
	x.notifyCreate(to, name, in)
	if err := x.tx.Link(to, name, in); err != nil {
		return err
	}
	return x.versions.scheduleRetention(to, name, in)
}
