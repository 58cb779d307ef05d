package local

import (
	"context"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// AddLostFile is meta.Store.AddLostFile for an open volume: it updates the caches and notifies the watchers. The file
// inherits no ACL and no retention, since its owner is unknown. It returns fsapi.ReadOnly while the volume is frozen. Safe for
// concurrent use.
func (fs *FS) AddLostFile(ctx context.Context, f meta.LostFile) error {
	if fs.closed.Load() {
		return fs.errClosed()
	}
	fill := func(tx *meta.Tx, in *meta.Inode) error { return tx.FillLostFile(in, f) }
	owner := fs.o.Meta.ServerUser()
	return fs.createLost(ctx, []string{meta.LostAndFoundName}, f.Name, meta.NewInode{Type: fsapi.TypeRegular, Mode: 0o600, Uid: owner.Uid, Gid: owner.Gid}, fill)
}

// createLost creates a file, and the directories above it that are missing, and calls fill in the same transaction.
func (fs *FS) createLost(ctx context.Context, dirs []string, name string, file meta.NewInode, fill func(*meta.Tx, *meta.Inode) error) error {
	m := fs.newMutation(ctx, &fsapi.Cred{}, vfs.OpMknod)
	defer m.close()
	return m.run(func(x *txOp) error {
		x.tx.IgnoreVolumeQuota()
		parent, err := x.loadDir(fsapi.RootIno)
		if err != nil {
			return err
		}
		for _, name := range dirs {
			if parent, err = x.ensureLostDir(parent, name); err != nil {
				return err
			}
		}
		in, err := x.createInode(parent, name, file)
		if err != nil {
			return err
		}
		x.notifyCreate(parent, name, in)
		return fill(x.tx, in)
	})
}

func (x *txOp) ensureLostDir(parent *meta.Inode, name string) (*meta.Inode, error) {
	dir, err := x.lookupRaw(parent, name)
	if err != nil || dir != nil {
		return dir, err
	}
	owner := x.m.fs.o.Meta.ServerUser()
	if dir, err = x.createInode(parent, name, meta.NewInode{Type: fsapi.TypeDirectory, Mode: 0o700, Uid: owner.Uid, Gid: owner.Gid}); err != nil {
		return nil, err
	}
	x.notifyCreate(parent, name, dir)
	return dir, nil
}
