package offline

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

func unreachable(err error) bool { return err != nil && errors.Is(err, vfs.ErrAway) }

// Calls on the mount point fall back to the cache if the server takes longer than promptTimeout, and then skip
// the server for slowPeriod. Otherwise 'ls -l ~' would hang: it makes several such calls, and detecting a lost
// connection takes seconds.
const (
	promptTimeout = 500 * time.Millisecond
	slowPeriod    = 2 * time.Second
)

// callWithTimeout makes a call on the mount point, and returns vfs.ErrAway if the server of a soft mount is slow.
func callWithTimeout[T any](ctx context.Context, fs *FS, call func(context.Context) (T, error)) (v T, err error) {
	if !fs.soft {
		return call(ctx)
	}
	if time.Now().UnixNano() < fs.slowUntil.Load() {
		return v, vfs.ErrAway
	}
	soon, cancel := context.WithTimeout(ctx, promptTimeout)
	defer cancel()
	if v, err = call(soon); err != nil && soon.Err() != nil && ctx.Err() == nil {
		fs.slowUntil.Store(time.Now().Add(slowPeriod).UnixNano())
		return v, vfs.ErrAway
	}
	return v, err
}

// callInode makes a call on an inode, with a short timeout for the root.
func callInode[T any](ctx context.Context, fs *FS, ino fsapi.Ino, call func(context.Context) (T, error)) (T, error) {
	if ino == fsapi.RootIno {
		return callWithTimeout(ctx, fs, call)
	}
	return call(ctx)
}

// Statfs implements vfs.FS, as do the methods below.
func (fs *FS) Statfs(ctx context.Context, ino fsapi.Ino) (fsapi.StatFS, error) {
	s, err := callWithTimeout(ctx, fs, func(ctx context.Context) (fsapi.StatFS, error) { return fs.session.Statfs(ctx, ino) })
	fs.cache.mu.Lock()
	defer fs.cache.mu.Unlock()
	if unreachable(err) {
		return fs.cache.top.StatFS, nil
	}
	if err == nil && ino == fsapi.RootIno {
		fs.cache.top.StatFS = s
	}
	return s, err
}

// Getattr implements vfs.FS.
func (fs *FS) Getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	a, err := callInode(ctx, fs, ino, func(ctx context.Context) (fsapi.Attr, error) { return fs.observedAttr(ctx, ino) })
	if n := fs.cached(err, ino); n != nil && !fs.kernel.hasNewer(&n.Attr) {
		return n.Attr, nil
	}
	fs.cache.observe(&a)
	return a, err
}

// cached returns the cached node of ino if err means that the server is unreachable, and otherwise nil.
func (fs *FS) cached(err error, ino fsapi.Ino) *node {
	if !unreachable(err) {
		return nil
	}
	return fs.cache.node(ino)
}

// Lookup implements vfs.FS.
func (fs *FS) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	a, err := fs.observed(func() (fsapi.Attr, error) { return fs.session.Lookup(ctx, c, dir, name) })
	if unreachable(err) {
		if a, err = fs.cache.lookup(dir, name); err == nil && fs.kernel.hasNewer(&a) {
			return fsapi.Attr{}, vfs.ErrAway
		}
		return a, err
	}
	fs.locations.lookedUp(dir, name, &a)
	fs.cache.observeLookup(dir, name, &a, err)
	return a, err
}

// Access implements vfs.FS. Only the server knows the user's groups and policies, so offline it allows what the mode
// allows to anybody. That reveals nothing, since the cache holds only what the user could read. It returns
// vfs.ErrAway for writing to a file.
func (fs *FS) Access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	_, err := callInode(ctx, fs, ino, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, fs.session.Access(ctx, c, ino, want)
	})
	if err == nil && want&mayWrite != 0 && fs.kernel.enabled.Load() { // the only sign that an NFS client opens it for writing
		fs.locations.find(ctx, ino)
	}
	n := fs.cached(err, ino)
	if n == nil || want&mayWrite != 0 && n.Attr.Type == fsapi.TypeRegular {
		return err
	}
	if mode := n.Attr.Mode; (mode>>6|mode>>3|mode)&want != want {
		return fsapi.Errorf(fsapi.Access, "inode %d had mode %#o when it was cached", ino, mode)
	}
	return nil
}

// Readlink implements vfs.FS.
func (fs *FS) Readlink(ctx context.Context, ino fsapi.Ino) (string, error) {
	target, err := fs.session.Readlink(ctx, ino)
	if n := fs.cached(err, ino); n != nil && n.Target != "" {
		return n.Target, nil
	}
	return target, err
}

