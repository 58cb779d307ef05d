package offline

import (
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

func away(err error) bool { return err != nil && errors.Is(err, remote.ErrAway) }

// The mount point answers from memory if the server takes longer than promptTimeout, and from then on for slowPeriod:
// 'ls -l ~' asks several times, and a lost connection takes seconds to notice.
const (
	promptTimeout = 500 * time.Millisecond
	slowPeriod    = 2 * time.Second
)

// promptly makes a call about the mount point. It returns remote.ErrAway instead of waiting.
func promptly[T any](ctx context.Context, fs *FS, call func(context.Context) (T, error)) (v T, err error) {
	if time.Now().UnixNano() < fs.slowUntil.Load() {
		return v, remote.ErrAway
	}
	soon, cancel := context.WithTimeout(ctx, promptTimeout)
	defer cancel()
	if v, err = call(soon); err != nil && soon.Err() != nil && ctx.Err() == nil {
		fs.slowUntil.Store(time.Now().Add(slowPeriod).UnixNano())
		return v, remote.ErrAway
	}
	return v, err
}

// ask makes a call about an inode.
func ask[T any](ctx context.Context, fs *FS, ino fsapi.Ino, call func(context.Context) (T, error)) (T, error) {
	if ino == fsapi.RootIno {
		return promptly(ctx, fs, call)
	}
	fs.spool.await(ctx)
	return call(ctx)
}

// Statfs implements vfs.FS, as do the methods below.
func (fs *FS) Statfs(ctx context.Context, ino fsapi.Ino) (fsapi.StatFS, error) {
	s, err := promptly(ctx, fs, func(ctx context.Context) (fsapi.StatFS, error) { return fs.session.Statfs(ctx, ino) })
	fs.cache.mu.Lock()
	defer fs.cache.mu.Unlock()
	if away(err) {
		return fs.cache.top.StatFS, nil
	}
	if err == nil && ino == fsapi.RootIno {
		fs.cache.top.StatFS = s
	}
	return s, err
}

// Getattr implements vfs.FS.
func (fs *FS) Getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	a, err := ask(ctx, fs, ino, func(ctx context.Context) (fsapi.Attr, error) { return fs.session.Getattr(ctx, ino) })
	if n := fs.cached(err, ino); n != nil {
		return n.Attr, nil
	}
	fs.cache.observe(&a)
	return a, err
}

// cached returns the node that stands in for the answer to a call which has ended with err, or nil.
func (fs *FS) cached(err error, ino fsapi.Ino) *node {
	if !away(err) {
		return nil
	}
	return fs.cache.node(ino)
}

// Lookup implements vfs.FS.
func (fs *FS) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	fs.spool.await(ctx)
	a, err := fs.session.Lookup(ctx, c, dir, name)
	if away(err) {
		return fs.cache.lookup(dir, name)
	}
	fs.cache.observeLookup(dir, name, &a, err)
	return a, err
}

// Readlink implements vfs.FS.
func (fs *FS) Readlink(ctx context.Context, ino fsapi.Ino) (string, error) {
	target, err := fs.session.Readlink(ctx, ino)
	if n := fs.cached(err, ino); n != nil && n.Target != "" {
		return n.Target, nil
	}
	return target, err
}

// The cache has one extended attribute, which the kernel needs to check permissions.
const (
	accessACL  = "system.posix_acl_access"
	defaultACL = "system.posix_acl_default"
)

func errNoXattrs() error {
	return fsapi.Errorf(fsapi.NotSupported, "extended attributes are not kept for offline use")
}

// Getxattr implements vfs.FS.
func (fs *FS) Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	if name != accessACL && name != defaultACL && !isSecurityLabel(name) { // a program's own question is worth a wait
		v, err := fs.session.Getxattr(ctx, c, ino, name)
		if fs.cached(err, ino) != nil {
			return nil, errNoXattrs()
		}
		return v, err
	}
	v, err := ask(ctx, fs, ino, func(ctx context.Context) ([]byte, error) { return fs.session.Getxattr(ctx, c, ino, name) })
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
	names, err := ask(ctx, fs, ino, func(ctx context.Context) ([]string, error) { return fs.session.Listxattr(ctx, c, ino) })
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
	d, err := promptly(ctx, fs, open)
	if away(err) { // df(1) opens the mount point, and does not read it
		return &lateDir{open: open}, nil
	}
	return d, err
}

func (fs *FS) openDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	fs.spool.await(ctx)
	d, err := fs.session.OpenDir(ctx, c, ino)
	if away(err) {
		if l := fs.cache.listing(ino); l != nil {
			return l, nil
		}
	}
	return d, err
}

// Open implements vfs.FS.
func (fs *FS) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	if err := fs.spool.awaitFile(ctx, ino); err != nil {
		return nil, err
	}
	f := &file{fs: fs, cred: c, flags: flags}
	if flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 {
		f.place = fs.places.find(ctx, ino)
	}
	opened, err := fs.session.Open(ctx, c, ino, flags)
	if n := fs.cached(err, ino); n != nil && f.place == nil {
		if f.attr = n.Attr; f.cachedContent() != nil {
			return f, nil
		}
	}
	if err != nil {
		return nil, err
	}
	if f.setOpened(opened); flags&vfs.OpenTrunc != 0 {
		_ = f.changed(nil)
	}
	if fs.cache.observe(&f.attr); f.place != nil {
		fs.shadows.open(ctx, fs.session, c, &f.attr)
	}
	return f, nil
}

