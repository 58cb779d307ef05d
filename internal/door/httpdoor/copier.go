package httpdoor

import (
	"context"
	"errors"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Copier copies files and trees on the server. Within a volume, copies share their data with the source. Each
// file is copied in one consistent version, but a tree is not a snapshot.
type Copier struct {
	Cred     *fsapi.Cred
	From, To vfs.FS
	Flat     bool // copy directories without their entries
	Move     bool // the source is deleted afterwards, so a file that was renamed meanwhile must not be left out
	Sync     bool // sync each file; otherwise the caller must call vfs.FS.Syncfs

	// Admit, unless nil, may refuse the version of a file that is about to be copied.
	Admit func(*fsapi.Attr) error

	copied map[fsapi.Ino]int64 // the content stamp of each source inode; only with Move
}

func (c *Copier) noteCopied(a *fsapi.Attr) {
	if !c.Move {
		return
	}
	if c.copied == nil {
		c.copied = map[fsapi.Ino]int64{}
	}
	c.copied[a.Ino] = a.ContentStamp()
}

// HasCopied reports whether a successful Copy with Move has copied the source inode a, with its present content.
// It says nothing about the entries of a directory.
func (c *Copier) HasCopied(a *fsapi.Attr) bool {
	stamp, ok := c.copied[a.Ino]
	return ok && (a.Type != fsapi.TypeRegular || a.HasContent(stamp))
}

// Copy copies the entry e of the directory from to name in dir. The results are those of vfs.ReadEntry.
func (c *Copier) Copy(ctx context.Context, from fsapi.Ino, e *fsapi.Dirent, dir fsapi.Ino, name string) (removed bool, err error) {
	switch a := &e.Attr; a.Type {
	case fsapi.TypeRegular:
		return c.file(ctx, from, e, dir, name)
	case fsapi.TypeDirectory:
		c.noteCopied(a)
		return false, c.directory(ctx, a, dir, name)
	case fsapi.TypeSymlink:
		return vfs.ReadEntry(ctx, c.From, c.Cred, from, e, func(a *fsapi.Attr) error {
			c.noteCopied(a)
			target, err := c.From.Readlink(ctx, a.Ino)
			if err == nil {
				_, err = c.To.Mknod(ctx, c.Cred, dir, name, vfs.NewNode{Type: fsapi.TypeSymlink, Target: target})
			}
			return err
		})
	default:
		c.noteCopied(a)
		_, err = c.To.Mknod(ctx, c.Cred, dir, name, vfs.NewNode{Type: a.Type, Mode: a.Mode & 0o777, Rdev: a.Rdev})
		return false, err
	}
}

// finish gives a copy the mode and time of its source.
func (c *Copier) finish(ctx context.Context, a *fsapi.Attr, made fsapi.Ino) error {
	mode := a.Mode & 0o777
	_, err := c.To.Setattr(ctx, c.Cred, made, vfs.SetAttr{Mode: &mode, Mtime: &a.Mtime})
	return err
}

// shouldCopyXattr reports whether a copy inherits an extended attribute. Strake's own attributes are specific
// to one file, and those of S3 (owner, grants, policy) to one bucket or object.
func shouldCopyXattr(name string) bool {
	reserved := strings.HasPrefix(name, "user.strake.") || strings.HasPrefix(name, "user.s3.") || name == vfs.RetentionXattr
	return strings.HasPrefix(name, "user.") && !reserved
}

func (c *Copier) directory(ctx context.Context, a *fsapi.Attr, dir fsapi.Ino, name string) error {
	made, err := c.To.Mknod(ctx, c.Cred, dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o700})
	if err == nil && !c.Flat {
		err = EachEntry(ctx, c.From, c.Cred, a.Ino, func(e *fsapi.Dirent) error {
			if ReservedForS3(e.Name) || vfs.IsUploadTemp(e.Name) { // old versions stay with the original object
				return nil
			}
			if ctx.Err() != nil {
				return contextError(ctx)
			}
			removed, err := c.Copy(ctx, a.Ino, e, made.Ino, e.Name)
			if removed && !c.Move {
				return nil
			}
			return err
		})
	}
	if err == nil {
		err = CopyXattrs(ctx, c.From, c.Cred, a.Ino, c.To, made.Ino, shouldCopyXattr)
	}
	if err != nil {
		return err
	}
	return c.finish(ctx, a, made.Ino)
}

// file copies one version of a file.
func (c *Copier) file(ctx context.Context, from fsapi.Ino, e *fsapi.Dirent, dir fsapi.Ino, name string) (removed bool, err error) {
	var dst vfs.File // reused by retries, because the caller may lack the permission to delete it
	removed, err = vfs.ReadEntry(ctx, c.From, c.Cred, from, e, func(found *fsapi.Attr) error {
		src, a, err := OpenContent(ctx, c.From, c.Cred, found.Ino, vfs.OpenRead)
		if err != nil {
			return err
		}
		defer func() { _ = src.Close() }() // it was only read
		if c.Admit != nil {
			if err := c.Admit(&a); err != nil {
				return err
			}
		}
		if dst != nil {
			err = dst.Truncate(ctx, 0)
		} else {
			_, dst, err = c.To.Create(ctx, c.Cred, dir, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenWrite|vfs.OpenExcl)
		}
		if err != nil {
			return err
		}
		c.noteCopied(&a)
		return c.fill(ctx, src, &a, dst)
	})
	if dst == nil {
		return removed, err
	}
	return false, errors.Join(err, dst.Close())
}

// fill copies the content and metadata of src, whose attributes are a, to the empty file dst.
func (c *Copier) fill(ctx context.Context, src vfs.File, a *fsapi.Attr, dst vfs.File) error {
	// First, because users cannot read the attributes of a file that has been replaced.
	err := CopyXattrs(ctx, c.From, c.Cred, a.Ino, c.To, dst.Ino(), shouldCopyXattr)
	if err == nil {
		err = vfs.CopyContent(ctx, src, 0, dst, 0, a.Size)
	}
	if err == nil && c.Sync {
		err = dst.Sync(ctx, false)
	}
	if err != nil {
		return err
	}
	return c.finish(ctx, a, dst.Ino())
}

// ReservedForS3 reports whether name is reserved for the S3 door, which uses such names for old versions and for keys
// that are not valid paths. They are hidden from file managers, even if the credential allows access.
func ReservedForS3(name string) bool { return strings.HasPrefix(name, ".s3~") }

// EachEntry calls fn for each entry of dir except "." and "..", and stops at the first error. fn may modify the
// directory. Entries added or removed during the listing may be missed.
func EachEntry(ctx context.Context, fs vfs.FS, cred *fsapi.Cred, dir fsapi.Ino, fn func(e *fsapi.Dirent) error) error {
	const pageSize = 256
	dh, err := fs.OpenDir(ctx, cred, dir)
	if err != nil {
		return err
	}
	defer dh.Close()
	var page []fsapi.Dirent // grown as needed: a walk holds one for each level
	for cookie := uint64(0); ; {
		page = page[:0]
		err := dh.Read(ctx, cookie, true, func(e fsapi.Dirent) bool {
			page = append(page, e)
			return len(page) < pageSize
		})
		if err != nil || len(page) == 0 {
			return err
		}
		for i := range page {
			if n := page[i].Name; n == "." || n == ".." {
				continue
			}
			if err := fn(&page[i]); err != nil {
				return err
			}
		}
		cookie = page[len(page)-1].Cookie
	}
}
