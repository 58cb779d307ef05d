package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Admin is the identity that administrative requests act as.
var Admin = &fsapi.Cred{Door: fsapi.ParseDoor("admin")}

// Record reads the stored record of a volume of this group. An empty name means the default volume.
func (vs *Table) Record(ctx context.Context, name string) (meta.Volume, error) {
	name = cmp.Or(name, vs.o.Config.Volume.Name)
	return vs.o.Meta.VolumeByName(ctx, name)
}

// PathOf returns the path of an inode for messages, or "inode N" if it has none.
func (v *Volume) PathOf(ctx context.Context, ino fsapi.Ino) string {
	if ino == fsapi.RootIno {
		return "/"
	}
	if path, err := vfs.PathOf(ctx, v.Local, ino); err == nil {
		return path
	}
	return fmt.Sprintf("inode %d", ino)
}

// BucketSettings returns the S3 bucket configuration stored on a volume's root; empty if it has none, or that
// cannot be read.
func (vs *Table) BucketSettings(ctx context.Context, id fsapi.VolumeID) (settings []byte) {
	err := vs.o.Meta.View(ctx, id, func(tx *meta.Tx) (err error) {
		settings, err = tx.Xattr(fsapi.RootIno, vfs.BucketXattr)
		return err
	})
	if err != nil && !errors.Is(err, fsapi.NoAttr) {
		vs.o.Log.Warn("cannot read the S3 bucket configuration of a volume", "volume", id, "err", err)
	}
	return settings
}
