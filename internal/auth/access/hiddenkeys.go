package access

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// HidesKeys reports whether dir holds S3 keys that are not valid paths, and that the view's listing of it leaves out.
// It needs the right to list dir, with which S3 shows those keys.
func (v *View) HidesKeys(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino) (hides bool, err error) {
	d, path, _, err := v.beginInode(ctx, dir)
	if err != nil || !d.Confined() || dir >= fsapi.FirstVirtualIno || d.allow(path, true, ListBucket) != nil {
		return false, err
	}
	h, err := v.fs.OpenDir(ctx, d.cred(c), dir)
	if err != nil {
		return false, err
	}
	defer h.Close()
	err = h.ReadNames(ctx, s3Prefix, "", func(e fsapi.Dirent, _ []byte) bool {
		reserved := strings.HasPrefix(e.Name, s3Prefix)
		hides = reserved && e.Name != vfs.VersionsName && e.Name != vfs.UploadsName && !vfs.IsUploadTemp(e.Name)
		return reserved && !hides
	})
	return hides, err
}