// The access ACL is the only extended attribute that is cached for each file. The kernel needs it to check permissions.
const (
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

func errNoXattrs() error {
	return fsapi.Errorf(fsapi.NotSupported, "extended attributes are not kept for offline use")
}

// Getxattr implements vfs.FS.
func (fs *FS) Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	if name != accessACL && name != defaultACL && !isSecurityLabel(name) { // a program asked explicitly, so wait for the server
		v, err := fs.session.Getxattr(ctx, c, ino, name)
		switch n := fs.cached(err, ino); {
		case n == nil:
			return v, err
		case name != vfs.NormalizationXattr:
			return nil, errNoXattrs()
		case n.Normalization == "":
			return nil, fsapi.Errorf(fsapi.NoAttr, "inode %d has no %s", ino, name)
		default:
			return []byte(n.Normalization), nil
		}
	}
	v, err := callInode(ctx, fs, ino, func(ctx context.Context) ([]byte, error) { return fs.session.Getxattr(ctx, c, ino, name) })
	switch n := fs.cached(err, ino); {
	case n == nil:
		return v, err
	case name == accessACL && n.ACL != nil:
		return append([]byte(nil), n.ACL...), nil
	}
	return nil, fsapi.Errorf(fsapi.NoAttr, "inode %d has no %s", ino, name)
}

// isSecurityLabel reports whether ls(1) or the kernel asks for an extended attribute of every file.
func isSecurityLabel(name string) bool {
	return name == "security.selinux" || name == "security.SMACK64" || name == vfs.CapabilityXattr
}

// Listxattr implements vfs.FS.
func (fs *FS) Listxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) ([]string, error) {
	names, err := callInode(ctx, fs, ino, func(ctx context.Context) ([]string, error) { return fs.session.Listxattr(ctx, c, ino) })
	if fs.cached(err, ino) != nil {
		return nil, errNoXattrs()
	}
	return names, err
}

// OpenDir implements vfs.FS.
func (fs *FS) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	open := func(ctx context.Context) (vfs.Dir, error) { return fs.openDir(ctx, c, ino) }
	if ino != fsapi.RootIno {
		return open(ctx)
	}
	d, err := callWithTimeout(ctx, fs, open)
	if unreachable(err) { // df(1) opens the mount point, and does not read it
		return &lazyDir{open: open}, nil
	}
	return d, err
}

func (fs *FS) openDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	d, err := fs.session.OpenDir(ctx, c, ino)
	if unreachable(err) {
		if l := fs.cache.listing(ino); l != nil {
			return cachedDir{l, fs.session, c}, nil
		}
	}
	return d, err
}

// Open implements vfs.FS.
func (fs *FS) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	adoptions := fs.spool.adoptions.Load()
	if err := fs.spool.Deliver(ctx, ino); err != nil && !unreachable(err) { // else the cache may have it, with those writes
		return nil, err
	}
	f := &file{fs: fs, cred: c, flags: flags}
	if flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 {
		f.location = fs.locations.find(ctx, ino)
	}
	opened, err := fs.session.Open(ctx, c, ino, flags)
	if n := fs.cached(err, ino); n != nil && f.location == nil {
		f.attr = n.Attr
		if f.cachedContent() != nil {
			return f, nil
		}
	}
	if err != nil {
		return nil, err
	}
	if flags&vfs.OpenTrunc == 0 && fs.spool.adoptions.Load() != adoptions { // see readServer; a truncation follows the spool
		_ = opened.Close()
		return fs.Open(ctx, c, ino, flags)
	}
	f.setOpened(opened)
	if flags&vfs.OpenTrunc != 0 {
		_ = f.changed(nil)
		fs.supersedeLoss(ino, 0, fsapi.MaxFileSize)
	}
	fs.cache.observe(&f.attr)
	if f.location != nil {
		fs.shadows.open(ctx, fs.session, c, &f.attr)
	}
	return f, nil
}

// Create implements vfs.FS.
func (fs *FS) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	parent := fs.locations.find(ctx, dir)
	if fs.spool.Pending() { // Create may open an existing file that has spooled writes
		if old, lookupErr := fs.session.Lookup(ctx, c, dir, name); lookupErr == nil {
			if err := fs.spool.Deliver(ctx, old.Ino); err != nil {
				return fsapi.Attr{}, nil, err
			}
		}
	}
	a, opened, err := fs.session.Create(ctx, c, dir, name, n, flags)
	if err != nil {
		return a, nil, err
	}
	f := &file{fs: fs, cred: c, flags: flags, location: fs.locations.named(&a, parent, name)}
	f.setOpened(opened)
	_ = f.changed(nil)
	if flags&vfs.OpenTrunc != 0 {
		fs.supersedeLoss(a.Ino, 0, fsapi.MaxFileSize)
	}
	fs.shadows.open(ctx, fs.session, c, &a)
	fs.cache.markDirty(dir)
	return a, f, nil
}

// Mknod implements vfs.FS.
func (fs *FS) Mknod(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) (fsapi.Attr, error) {
	parent := fs.locations.find(ctx, dir)
	a, err := fs.session.Mknod(ctx, c, dir, name, n)
	if err == nil {
		fs.kernel.rebase(&a)
		fs.locations.named(&a, parent, name)
		fs.cache.markDirty(dir)
	}
	return a, err
}

