package export

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A view authorizes a call by its paths. When a client retransmits a call that was already executed, those
// paths may be gone or outside the export, and the view would refuse a call that in fact succeeded. After a
// refusal, the methods in this file therefore look for the call's fsapi.RequestID in the volume's reply cache.

// orCachedResult returns a and err, or the cached result if the view has refused a retransmission.
func (c *confined) orCachedResult(ctx context.Context, who *fsapi.Cred, a fsapi.Attr, err error) (fsapi.Attr, error) {
	if k := fsapi.KindOf(err); k == fsapi.Stale || k == fsapi.NotExist || k == fsapi.Access {
		if stored, replayErr := c.CachedResult(ctx, who.Call.Request); replayErr == nil {
			return stored, nil
		}
	}
	return a, err
}

// orCachedSuccess is orCachedResult for a call that returns only an error.
func (c *confined) orCachedSuccess(ctx context.Context, who *fsapi.Cred, err error) error {
	_, err = c.orCachedResult(ctx, who, fsapi.Attr{}, err)
	return err
}

// Mknod implements vfs.FS.
func (c *confined) Mknod(ctx context.Context, who *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) (fsapi.Attr, error) {
	a, err := c.View.Mknod(ctx, who, dir, name, n)
	return c.orCachedResult(ctx, who, a, err)
}

// Link implements vfs.FS.
func (c *confined) Link(ctx context.Context, who *fsapi.Cred, ino, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	a, err := c.View.Link(ctx, who, ino, dir, name)
	return c.orCachedResult(ctx, who, a, err)
}

// Unlink implements vfs.FS.
func (c *confined) Unlink(ctx context.Context, who *fsapi.Cred, dir fsapi.Ino, name string) error {
	return c.orCachedSuccess(ctx, who, c.View.Unlink(ctx, who, dir, name))
}

// Rmdir implements vfs.FS.
func (c *confined) Rmdir(ctx context.Context, who *fsapi.Cred, dir fsapi.Ino, name string) error {
	return c.orCachedSuccess(ctx, who, c.View.Rmdir(ctx, who, dir, name))
}

// Rename implements vfs.FS.
func (c *confined) Rename(ctx context.Context, who *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	return c.orCachedSuccess(ctx, who, c.View.Rename(ctx, who, fromDir, from, toDir, to, flags))
}

// Setxattr implements vfs.FS.
func (c *confined) Setxattr(ctx context.Context, who *fsapi.Cred, ino fsapi.Ino, name string, value []byte, flags vfs.XattrFlags) error {
	return c.orCachedSuccess(ctx, who, c.View.Setxattr(ctx, who, ino, name, value, flags))
}

// Removexattr implements vfs.FS.
func (c *confined) Removexattr(ctx context.Context, who *fsapi.Cred, ino fsapi.Ino, name string) error {
	return c.orCachedSuccess(ctx, who, c.View.Removexattr(ctx, who, ino, name))
}
