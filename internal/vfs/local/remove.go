package local

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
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
	if needsDedup(c) {
		return fs.requests.runOnceNoAttr(ctx, c, func(c *fsapi.Cred) error { return fs.remove(ctx, c, dir, name, rmdir) })
	}
	d, err := fs.dirForChange(ctx, c, dir, name)
	if err != nil {
		return err
	}
	defer d.unpin()
	err = fs.retryAfterRecalls(ctx, c, func() error { return removePlain(ctx, fs, c, d, name, rmdir) })
	if errors.Is(err, errVersioned) {
		return removeVersioned(ctx, fs, c, dir, name, rmdir)
	}
	return err
}

// removePlain is remove where no version is concerned: errVersioned.
func removePlain(ctx context.Context, fs *FS, c *fsapi.Cred, d *node, name string, rmdir bool) error {
	dir := d.ino
	fs.gate.RLock()
	defer fs.gate.RUnlock()
	d.ns.Lock()
	defer d.ns.Unlock()
	n, err := fs.names.pinChildLocked(ctx, d, name)
	if err != nil {
		return err
	}
	defer n.unpin()
	if err := cmp.Or(fs.leases.check(ctx, n.ino), checkVersioned(ctx, fs, c, d, name, n)); err != nil {
		return err
	}
	if err := cmp.Or(fs.mayDelete(ctx, c, d, n), checkRemovedType(name, n.typ, rmdir)); err != nil {
		return err
	}
	n.ns.Lock()
	defer n.ns.Unlock()
	if err := fs.claims.check(c, n, fileUse{changes: true}); err != nil {
		return err
	}
	keep, err := fs.keep(n, false)
	if err != nil {
		return err
	}
	if keep == meta.KeepTrash && n.typ == fsapi.TypeRegular && strings.HasPrefix(name, fsapi.TempPrefix) && n.attr().Size == 0 {
		keep = fs.keepWhileOpen(n) // an upload that was given up: there is nothing to restore
	}
	var dirIn, in *meta.Inode
	seq, err := fs.update(func(tx *meta.Tx) (err error) {
		tx.SetCaller(c)
		tx.SetUser(c.Uid)
		tx.SetTime(c.Call.Preset.At)
		if dirIn, err = tx.Inode(dir); err != nil {
			return err
		}
		if in, err = n.loadForUpdate(tx); err != nil {
			return err
		}
		if rmdir {
			return tx.Rmdir(dirIn, name, in, keep)
		}
		return tx.Unlink(dirIn, name, in, keep)
	})
	if err != nil {
		return err
	}
	d.installDir(dirIn, seq)
	fs.names.uncacheEntry(d, name)
	fs.reclaimer.installUnlinked(n, in, keep, seq)
	fs.notify(fsapi.Change{Kind: fsapi.ChangeRemove, Ino: n.ino, Dir: dir, Name: name, Type: in.Type, Door: c.Door.Name})
	return nil
}

// checkRemovedType checks the type, which Linux's may_delete does after permissions.
func checkRemovedType(name string, t fsapi.FileType, rmdir bool) error {
	switch isDir := t == fsapi.TypeDirectory; {
	case isDir && !rmdir:
		return fsapi.Errorf(fsapi.IsDir, "%q is a directory", name)
	case !isDir && rmdir:
		return fsapi.Errorf(fsapi.NotDir, "%q is not a directory", name)
	}
	return nil
}

// keepOf says what becomes of n when a rename replaces it. REQUIRES n.ns, exclusively.
func (fs *FS) keepOf(n *node) (meta.Keep, error) { return fs.keep(n, true) }

// keep says what becomes of n when its last name goes. REQUIRES n.ns,
// exclusively, so that nobody opens it meanwhile.
func (fs *FS) keep(n *node, replaced bool) (meta.Keep, error) {
	class, err := fs.inherited.policyOf(fs.ctx, n)
	if err != nil {
		return 0, err
	}
	if class.Trash > 0 {
		if replaced {
			a := n.attr()
			fs.reclaimer.lingerInTrash(&a)
		}
		return meta.KeepTrash, nil
	}
	if replaced {
		fs.reclaimer.linger(n, fs.closeNode)
	}
	return fs.keepWhileOpen(n), nil
}

// keepWhileOpen is keep without a trash.
func (fs *FS) keepWhileOpen(n *node) meta.Keep {
	n.mu.RLock()
	defer n.mu.RUnlock()
	if n.opens > 0 || fs.reclaiming.Load() {
		return meta.KeepOrphan
	}
	return meta.KeepNone
}

// installUnlinked takes over what a transaction left of an inode that lost a name.
func (fs *reclaimer) installUnlinked(n *node, in *meta.Inode, keep meta.Keep, seq kv.Seq) {
	if in.Nlink > 0 || keep != meta.KeepNone {
		n.install(in, seq)
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.opens > 0 { // a directory
		n.installLocked(in, seq)
		return
	}
	fs.writeback.markDeletedLocked(n)
	if in.Used > 0 || in.Flags != 0 {
		fs.wakeReclaim()
	}
}
