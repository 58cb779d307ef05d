package webdav

import (
	"context"
	"errors"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/httpdoor"
	"github.com/strakefs/strake/internal/vfs"
)

// copier copies trees. Within a volume the copies share the content of files.
type copier struct {
	ctx      context.Context
	from, to vfs.FS
	flat     bool // directories without what is in them
	move     bool // the source is deleted afterwards, so a file that was renamed meanwhile must not be left out
	sync     bool // files are durable when they are copied, not only after vfs.FS.Syncfs

	// admit, unless nil, may refuse the version of a file that is about to be copied.
	admit func(*fsapi.Attr) error
}

// copy makes name in dir a copy of the entry e of the directory from. The results are those of vfs.ReadEntry.
func (c *copier) copy(from fsapi.Ino, e *fsapi.Dirent, dir fsapi.Ino, name string) (removed bool, err error) {
	switch a := &e.Attr; a.Type {
	case fsapi.TypeRegular:
		return c.file(from, e, dir, name)
	case fsapi.TypeDirectory:
		return false, c.directory(a, dir, name)
	case fsapi.TypeSymlink:
		return vfs.ReadEntry(c.ctx, c.from, cred, from, e, func(a *fsapi.Attr) error {
			target, err := c.from.Readlink(c.ctx, a.Ino)
			if err == nil {
				_, err = c.to.Mknod(c.ctx, cred, dir, name, vfs.NewNode{Type: fsapi.TypeSymlink, Target: target})
			}
			return err
		})
	default:
		_, err = c.to.Mknod(c.ctx, cred, dir, name, vfs.NewNode{Type: a.Type, Mode: a.Mode & 0o777, Rdev: a.Rdev})
		return false, err
	}
}

// finish gives a copy the mode and time of its source.
func (c *copier) finish(a *fsapi.Attr, made fsapi.Ino) error {
	mode := a.Mode & 0o777
	_, err := c.to.Setattr(c.ctx, cred, made, vfs.SetAttr{Mode: &mode, Mtime: &a.Mtime})
	return err
}

// copied reports whether a copy gets an extended attribute. What Strake itself goes by
// belongs to one file, and what S3 keeps to one bucket or object: its owner, its grants,
// its policy.
func copied(name string) bool {
	return strings.HasPrefix(name, "user.") && !strings.HasPrefix(name, "user.strake.") && !strings.HasPrefix(name, "user.s3.") && name != vfs.RetentionXattr
}

func (c *copier) directory(a *fsapi.Attr, dir fsapi.Ino, name string) error {
	made, err := c.to.Mknod(c.ctx, cred, dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o700})
	if err == nil && !c.flat {
		err = members(c.ctx, c.from, a.Ino, func(e *fsapi.Dirent) error {
			if ofS3(e.Name) || vfs.IsUploadTemp(e.Name) { // versions belong to the object that they are of
				return nil
			}
			removed, err := c.copy(a.Ino, e, made.Ino, e.Name)
			if removed && !c.move {
				return nil
			}
			return err
		})
	}
	if err == nil {
		err = httpdoor.CopyXattrs(c.ctx, c.from, cred, a.Ino, c.to, made.Ino, copied)
	}
	if err != nil {
		return err
	}
	return c.finish(a, made.Ino)
}

// file copies one version of a file.
func (c *copier) file(from fsapi.Ino, e *fsapi.Dirent, dir fsapi.Ino, name string) (removed bool, err error) {
	var dst vfs.File // further attempts use it again: the caller may have no right to delete it
	removed, err = vfs.ReadEntry(c.ctx, c.from, cred, from, e, func(found *fsapi.Attr) error {
		src, a, err := httpdoor.OpenContent(c.ctx, c.from, cred, found.Ino, vfs.OpenRead)
		if err != nil {
			return err
		}
		defer release(src)
		if c.admit != nil {
			if err := c.admit(&a); err != nil {
				return err
			}
		}
		if dst != nil {
			err = dst.Truncate(c.ctx, 0)
		} else {
			_, dst, err = c.to.Create(c.ctx, cred, dir, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenWrite|vfs.OpenExcl)
		}
		if err != nil {
			return err
		}
		return c.fill(src, &a, dst)
	})
	if dst == nil {
		return removed, err
	}
	return false, errors.Join(err, dst.Close())
}

// fill makes an empty file a copy of src, whose attributes a is.
func (c *copier) fill(src vfs.File, a *fsapi.Attr, dst vfs.File) error {
	// First, because users cannot read the attributes of a file that has been replaced.
	err := httpdoor.CopyXattrs(c.ctx, c.from, cred, a.Ino, c.to, dst.Ino(), copied)
	if err == nil {
		err = vfs.CopyContent(c.ctx, src, 0, dst, 0, a.Size)
	}
	if err == nil && c.sync {
		err = dst.Sync(c.ctx, false)
	}
	if err != nil {
		return err
	}
	return c.finish(a, dst.Ino())
}
