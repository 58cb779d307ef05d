package local

import (
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// lockedText returns the vfs.LockedXattr of n. Its cost follows the number of locked files, not the size of the tree.
func (fs *FS) lockedText(ctx context.Context, c *fsapi.Cred, n *node) ([]byte, error) {
	ownDoor := vfs.DoorDisplayName(c.Door.Name)
	isForeign := func(l vfs.Lock) bool { return vfs.DoorDisplayName(l.Owner.Door) != ownDoor }
	for ino, locks := range fs.locks.Held() {
		if !slices.ContainsFunc(locks, isForeign) {
			continue
		}
		within := ino == n.ino
		if n.isDir() {
			err := fs.view(ctx, func(tx *meta.Tx) (err error) {
				within, err = hasNameBelow(tx, ino, n.ino)
				return err
			})
			if err != nil && !errors.Is(err, fsapi.Stale) { // a deleted file is in no directory
				return nil, err
			}
		}
		if within {
			return []byte{}, nil
		}
	}
	return nil, errNoAttr(n.ino, vfs.LockedXattr)
}

// hasNameBelow reports whether any hard link of a file is in the tree of top.
func hasNameBelow(tx *meta.Tx, file, top fsapi.Ino) (bool, error) {
	in, err := tx.Inode(file)
	if err != nil || in.Nlink == 0 {
		return false, err
	}
	dirs := []fsapi.Ino{in.Parent}
	err = tx.Links(file, func(dir fsapi.Ino, _ string) bool {
		dirs = append(dirs, dir)
		return true
	})
	if err != nil {
		return false, err
	}
	for _, dir := range dirs {
		if below, err := tx.IsAncestor(top, dir); err != nil || below {
			return below, err
		}
	}
	return false, nil
}