// Link implements vfs.FS.
func (fs *FS) Link(ctx context.Context, c *fsapi.Cred, ino, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	parent := fs.locations.find(ctx, dir)
	a, err := fs.session.Link(ctx, c, ino, dir, name)
	if err == nil {
		fs.locations.named(&a, parent, name) // a program that saves by link(2) removes the other name next
		fs.cache.markDirty(dir)
	}
	return a, err
}

// Setattr implements vfs.FS.
func (fs *FS) Setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (fsapi.Attr, error) {
	if err := fs.spool.Deliver(ctx, ino); err != nil {
		return fsapi.Attr{}, err
	}
	if s.Mode != nil && *s.Mode&(fsapi.ModeSetuid|fsapi.ModeSetgid) != 0 { // a late write would clear these bits
		if err := fs.session.Unsaved.CommitInode(ctx, ino); err != nil {
			return fsapi.Attr{}, err
		}
	}
	p := fs.locations.find(ctx, ino)
	connection := fs.session.Presence.Connections()
	a, err := fs.session.Setattr(ctx, c, ino, s)
	if err != nil {
		return a, err
	}
	fs.locations.touched(p, &a)
	if s.Size != nil {
		if *s.Size == 0 {
			fs.kernel.rebase(&a)
		}
		fs.observe(&a, connection, true)
		fs.shadows.write(ino, nil, *s.Size, true)
		fs.supersedeLoss(ino, *s.Size, fsapi.MaxFileSize)
		fs.cache.dropContent(ino)
	}
	fs.cache.markDirty(ino)
	return a, nil
}

// Unlink implements vfs.FS.
func (fs *FS) Unlink(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	return fs.removeName(ctx, c, dir, name, func() error { return fs.session.Unlink(ctx, c, dir, name) })
}

// Rmdir implements vfs.FS.
func (fs *FS) Rmdir(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	return fs.removeName(ctx, c, dir, name, func() error { return fs.session.Rmdir(ctx, c, dir, name) })
}

// removeName runs call, which removes or replaces a name, and records that the name's inode has lost a link.
func (fs *FS) removeName(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, call func() error) error {
	old, lookupErr := fs.session.Lookup(ctx, c, dir, name) // served from the session's cache: the kernel has just looked it up
	if err := call(); err != nil {
		return err
	}
	if lookupErr == nil {
		fs.locations.unlinked(&old)
		if old.Nlink == 1 {
			fs.spool.noteUnlinked(&old)
			fs.supersedeLoss(old.Ino, 0, fsapi.MaxFileSize)
		}
		fs.cache.dropContent(old.Ino)
	}
	fs.cache.markDirty(dir)
	return nil
}

// Rename implements vfs.FS.
func (fs *FS) Rename(ctx context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	parent := fs.locations.find(ctx, toDir)
	moved, lookupErr := fs.session.Lookup(ctx, c, fromDir, from)
	rename := func() error { return fs.session.Rename(ctx, c, fromDir, from, toDir, to, flags) }
	if flags&vfs.RenameExchange == 0 {
		if err := fs.removeName(ctx, c, toDir, to, rename); err != nil {
			return err
		}
	} else {
		source := fs.locations.find(ctx, fromDir)
		other, lookupErr := fs.session.Lookup(ctx, c, toDir, to)
		if err := rename(); err != nil {
			return err
		}
		fs.cache.markDirty(toDir)
		if lookupErr == nil {
			fs.renamed(&other, source, from)
		}
	}
	if lookupErr == nil {
		fs.renamed(&moved, parent, to)
	}
	fs.cache.markDirty(fromDir)
	return nil
}

// renamed notes the new name of the inode that had the attributes a.
func (fs *FS) renamed(a *fsapi.Attr, parent *location, name string) {
	fs.locations.named(a, parent, name)
	fs.locations.touchedBlindly(a.Ino)
}

// Setxattr implements vfs.FS.
func (fs *FS) Setxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string, value []byte, flags vfs.XattrFlags) error {
	if name == vfs.CapabilityXattr || name == vfs.RetentionXattr { // a late write would remove the one, and fail for the other
		if err := fs.session.Unsaved.CommitInode(ctx, ino); err != nil {
			return err
		}
	}
	fs.locations.touchedBlindly(ino)
	return fs.session.Setxattr(ctx, c, ino, name, value, flags)
}

// Removexattr implements vfs.FS.
func (fs *FS) Removexattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) error {
	fs.locations.touchedBlindly(ino)
	return fs.session.Removexattr(ctx, c, ino, name)
}

// Syncfs implements vfs.FS.
func (fs *FS) Syncfs(ctx context.Context) error {
	defer fs.checkpoint()
	return fs.session.Syncfs(ctx)
}
