package access

import (
	"context"
	"path"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// FilterChange filters a change event for the principal, and returns false if the event must be withheld. A rename
// with only one visible side becomes a creation or a removal. Visibility depends on the current path of the
// event's directory.
func (v *View) FilterChange(ctx context.Context, c fsapi.Change) (fsapi.Change, bool) {
	if c.Dir == 0 {
		a, err := v.Getattr(ctx, c.Ino)
		return c, err == nil && a.Nlink > 0
	}
	to := v.Sees(ctx, c.Dir, c.Name, c.Type)
	if c.Kind != fsapi.ChangeRename {
		return c, to
	}
	return VisibleRename(c, v.Sees(ctx, c.FromDir, c.From, c.Type), to)
}

// VisibleRename returns a rename as it appears to somebody who sees its source, its target, both or neither.
func VisibleRename(c fsapi.Change, from, to bool) (fsapi.Change, bool) {
	switch {
	case from == to:
		return c, to
	case from:
		c.Kind, c.Dir, c.Name = fsapi.ChangeRemove, c.FromDir, c.From
	default:
		c.Kind = fsapi.ChangeCreate
	}
	c.FromDir, c.From = 0, ""
	return c, true
}

// ShownPath returns the path of name in the directory ino, or of ino itself if name is "". t is the type of
// that file. It returns "" if ino is gone or the path is not visible to the principal. Only the final path is
// checked: vfs.PathOf on a view would check every ancestor, at a cost that is quadratic in the depth.
func ShownPath(ctx context.Context, v *View, ino fsapi.Ino, name string, t fsapi.FileType) string {
	p, err := vfs.PathOf(ctx, v.fs, ino)
	if p = path.Join(p, name); err != nil || v.MayDescribe(ctx, p, t == fsapi.TypeDirectory) != nil {
		return ""
	}
	return p
}
