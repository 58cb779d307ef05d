package access

import (
	"context"
	"path"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Shown is a change as the principal may be told of it; false: not at all. A rename of which it sees
// one side is a creation or a removal. Changes are judged by where their directory is now.
func (v *View) Shown(ctx context.Context, c fsapi.Change) (fsapi.Change, bool) {
	if c.Dir == 0 {
		a, err := v.Getattr(ctx, c.Ino)
		return c, err == nil && a.Nlink > 0
	}
	to := v.Sees(ctx, c.Dir, c.Name, c.Type)
	if c.Kind != fsapi.ChangeRename {
		return c, to
	}
	switch from := v.Sees(ctx, c.FromDir, c.From, c.Type); {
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

// ShownPath returns the path of a name in the directory ino or, if name is "", of ino itself; t is the type of that file.
// It returns "" if ino is gone, or the principal may not be told of the path. It checks only the result: vfs.PathOf of a
// view checks each directory on the way, at a cost that grows with the square of the depth.
func ShownPath(ctx context.Context, v *View, ino fsapi.Ino, name string, t fsapi.FileType) string {
	p, err := vfs.PathOf(ctx, v.fs, ino)
	if p = path.Join(p, name); err != nil || v.MayDescribe(ctx, p, t == fsapi.TypeDirectory) != nil {
		return ""
	}
	return p
}
