package httpdoor

import (
	"context"
	"errors"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Copier copies files and trees on the server. Within a volume, copies share their data with the source. Each
// file is copied in one consistent version, but a tree is not a snapshot. Copies keep hard links, ACLs and extended
// attributes, and their owners if the caller may set them.
type Copier struct {
	Cred     *fsapi.Cred
	From, To vfs.FS
	Flat     bool // copy directories without their entries
	Move     bool // the source is deleted afterwards, so a file that was renamed meanwhile must not be left out
	Sync     bool // sync each file; otherwise the caller must call vfs.FS.Syncfs

	// Admit, unless nil, may refuse the version of a file that is about to be copied.
	Admit func(*fsapi.Attr) error
	// Mark, unless nil, becomes the MoveXattr of the first directory that is made.
	Mark []byte
	// Omitted lists where the copy lacks S3 keys that are not valid paths. Only tokens reach those as files.
	Omitted []Omission

	copied  map[fsapi.Ino]copyOf // by source inode: with Move all, and otherwise those with hard links
	notKept map[string]bool
	path    []string // from the top of the copy to the present entry

	sharedFolder, inheritsACL bool // see inspectDestination
}

// Omission is an entry that was left out, or a directory of which some were.
type Omission struct {
	Path string // from the top of the copy, which is ""
	Err  error
}

// copyOf is the copy of a source inode.
type copyOf struct {
	ino   fsapi.Ino
	stamp int64 // of the source's content
}

// noteCopied keeps the first copy of an inode: if a later name has newer content, the move is not complete.
func (c *Copier) noteCopied(a *fsapi.Attr, made fsapi.Ino) {
	if _, again := c.copied[a.Ino]; again || !c.Move && (a.Nlink < 2 || a.Type == fsapi.TypeDirectory) {
		return
	}
	if c.copied == nil {
		c.copied = map[fsapi.Ino]copyOf{}
	}
	c.copied[a.Ino] = copyOf{made, a.ContentStamp()}
}

// HasCopied reports whether a successful Copy with Move has copied the source inode a, with its present content.
// It says nothing about the entries of a directory.
func (c *Copier) HasCopied(a *fsapi.Attr) bool {
	made, ok := c.copied[a.Ino]
	return ok && (a.Type != fsapi.TypeRegular || a.HasContent(made.stamp))
}

// Copy copies the entry e of the directory from to name in dir. The results are those of vfs.ReadEntry.
func (c *Copier) Copy(ctx context.Context, from fsapi.Ino, e *fsapi.Dirent, dir fsapi.Ino, name string) (removed bool, err error) {
	if err := c.inspectDestination(ctx, dir); err != nil {
		return false, err
	}
	return c.entry(ctx, from, e, dir, name)
}

func (c *Copier) entry(ctx context.Context, from fsapi.Ino, e *fsapi.Dirent, dir fsapi.Ino, name string) (removed bool, err error) {
	if e.Attr.Type == fsapi.TypeDirectory {
		return false, c.directory(ctx, &e.Attr, dir, name)
	}
	if c.HasCopied(&e.Attr) {
		if _, err := c.To.Link(ctx, c.Cred, c.copied[e.Attr.Ino].ino, dir, name); err == nil {
			return false, nil
		}
		c.noteLoss("hard links") // a cause that also prevents a copy is reported below
	}
	if e.Attr.Type == fsapi.TypeRegular {
		return c.file(ctx, from, e, dir, name)
	}
	return vfs.ReadEntry(ctx, c.From, c.Cred, from, e, func(a *fsapi.Attr) error { return c.node(ctx, a, dir, name) })
}

// node copies a symlink or a special file.
func (c *Copier) node(ctx context.Context, a *fsapi.Attr, dir fsapi.Ino, name string) error {
	n := vfs.NewNode{Type: a.Type, Mode: 0o600, Rdev: a.Rdev}
	s, err := c.describe(ctx, a)
	if err == nil && a.Type == fsapi.TypeSymlink {
		n = vfs.NewNode{Type: a.Type}
		n.Target, err = c.From.Readlink(ctx, a.Ino)
	}
	if err != nil {
		return err
	}
	made, err := c.To.Mknod(ctx, c.Cred, dir, name, n)
	if err != nil {
		return err
	}
	c.noteCopied(a, made.Ino)
	return c.finish(ctx, s, &made)
}

func (c *Copier) directory(ctx context.Context, a *fsapi.Attr, dir fsapi.Ino, name string) error {
	made, err := c.To.Mknod(ctx, c.Cred, dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o700})
	if err != nil {
		return nameRefused(name, err)
	}
	if c.Mark != nil {
		err, c.Mark = c.To.Setxattr(ctx, c.Cred, made.Ino, MoveXattr, c.Mark, 0), nil
	}
	if err == nil && !c.Flat {
		err = EachEntry(ctx, c.From, c.Cred, a.Ino, func(e *fsapi.Dirent) error { return c.member(ctx, a.Ino, e, made.Ino) })
		if hidesKeys(ctx, c.From, c.Cred, a.Ino) {
			c.Omitted = append(c.Omitted, Omission{strings.Join(c.path, "/"), errHiddenKeys})
		}
	}
	if err != nil {
		return err
	}
	s, err := c.describe(ctx, a)
	if err != nil {
		return err
	}
	c.noteCopied(a, made.Ino)
	return c.finish(ctx, s, &made)
}

