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
	m := fs.newMutation(ctx, &fsapi.Cred{}, vfs.OpMknod)
	defer m.close()
	return m.run(func(x *txOp) error {
		x.tx.IgnoreVolumeQuota()
		root, err := x.loadDir(fsapi.RootIno)
		if err != nil {
			return err
		}
		dir, err := x.lookupRaw(root, meta.LostAndFoundName)
		if err != nil {
			return err
		}
		if dir == nil {
			if dir, err = x.createInode(root, meta.LostAndFoundName, meta.NewInode{Type: fsapi.TypeDirectory, Mode: 0o700}); err != nil {
				return err
			}
			x.notifyCreate(root, meta.LostAndFoundName, dir)
		}
		in, err := x.createInode(dir, f.Name, meta.NewInode{Type: fsapi.TypeRegular, Mode: 0o600})
		if err != nil {
			return err
		}
		x.notifyCreate(dir, f.Name, in)
		return x.tx.FillLostFile(in, f)
	})
}