// prepare precedes a change of an inode, and returns its place.
func (fs *FS) prepare(ctx context.Context, ino fsapi.Ino) *place {
	fs.spool.await(ctx)
	return fs.places.find(ctx, ino)
}

// Create implements vfs.FS.
func (fs *FS) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	parent := fs.prepare(ctx, dir)
	if fs.spool.pending.Load() { // it may open a file that exists
		if old, missing := fs.session.Lookup(ctx, c, dir, name); missing == nil {
			if err := fs.spool.awaitFile(ctx, old.Ino); err != nil {
				return fsapi.Attr{}, nil, err
			}
		}
	}
	a, opened, err := fs.session.Create(ctx, c, dir, name, n, flags)
	if err != nil {
		return a, nil, err
	}
	f := &file{fs: fs, cred: c, flags: flags, place: fs.places.named(&a, parent, name)}
	f.setOpened(opened)
	_ = f.changed(nil)
	fs.shadows.open(ctx, fs.session, c, &a)
	fs.cache.outdate(dir)
	return a, f, nil
}

// Mknod implements vfs.FS.
func (fs *FS) Mknod(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) (fsapi.Attr, error) {
	parent := fs.prepare(ctx, dir)
	a, err := fs.session.Mknod(ctx, c, dir, name, n)
	if err == nil {
		fs.places.named(&a, parent, name)
		fs.cache.outdate(dir)
	}
	return a, err
}

// Link implements vfs.FS.
func (fs *FS) Link(ctx context.Context, c *fsapi.Cred, ino, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	parent := fs.prepare(ctx, dir)
	a, err := fs.session.Link(ctx, c, ino, dir, name)
	if err == nil {
		fs.places.named(&a, parent, name) // a program that saves by link(2) removes the other name next
		fs.cache.outdate(dir)
	}
	return a, err
}

// Setattr implements vfs.FS.
func (fs *FS) Setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (fsapi.Attr, error) {
	if err := fs.spool.awaitFile(ctx, ino); err != nil {
		return fsapi.Attr{}, err
	}
	p := fs.places.find(ctx, ino)
	a, err := fs.session.Setattr(ctx, c, ino, s)
	if err != nil {
		return a, err
	}
	if fs.places.touched(p, &a); s.Size != nil {
		fs.shadows.write(ino, nil, *s.Size, true)
		fs.cache.dropContent(ino)
	}
	fs.cache.outdate(ino)
	return a, nil
}

// Unlink implements vfs.FS.
func (fs *FS) Unlink(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	return fs.removing(ctx, c, dir, name, func() error { return fs.session.Unlink(ctx, c, dir, name) })
}

// Rmdir implements vfs.FS.
func (fs *FS) Rmdir(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	return fs.removing(ctx, c, dir, name, func() error { return fs.session.Rmdir(ctx, c, dir, name) })
}

// removing makes a call that takes a name from the inode which has it, if there is one.
func (fs *FS) removing(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, call func() error) error {
	fs.spool.await(ctx)
	old, missing := fs.session.Lookup(ctx, c, dir, name) // from memory, as the kernel has just asked
	if err := call(); err != nil {
		return err
	}
	if missing == nil {
		fs.places.unlinked(&old)
		fs.cache.dropContent(old.Ino)
	}
	fs.cache.outdate(dir)
	return nil
}

// Rename implements vfs.FS.
func (fs *FS) Rename(ctx context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	parent := fs.prepare(ctx, toDir)
	moved, missing := fs.session.Lookup(ctx, c, fromDir, from)
	if missing == nil && moved.Type == fsapi.TypeRegular { // a file that lacks writes must not replace a good one (D2)
		if err := fs.spool.flush(ctx, moved.Ino); err != nil {
			return err
		}
	}
	rename := func() error { return fs.session.Rename(ctx, c, fromDir, from, toDir, to, flags) }
	if flags&vfs.RenameExchange == 0 {
		if err := fs.removing(ctx, c, toDir, to, rename); err != nil {
			return err
		}
	} else {
		source := fs.places.find(ctx, fromDir)
		other, missing := fs.session.Lookup(ctx, c, toDir, to)
		if err := rename(); err != nil {
			return err
		}
		if fs.cache.outdate(toDir); missing == nil {
			fs.renamed(ctx, &other, source, from)
		}
	}
	if missing == nil {
		fs.renamed(ctx, &moved, parent, to)
	}
	fs.cache.outdate(fromDir)
	return nil
}

// renamed notes the new name of the inode that had the attributes a.
func (fs *FS) renamed(ctx context.Context, a *fsapi.Attr, parent *place, name string) {
	if p := fs.places.named(a, parent, name); fs.session.Unsaved.Has(a.Ino) {
		if now, err := fs.session.Getattr(ctx, a.Ino); err == nil {
			fs.places.touched(p, &now)
		}
	}
}

// Syncfs implements vfs.FS.
func (fs *FS) Syncfs(ctx context.Context) error {
	if err := fs.session.Syncfs(ctx); err != nil {
		return err
	}
	return fs.spool.flush(ctx, 0)
}
