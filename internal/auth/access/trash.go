package access

import (
	"context"
	"errors"
	slashpath "path"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/auth/iam"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Trash authorizes one principal's use of a volume's trash. An entry is accessible only with rights both at its
// current path and at the path and time of its deletion, so that neither a later share nor moving a directory
// reveals another user's deleted files. Trash is safe for concurrent use.
type Trash struct{ v *View }

// TrashOf returns the Trash of a view's principal and volume.
func TrashOf(v *View) Trash { return Trash{v} }

// Keeps returns the vfs.KeepsXattr of an inode that the principal has looked up, or "" if it cannot be read.
func (t Trash) Keeps(ctx context.Context, ino fsapi.Ino) string {
	value, _ := t.v.fs.Getxattr(ctx, fsapi.Root, ino, vfs.KeepsXattr) // a leader of an earlier release has none
	return string(value)
}

// Deleted is an entry of the trash.
type Deleted struct {
	Path string    // where a restore would put it; changes when an ancestor is moved
	Dir  fsapi.Ino // the directory that it was deleted from
	Attr *fsapi.Attr
	At   time.Time
	// IsName is true if the entry is one hard link of a file that had others. Last is then the trash entry of
	// the file's last link, or nil if the file still exists.
	IsName bool
	Last   *Deleted
}

// MayRestore checks that the principal may see an entry and restore it, to the path to unless that is empty.
// They need the rights to read and write at its path, both now and at the time of deletion. A user with a uid
// must also own the file.
func (t Trash) MayRestore(ctx context.Context, e *Deleted, to string) error {
	d, err := t.v.begin(ctx)
	if err == nil {
		err = d.allowAtCurrentPath(e)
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
	return d.allowAtDeletion(e, t.v.clean(to))
}

// Lock blocks the principal's links and renames during a restore, which can create hard links too. See
// decision.lockNames.
func (t Trash) Lock(ctx context.Context) (unlock func(), err error) {
	d, err := t.v.begin(ctx)
	if err != nil {
		return nil, err
	}
	return d.lockNames()
}

// Exposes reports whether restoring an entry along with its directory would let the principal read a file to
// which they had no rights when it was deleted.
func (t Trash) Exposes(ctx context.Context, e *Deleted) bool {
	d, err := t.v.begin(ctx)
	if err != nil {
		return true
	}
	d.cachedPath, d.cachedIno = t.v.clean(e.Path), e.Attr.Ino
	if err := d.allow(d.cachedPath, e.Attr.Type == fsapi.TypeDirectory, GetObject); err != nil {
		return !errors.Is(err, fsapi.Access) // a policy that denies it holds after the restore, too
	}
	return d.allowAtDeletion(e, d.cachedPath) != nil
}

func (d *decision) allowAtCurrentPath(e *Deleted) error {
	if d.Dir != 0 {
		return errNoHistory()
	}
	return d.mayUse(d.v.clean(e.Path), e.Attr)
}

// mayUse checks the rights to read and write an inode as if it were at a path: its own ACL and tags count, not those of
// a file that has the path now.
func (d *decision) mayUse(path string, a *fsapi.Attr) error {
	d.cachedPath, d.cachedIno = path, a.Ino
	return d.allow(path, a.Type == fsapi.TypeDirectory, GetObject, PutObject)
}

// allowAtDeletion checks that the user had the rights to an entry when it was deleted, and gains none by
// restoring it at to.
func (d *decision) allowAtDeletion(e *Deleted, to string) error {
	if d.User == nil {
		return nil
	}
	dir, err := vfs.PathAt(d.ctx, d.v.fs, e.Dir, e.At)
	if errors.Is(err, fsapi.NotExist) || errors.Is(err, fsapi.Stale) { // the path is unknown: use one that only a wildcard matches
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
	// The file outlived this name, so restoring the name amounts to creating a hard link.
	var from string
	if e.Last == nil {
		from, err = d.path(e.Attr.Ino)
	} else if from, err = d.v.clean(e.Last.Path), d.allowAtCurrentPath(e.Last); err == nil {
		err = d.allowAtDeletion(e.Last, from)
	}
	if err != nil {
		return err
	}
	return d.allowLink(from, to)
}

// MayPurge checks that a user may delete an entry permanently. It requires MayRestore, and MayPurgeAt for both
// the current path and the path at deletion, since the recipient of a share may have moved the directory.
func (t Trash) MayPurge(ctx context.Context, e *Deleted) error {
	isDir := e.Attr.Type == fsapi.TypeDirectory
	if err := t.MayPurgeAt(ctx, e.Path, isDir); err != nil {
		return err
	}
	dir, err := vfs.PathAt(ctx, t.v.fs, e.Dir, e.At)
	if err != nil {
		return err
	}
	if err := t.MayPurgeAt(ctx, dir+"/"+slashpath.Base(e.Path), isDir); err != nil {
		return err
	}
	return t.MayRestore(ctx, e, "")
}

// MayPurgeAt returns fsapi.Access unless path is in the user's own private folder and they may delete there. A
// share or another policy is not enough, because the trash protects the owner against other writers.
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