// member copies an entry of a directory of the tree.
func (c *Copier) member(ctx context.Context, from fsapi.Ino, e *fsapi.Dirent, dir fsapi.Ino) error {
	if !IsContent(e.Name) {
		return nil
	}
	if ctx.Err() != nil {
		return contextError(ctx)
	}
	c.path = append(c.path, e.Name)
	defer func() { c.path = c.path[:len(c.path)-1] }()
	removed, err := c.entry(ctx, from, e, dir, e.Name)
	if errors.Is(err, errReservedName) {
		c.Omitted = append(c.Omitted, Omission{strings.Join(c.path, "/"), err})
		return nil
	}
	if removed && !c.Move {
		return nil
	}
	return err
}

var (
	errReservedName = fsapi.Errorf(fsapi.NotPermitted, "its name is an S3 key that is not a valid path: copy it with an S3 client")
	errHiddenKeys   = fsapi.Errorf(fsapi.NotPermitted, "the folder has S3 keys that are not valid paths, such as a//b: copy those with an S3 client")
)

// hidesKeys calls the method of that name of an access.View. After an error it returns true, since nothing is known.
func hidesKeys(ctx context.Context, fs vfs.FS, cred *fsapi.Cred, dir fsapi.Ino) bool {
	view, ok := fs.(interface {
		HidesKeys(context.Context, *fsapi.Cred, fsapi.Ino) (bool, error)
	})
	if !ok {
		return false
	}
	hides, err := view.HidesKeys(ctx, cred, dir)
	return hides || err != nil && !errors.Is(err, fsapi.Stale)
}

// nameRefused replaces the error of creating name by errReservedName, if that is the cause.
func nameRefused(name string, err error) error {
	if ReservedForS3(name) && refused(err) {
		return errReservedName
	}
	return err
}

// file copies one version of a file.
func (c *Copier) file(ctx context.Context, from fsapi.Ino, e *fsapi.Dirent, dir fsapi.Ino, name string) (removed bool, err error) {
	var dst vfs.File // reused by retries, because the caller may lack the permission to delete it
	var made fsapi.Attr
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
		s, err := c.describe(ctx, &a) // first, because users cannot read the attributes of a file that has been replaced
		if err != nil {
			return err
		}
		if dst != nil {
			err = dst.Truncate(ctx, 0)
		} else {
			made, dst, err = c.To.Create(ctx, c.Cred, dir, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600}, vfs.OpenWrite|vfs.OpenExcl)
		}
		if err != nil {
			return nameRefused(name, err)
		}
		if err = vfs.CopyContent(ctx, src, 0, dst, 0, a.Size); err == nil && c.Sync {
			err = dst.Sync(ctx, false)
		}
		if err != nil {
			return err
		}
		c.noteCopied(&a, made.Ino)
		return c.finish(ctx, s, &made)
	})
	if dst == nil {
		return removed, err
	}
	return false, errors.Join(err, dst.Close())
}

// IsContent reports whether a copy of a directory includes the entry name. Old versions and unfinished uploads stay
// with the original.
func IsContent(name string) bool {
	return name != vfs.VersionsName && name != vfs.UploadsName && !vfs.IsUploadTemp(name)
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
