package access

import (
	"cmp"
	"context"
	"errors"
	slashpath "path"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Trash decides about the trash of a volume for one principal. Safe for concurrent use.
type Trash struct{ v *View }

// TrashOf is the trash as a view's principal may use it.
func TrashOf(v *View) Trash { return Trash{v} }

// Keeps returns the vfs.KeepsXattr of an inode that the principal has looked up, or "" if it cannot be read.
func (t Trash) Keeps(ctx context.Context, ino fsapi.Ino) string {
	value, _ := t.v.fs.Getxattr(ctx, fsapi.Root, ino, vfs.KeepsXattr) // a leader of an earlier release has none
	return string(value)
}

// Deleted is an entry of the trash.
type Deleted struct {
	Path string    // where it would come back to; that changes when a directory above it moves
	Dir  fsapi.Ino // that it was deleted from
	Attr *fsapi.Attr
	At   time.Time
	// IsName says that the file had other names. Last is then the entry of its last one; nil: it still has one.
	IsName bool
	Last   *Deleted
}

// MayRestore checks that the principal may know of an entry and put it back, or to another path if to is not empty.
// That takes the rights to read and to write at its path, now and where it was deleted, and of a user with a uid that
// they own it.
func (t Trash) MayRestore(ctx context.Context, e *Deleted, to string) error {
	d, err := t.v.begin(ctx)
	if err == nil {
		err = d.hasNow(e)
	}
	if err != nil {
		return err
	}
	if uid := d.cred(nil).Uid; uid != 0 && uid != e.Attr.Uid {
		return fsapi.Errorf(fsapi.Access, "%s belongs to another uid", e.Path)
	}
	if to == "" {
		to = e.Path
	}
	return d.had(e, t.v.clean(to))
}

// Lock keeps the principal's links and moves apart from a restore, which gives files names, too.
func (t Trash) Lock(ctx context.Context) (unlock func(), err error) {
	d, err := t.v.begin(ctx)
	if err != nil {
		return nil, err
	}
	return d.lockNames()
}

// Exposes reports whether an entry that came back with its directory would give the principal what MayRestore refuses.
func (t Trash) Exposes(ctx context.Context, e *Deleted) bool {
	d, err := t.v.begin(ctx)
	if err != nil {
		return true
	}
	d.at, d.ino = t.v.clean(e.Path), e.Attr.Ino
	if err := d.allow(d.at, e.Attr.Type == fsapi.TypeDirectory, GetObject); err != nil {
		return !errors.Is(err, fsapi.Access) // a policy that denies it holds after the restore, too
	}
	return d.had(e, d.at) != nil
}

func (d *decision) hasNow(e *Deleted) error {
	if d.Dir != 0 {
		return errNoPast()
	}
	return d.mayUse(d.v.clean(e.Path), e.Attr)
}

// mayUse checks the rights to read and write an inode as if it were at a path: its own ACL and tags count, not those of
// a file that has the path now.
func (d *decision) mayUse(path string, a *fsapi.Attr) error {
	d.at, d.ino = path, a.Ino
	return d.allow(path, a.Type == fsapi.TypeDirectory, GetObject, PutObject)
}

// had checks that the user had the rights to an entry when it was deleted, and gets no others by restoring it to a path.
func (d *decision) had(e *Deleted, to string) error {
	if d.User == nil {
		return nil
	}
	dir, err := vfs.PathAt(d.ctx, d.v.fs, e.Dir, e.At)
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale) { // only rights to everything reach such a path
		dir, err = "/\x00", nil
	}
	if err != nil {
		return err
	}
	then, err := d.asOf(e.At)
	if err == nil {
		err = then.mayUse(dir+"/"+slashpath.Base(e.Path), e.Attr)
	}
	if err != nil || !e.IsName {
		return err
	}
	// The file has lived on under another name, and gets this one as by a link.
	var from string
	if e.Last == nil {
		from, err = d.path(e.Attr.Ino)
	} else if from, err = d.v.clean(e.Last.Path), d.hasNow(e.Last); err == nil {
		err = d.had(e.Last, from)
	}
	if err != nil {
		return err
	}
	return d.link(from, to)
}

// MayPurge checks that a user may delete an entry for good. That takes MayRestore, and MayPurgeAt both at its path and
// where it was deleted: the recipient of a share may have moved its directory since.
func (t Trash) MayPurge(ctx context.Context, e *Deleted) error {
	isDir := e.Attr.Type == fsapi.TypeDirectory
	if err := t.MayPurgeAt(ctx, e.Path, isDir); err != nil {
		return err
	}
	dir, err := vfs.PathAt(ctx, t.v.fs, e.Dir, e.At)
	if err != nil {
		return err
	}
	return cmp.Or(t.MayPurgeAt(ctx, dir+"/"+slashpath.Base(e.Path), isDir), t.MayRestore(ctx, e, ""))
}

// MayPurgeAt checks that a user may delete at a path, in their own private folder. A share or another policy is not
// enough to purge, because the trash is the owner's protection against those who may write. fsapi.Access.
func (t Trash) MayPurgeAt(ctx context.Context, path string, dir bool) error {
	v := t.v
	d, err := v.begin(ctx)
	if err != nil {
		return err
	}
	if path = v.clean(path); d.User == nil || !v.checker.isDefault(v.volume) || !InHome(d.User, v.checker.Place(v.volume, path, dir)) {
		return fsapi.Errorf(fsapi.Access, "you can empty the trash only of what was inside your private folder: ask the folder's owner, or an administrator")
	}
	return d.allow(path, dir, DeleteObject)
}

// InHome reports whether a place lies below the private folder of a user.
func InHome(who *iam.Identity, p Place) bool {
	home, ok := who.Home()
	return ok && p.Bucket == home.Bucket && strings.HasPrefix(p.Key, home.Prefix())
}
