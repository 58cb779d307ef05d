package local

import (
	"cmp"
	"context"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// dirForChange returns the pinned directory in which c wants to add or remove name. It checks search permission and the name.
func (fs *FS) dirForChange(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (*node, error) {
	if dir >= fsapi.VirtualIno {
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
	if needsDedup(c) {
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
	n, _, err := fs.create(ctx, c, d, name, nn, nil)
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer n.unpin()
	return n.attr(), nil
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
	if device := nn.Type == fsapi.TypeCharDev || nn.Type == fsapi.TypeBlockDev; device && c.Uid != 0 && !c.Checked {
		return fsapi.Errorf(fsapi.NotPermitted, "only the superuser makes device nodes")
	}
	return nil
}

// Create implements vfs.FS.
func (fs *FS) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, nn vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	nn.Type = fsapi.TypeRegular
	d, err := fs.dirForChange(ctx, c, dir, name)
	if err != nil {
		return fsapi.Attr{}, nil, err
	}
	defer d.unpin()
	for {
		n, f, err := fs.create(ctx, c, d, name, nn, &flags)
		if err == nil {
			defer n.unpin()
			return n.attr(), f, nil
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

// create makes an inode with a name in d, held for the caller, and opens it
// where flags are given. fsapi.Exist comes before fsapi.Access, and that before
// fsapi.NotPermitted, as in Linux.
func (fs *FS) create(ctx context.Context, c *fsapi.Cred, d *node, name string, nn vfs.NewNode, flags *vfs.OpenFlags) (*node, *file, error) {
	n, f, err := fs.createOnce(ctx, c, d, name, nn, flags)
	if fsapi.KindOf(err) == fsapi.Quota { // perhaps of removed files that were closed
		fs.reclaimer.orphans.dropAll(&fs.reclaimer)
		return fs.createOnce(ctx, c, d, name, nn, flags)
	}
	if fsapi.KindOf(err) == fsapi.Exist && hasDeletedDir(ctx, fs, c, d, name) {
		n, err = createOverDeleted(ctx, fs, c, d, name, nn)
	}
	return n, f, err
}

func (fs *FS) createOnce(ctx context.Context, c *fsapi.Cred, d *node, name string, nn vfs.NewNode, flags *vfs.OpenFlags) (*node, *file, error) {
	if err := cmp.Or(fs.checkAccess(ctx, c, d, mayWrite), mayMakeDevice(&nn, c)); err != nil {
		if n, lookErr := fs.names.pinChild(ctx, d, name); lookErr == nil {
			n.unpin()
			return nil, nil, errExist(name)
		}
		return nil, nil, err
	}
	acls, err := fs.aclsOf(ctx, d)
	if err != nil {
		return nil, nil, err
	}
	holds, err := fs.inherited.policyOf(ctx, d)
	if err != nil {
		return nil, nil, err
	}
	above, err := fs.inherited.zoneOf(ctx, d)
	if err != nil {
		return nil, nil, err
	}
	fs.gate.RLock()
	defer fs.gate.RUnlock()
	d.ns.Lock()
	defer d.ns.Unlock()
	if _, ok := d.cachedEntry(name); ok {
		return nil, nil, errExist(name)
	}
	lacks := d.entriesComplete()
	var dir, in *meta.Inode
	spec, acl, def := newInode(c, d.attr(), &nn, acls.def)
	preset := c.Call.Preset
	spec.Ino = preset.Ino
	seq, err := fs.update(func(tx *meta.Tx) (err error) {
		tx.SetCaller(c)
		tx.SetTime(preset.At)
		if err := fs.checkPreset(ctx, tx, preset.Ino); err != nil {
			return err
		}
		if lacks {
			tx.AssumeAbsent(d.ino, name)
		}
		if dir, in, err = createIn(tx, d.ino, name, spec, acl, def); err != nil {
			return err
		}
		return cmp.Or(fs.scheduleRetention(tx, &holds.Policy, in), above.child(name).scheduleRetention(tx, fs.o.Meta, in))
	})
	if err != nil {
		return nil, nil, err
	}
	n := fs.installCreated(d, dir, in, name, seq)
	var f *file
	if flags != nil {
		f = fs.openNode(c, n, *flags)
		f.versionSaved.Store(f.singleVersion) // there is nothing to keep
	}
	fs.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: in.Ino, Dir: d.ino, Name: name, Type: in.Type, Door: c.Door.Name})
	return n, f, nil
}

func errExist(name string) error { return fsapi.Errorf(fsapi.Exist, "%q already exists", name) }

// createIn makes an inode with its ACLs in a transaction.
func createIn(tx *meta.Tx, ino fsapi.Ino, name string, spec meta.NewInode, acl, def vfs.ACL) (dir, in *meta.Inode, err error) {
	if dir, err = tx.Inode(ino); err != nil {
		return nil, nil, err
	}
	if in, err = tx.Create(dir, name, spec); err != nil {
		return nil, nil, err
	}
	if acl != nil {
		if err := tx.SetXattr(in, accessACL, acl.Bytes()); err != nil {
			return nil, nil, err
		}
	}
	if def != nil {
		if err := tx.SetXattr(in, defaultACL, def.Bytes()); err != nil {
			return nil, nil, err
		}
	}
	return dir, in, nil
}

// installCreated caches a newly committed inode and its entry in d, and returns its node pinned.
func (fs *FS) installCreated(d *node, dir, in *meta.Inode, name string, seq kv.Seq) *node {
	n := fs.names.nodes.addCommitted(in, seq)
	d.installDir(dir, seq)
	d.mu.RLock()
	pol, quota := d.policy, d.quota
	d.mu.RUnlock()
	n.mu.Lock()
	n.policy, n.quota = pol, quota
	if n.isDir() && n.entries == nil && n.in.Change == in.Change { // else it has been changed already
		n.entries, n.completeAt = map[string]fsapi.Ino{}, n.in.Change
	}
	n.mu.Unlock()
	fs.names.cacheEntry(d, name, in.Ino)
	return n
}

// newInode returns the inode to create, with what it inherits from its directory: the group and setgid bit (Linux's
// inode_init_owner and, before the umask, mode_strip_sgid), and the default ACL in place of the umask (posix_acl_create).
func newInode(c *fsapi.Cred, da fsapi.Attr, nn *vfs.NewNode, parentDef vfs.ACL) (spec meta.NewInode, acl, def vfs.ACL) {
	mode := nn.Mode & fsapi.ModeMask
	switch {
	case nn.Type == fsapi.TypeSymlink:
		mode, parentDef = 0o777, nil
	case parentDef != nil:
		acl, mode = parentDef.Inherit(mode)
	default:
		mode &^= nn.Umask & 0o777
	}
	if nn.Type == fsapi.TypeDirectory {
		def = parentDef
	}
	spec = meta.NewInode{Type: nn.Type, Mode: mode, Uid: c.Uid, Gid: c.Gid, Target: nn.Target, Atime: nn.Atime, Mtime: nn.Mtime}
	if nn.Type == fsapi.TypeCharDev || nn.Type == fsapi.TypeBlockDev {
		spec.Rdev = nn.Rdev
	}
	if da.Mode&fsapi.ModeSetgid != 0 {
		spec.Gid = da.Gid
		switch {
		case nn.Type == fsapi.TypeDirectory:
			spec.Mode |= fsapi.ModeSetgid
		case nn.Mode&fsapi.ModeSetgid != 0 && nn.Mode&0o010 != 0 && c.Uid != 0 && !c.Checked && !c.InGroup(da.Gid):
			spec.Mode &^= fsapi.ModeSetgid
		}
	}
	return spec, acl, def
}

// Link implements vfs.FS.
func (fs *FS) Link(ctx context.Context, c *fsapi.Cred, ino, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	if needsDedup(c) {
		return fs.requests.runOnce(ctx, c, ino, 0, func(c *fsapi.Cred) (fsapi.Attr, error) { return fs.Link(ctx, c, ino, dir, name) })
	}
	n, err := fs.names.recallAndGet(ctx, ino)
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer n.unpin()
	d, err := fs.dirForChange(ctx, c, dir, name)
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer d.unpin()
	if err := cmp.Or(fs.mayLink(ctx, c, n, d, name), checkNotHistory(ctx, fs, c, n)); err != nil {
		return fsapi.Attr{}, err
	}
	above, err := fs.inherited.zoneOf(ctx, d)
	if err != nil {
		return fsapi.Attr{}, err
	}
	if err := fs.claims.beginUse(ctx, c, n, fileUse{changes: true}); err != nil {
		return fsapi.Attr{}, err
	}
	defer n.endUse()
	fs.gate.RLock()
	defer fs.gate.RUnlock()
	d.ns.Lock()
	defer d.ns.Unlock()
	n.ns.Lock()
	defer n.ns.Unlock()
	if a := n.attr(); n.isGone() || a.Nlink == 0 {
		return fsapi.Attr{}, fsapi.Errorf(fsapi.NotExist, "inode %d no longer has a name", ino)
	}
	var dirIn, in *meta.Inode
	seq, err := fs.update(func(tx *meta.Tx) (err error) {
		tx.SetCaller(c)
		if dirIn, err = tx.Inode(dir); err != nil {
			return err
		}
		if in, err = n.loadForUpdate(tx); err != nil {
			return err
		}
		return cmp.Or(tx.Link(dirIn, name, in), above.child(name).scheduleRetention(tx, fs.o.Meta, in))
	})
	if err != nil {
		return fsapi.Attr{}, err
	}
	d.installDir(dirIn, seq)
	n.install(in, seq)
	fs.names.cacheEntry(d, name, ino)
	fs.notify(fsapi.Change{Kind: fsapi.ChangeCreate, Ino: ino, Dir: dir, Name: name, Type: in.Type, Door: c.Door.Name})
	return n.attr(), nil
}

// mayLink checks a link in the order of Linux's vfs_link.
func (fs *FS) mayLink(ctx context.Context, c *fsapi.Cred, n, d *node, name string) error {
	if old, err := fs.names.pinChild(ctx, d, name); err == nil {
		old.unpin()
		return errExist(name)
	} else if fsapi.KindOf(err) != fsapi.NotExist {
		return err
	}
	if err := fs.checkAccess(ctx, c, d, mayWrite|mayExec); err != nil {
		return err
	}
	if n.typ == fsapi.TypeDirectory {
		return fsapi.Errorf(fsapi.NotPermitted, "inode %d is a directory: it can have one name only", n.ino)
	}
	return nil
}
