package local

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/shell"
	"github.com/strakefs/strake/internal/vfs"
)

// restoreTarget resolves the destination of a trash entry, and restores or creates its missing parent directories.
// It rejects a directory that replaced a trashed parent if that could expose the entry to more users.
type restoreTarget struct {
	fs    *FS
	c     *fsapi.Cred
	entry *TrashEntry

	quotas []fsapi.Ino // the parents that resolve has restored with a quota, which does not limit this restore
}

// resolve returns the directory, name and full path of the destination to; "" means the entry's original path.
func (t *restoreTarget) resolve(ctx context.Context, to string) (dir fsapi.Ino, name, at string, err error) {
	if to == "" {
		dir, err = t.restoreParent(ctx, t.entry.Parent, 0)
		return dir, t.entry.Name, cleanPath(t.entry.Path), err
	}
	names := splitPath(to)
	if len(names) == 0 {
		return 0, "", "", fsapi.Errorf(fsapi.Invalid, "%q is not a valid restore target: give the full new path", to)
	}
	dir = fsapi.RootIno
	for _, n := range names[:len(names)-1] {
		if dir, err = t.ensureDir(ctx, dir, n); err != nil {
			return 0, "", "", err
		}
	}
	return dir, names[len(names)-1], cleanPath(to), nil
}

// ensureDir looks up a subdirectory. It creates a missing one with mode 0700, for the entry's owner.
func (t *restoreTarget) ensureDir(ctx context.Context, dir fsapi.Ino, name string) (fsapi.Ino, error) {
	a, err := t.fs.Lookup(ctx, t.c, dir, name)
	if fsapi.KindOf(err) != fsapi.NotExist {
		return a.Ino, err
	}
	if a, err = t.fs.Mknod(ctx, t.c, dir, name, vfs.NewNode{Type: fsapi.TypeDirectory, Mode: 0o700}); err != nil {
		return 0, err
	}
	if own := t.entry.Attr; t.c.Uid == 0 && (own.Uid != a.Uid || own.Gid != a.Gid) {
		_, err = t.fs.Setattr(ctx, t.c, a.Ino, vfs.SetAttr{Uid: &own.Uid, Gid: &own.Gid})
	}
	return a.Ino, err
}

// restoreParent returns the entry's former ancestor ino, or the directory that now has its path. A trashed ancestor is
// restored empty; an expired one is replaced by /#INO.
func (t *restoreTarget) restoreParent(ctx context.Context, ino fsapi.Ino, depth int) (fsapi.Ino, error) {
	fs := t.fs
	n, err := fs.names.pinNode(ctx, ino)
	if fsapi.KindOf(err) == fsapi.Stale || ino == 0 {
		return t.ensureDir(ctx, fsapi.RootIno, fmt.Sprintf("#%d", ino))
	}
	if err != nil {
		return 0, err
	}
	deleted, trashed := n.attr(), n.flags()&meta.Trashed != 0
	n.unpin()
	if !trashed {
		return ino, nil
	}
	if depth == maxRestoredParents {
		return 0, fsapi.Errorf(fsapi.Corrupt, "inode %d was more than %d directories deep; name a place to restore it to", t.entry.Ino, maxRestoredParents)
	}
	d, err := fs.TrashEntry(ctx, ino)
	if err != nil {
		return 0, err
	}
	parent, err := t.restoreParent(ctx, d.Parent, depth+1)
	if err != nil {
		return 0, err
	}
	current, err := fs.Lookup(ctx, t.c, parent, d.Name)
	switch {
	case fsapi.KindOf(err) == fsapi.NotExist:
		if d.Quota != (meta.Quota{}) {
			t.quotas = append(t.quotas, ino)
		}
		return ino, fs.relinkEntry(ctx, t.c, d, parent, d.Name, relinkOptions{restoredQuotas: t.quotas})
	case err != nil:
		return 0, err
	case current.Type != fsapi.TypeDirectory:
		return 0, fsapi.Errorf(fsapi.Exist, "/%s is a %s now, and was a directory; restore to another place: strake trash restore %d PATH", d.Path, typeText(current.Type), t.entry.Ino)
	}
	var exposes bool
	err = fs.view(ctx, func(tx *meta.Tx) (err error) {
		exposes, err = mayAdmitMore(tx, &current, &deleted)
		return err
	})
	if err == nil && exposes {
		return 0, fsapi.Errorf(fsapi.Exist, "/%s is another directory now, which more people may enter than the one that was deleted; if that is right, name the place: strake trash restore %d %s",
			d.Path, t.entry.Ino, shell.Quote("/"+t.entry.Path))
	}
	return current.Ino, err
}

// mayAdmitMore reports whether some user might list or search the directory current, but not deleted. The members of
// groups are unknown, so with another owner, group or ACL it accepts only the access that all users had.
func mayAdmitMore(tx *meta.Tx, current, deleted *fsapi.Attr) (bool, error) {
	currentACLs, errCurrent := readACLs(tx, current.Ino)
	deletedACLs, errDeleted := readACLs(tx, deleted.Ino)
	if err := cmp.Or(errCurrent, errDeleted); err != nil {
		return false, err
	}
	public := deleted.Mode & (deleted.Mode >> 3)
	for _, e := range deletedACLs.access {
		public &= uint32(e.Perm)
	}
	restricted := (mayRead | mayExec) &^ public
	switch {
	case current.Uid != deleted.Uid && current.Uid != 0: // an owner can change the mode
		return restricted != 0, nil
	case current.Gid != deleted.Gid || !slices.Equal(currentACLs.access, deletedACLs.access):
		return (current.Mode|current.Mode>>3)&restricted != 0, nil // the group bits are the mask of an ACL
	}
	return current.Mode&0o055&^deleted.Mode != 0, nil
}

// maxRestoredParents is how many deleted directories are restored above an entry.
const maxRestoredParents = 4096

// checkUnused returns fsapi.Exist if the destination exists.
func (t *restoreTarget) checkUnused(ctx context.Context, dir fsapi.Ino, name, at string) error {
	a, err := t.fs.Lookup(ctx, t.c, dir, name)
	if fsapi.KindOf(err) == fsapi.NotExist {
		return nil
	}
	if err != nil {
		return err
	}
	ext := extension(t.entry, name)
	return fsapi.Errorf(fsapi.Exist, "there is a %s at %s, and nothing was changed: move it away, or restore to another place: strake trash restore %d %s",
		typeText(a.Type), at, t.entry.Ino, shell.Quote(strings.TrimSuffix(at, ext)+"-restored"+ext))
}

func typeText(t fsapi.FileType) string {
	switch t {
	case fsapi.TypeDirectory:
		return "directory"
	case fsapi.TypeRegular:
		return "file"
	case fsapi.TypeSymlink:
		return "symlink"
	}
	return "special file"
}
