package local

import (
	"context"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Unlink implements vfs.FS.
func (fs *FS) Unlink(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	return fs.remove(ctx, c, dir, name, false)
}

// Rmdir implements vfs.FS.
func (fs *FS) Rmdir(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	return fs.remove(ctx, c, dir, name, true)
}

func (fs *FS) remove(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, rmdir bool) error {
	if hasRequestID(c) {
		return fs.requests.runOnceNoAttr(ctx, c, func(c *fsapi.Cred) error { return fs.remove(ctx, c, dir, name, rmdir) })
	}
	d, err := fs.dirForChange(ctx, c, dir, name)
	if err != nil {
		return err
	}
	defer d.unpin()
	m := fs.newMutation(ctx, c, vfs.OpRemove)
	defer m.close()
	n, err := m.guessChild(d, name)
	if err != nil {
		return err
	}
	m.willChange(d, n)
	return m.run(func(x *txOp) error {
		x.tx.SetTime(c.Call.Preset.At)
		parent, in, err := x.lookupExisting(dir, name)
		if err != nil {
			return err
		}
		return x.remove(parent, name, in, rmdir)
	})
}

// remove implements unlink(2) and rmdir(2). Like Linux's may_delete, it checks permissions before the type.
func (x *txOp) remove(dir *meta.Inode, name string, in *meta.Inode, rmdir bool) error {
	if err := x.mayDelete(dir, in); err != nil {
		return err
	}
	switch isDir := in.Type == fsapi.TypeDirectory; {
	case isDir && !rmdir:
		return fsapi.Errorf(fsapi.IsDir, "%q is a directory", name)
	case !isDir && rmdir:
		return fsapi.Errorf(fsapi.NotDir, "%q is not a directory", name)
	}
	return x.versions.remove(dir, name, in) // ends in unlink, unless the inode becomes a noncurrent S3 version
}

// unlink removes an entry, without regard to permissions and versioning.
func (x *txOp) unlink(dir *meta.Inode, name string, in *meta.Inode) error {
	keep, err := x.chooseKeep(dir, name, in)
	if err != nil {
		return err
	}
	x.notify(fsapi.Change{Kind: fsapi.ChangeRemove, Ino: in.Ino, Dir: dir.Ino, Name: name, Type: in.Type})
	if in.Type == fsapi.TypeDirectory {
		return x.tx.Rmdir(dir, name, in, keep)
	}
	return x.tx.Unlink(dir, name, in, keep)
}

// chooseKeep decides what becomes of an inode if name is its last link: it goes to the trash, stays as an orphan while
// it is open, or is deleted. A file that is replaced also lingers (linger.go). The policy of that name decides, not that
// of the primary one, and a file stays in the trash as long as any of its names does.
func (x *txOp) chooseKeep(dir *meta.Inode, name string, in *meta.Inode) (meta.UnlinkMode, error) {
	p, err := meta.PolicyAt(x.tx, dir.Ino, in)
	if err != nil {
		return 0, err
	}
	if p.Trash <= 0 && in.Nlink == 1 {
		if p.Trash, err = meta.KeptForLinks(x.tx, in); err != nil {
			return 0, err
		}
	}
	upload, err := x.isUpload(dir, name, in)
	if err != nil {
		return 0, err
	}
	fs, u := x.m.fs, x.m.use(in.Ino)
	u.replaced = x.op.Kind == vfs.OpRename || x.op.Kind == vfs.OpPut
	meta.SetReplacing(x.tx, u.replaced && in.Type != fsapi.TypeDirectory)
	u.keep = meta.UnlinkDelete
	switch {
	case p.Trash > 0 && !upload && in.Ino != x.purgedIno:
		u.keep, err = meta.UnlinkToTrash, x.chargeTrash(u, in)
	case !u.created && u.tryLock(): // now nobody can open it
		u.n.mu.RLock()
		if u.n.opens > 0 || x.m.lingers(u) || fs.reclaiming.Load() { // in the grace period, a session may still reopen it
			u.keep = meta.UnlinkToOrphan
		}
		u.n.mu.RUnlock()
	}
	return u.keep, err
}
