package export

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A view judges a call by paths, which may have gone or left the export since a fsapi.RequestID was carried out. So the volume
// decides whether a refused call is a repeat.

// unlessRepeat returns the result of a call of the view, or the stored one if the view has refused a retransmission.
func (c *confined) unlessRepeat(ctx context.Context, who *fsapi.Cred, a fsapi.Attr, err error) (fsapi.Attr, error) {
	if k := fsapi.KindOf(err); k == fsapi.Stale || k == fsapi.NotExist || k == fsapi.Access {
		if stored, replayErr := c.CachedResult(ctx, who.Call.Request); replayErr == nil {
			return stored, nil
		}
	}
	return a, err
}

// unlessRepeated is unlessRepeat for a call without a result.
func (c *confined) unlessRepeated(ctx context.Context, who *fsapi.Cred, err error) error {
	_, err = c.unlessRepeat(ctx, who, fsapi.Attr{}, err)
	return err
}

// Mknod implements vfs.FS.
func (c *confined) Mknod(ctx context.Context, who *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) (fsapi.Attr, error) {
	a, err := c.View.Mknod(ctx, who, dir, name, n)
	return c.unlessRepeat(ctx, who, a, err)
}

// Link implements vfs.FS.
func (c *confined) Link(ctx context.Context, who *fsapi.Cred, ino, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	a, err := c.View.Link(ctx, who, ino, dir, name)
	return c.unlessRepeat(ctx, who, a, err)
}

// Unlink implements vfs.FS.
func (c *confined) Unlink(ctx context.Context, who *fsapi.Cred, dir fsapi.Ino, name string) error {
	return c.unlessRepeated(ctx, who, c.View.Unlink(ctx, who, dir, name))
}

// Rmdir implements vfs.FS.
func (c *confined) Rmdir(ctx context.Context, who *fsapi.Cred, dir fsapi.Ino, name string) error {
	return c.unlessRepeated(ctx, who, c.View.Rmdir(ctx, who, dir, name))
}

// Rename implements vfs.FS.
func (c *confined) Rename(ctx context.Context, who *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	return c.unlessRepeated(ctx, who, c.View.Rename(ctx, who, fromDir, from, toDir, to, flags))
}

// Setxattr implements vfs.FS.
func (c *confined) Setxattr(ctx context.Context, who *fsapi.Cred, ino fsapi.Ino, name string, value []byte, flags vfs.XattrFlags) error {
	return c.unlessRepeated(ctx, who, c.View.Setxattr(ctx, who, ino, name, value, flags))
}

// Removexattr implements vfs.FS.
func (c *confined) Removexattr(ctx context.Context, who *fsapi.Cred, ino fsapi.Ino, name string) error {
	return c.unlessRepeated(ctx, who, c.View.Removexattr(ctx, who, ino, name))
}
