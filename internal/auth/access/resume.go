package access

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A mount session survives reconnects and failovers. The functions in this file move its open files to a new
// View, and repeat its lost operations, without bypassing the view's checks.

// Adopt returns a wrapper of f that v checks from now on. f may come from any view of the volume, or from the
// volume itself. If v is nil, Adopt returns the unchecked file.
func Adopt(v *View, f vfs.File) vfs.File {
	path := LastPath(f)
	if checked, ok := f.(*file); ok {
		if checked.v == v {
			return f
		}
		f = checked.f
	}
	if v == nil {
		return f
	}
	return v.wrapFile(f, path)
}

// AdoptDir is like Adopt, for the open directory h of inode ino.
func AdoptDir(v *View, h vfs.Dir, ino fsapi.Ino) vfs.Dir {
	if checked, ok := h.(*directory); ok {
		h = checked.h
	}
	if v == nil {
		return h
	}
	return &directory{v: v, h: h, ino: ino}
}

// LastPath returns the path under which an open file was last checked, or "" if no check needed one.
func LastPath(f vfs.File) string {
	if checked, ok := f.(*file); ok {
		return *checked.path.Load()
	}
	return ""
}

// PathIn returns the LastPath that a file gets from its creation in dir, or "" if that is unknown or not needed. v may be nil.
func PathIn(ctx context.Context, v *View, dir fsapi.Ino, name string) string {
	if v == nil {
		return ""
	}
	if d, path, err := v.beginName(ctx, dir, name); err == nil && d.Confined() {
		return path
	}
	return ""
}

// Opener opens a file without checking its mode, as local.FS.Reopen does.
type Opener func(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error)

// Reopen reopens a file that the principal had open. path is its LastPath, which the caller must have
// authenticated. As for any open file, policies are checked on every read and write, and the mode is not.
func (v *View) Reopen(ctx context.Context, open Opener, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags, path string) (vfs.File, error) {
	d, err := v.begin(ctx)
	if err != nil {
		return nil, err
	}
	if a, err := v.fs.Getattr(ctx, ino); err == nil && a.Nlink > 1 && d.Confined() {
		_, _ = vfs.Walk(ctx, v, fsapi.Root, path, false) // makes the view remember this hard link, if it still exists
	}
	if d.User != nil { // for a token the caller chooses c, because replayed writes must not clear set-ID bits
		c = d.cred(c)
	}
	f, err := open(ctx, c, ino, flags)
	if err != nil {
		return nil, err
	}
	checked := v.wrapFile(f, path)
	if err := checked.allow(ctx, ""); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return checked, nil
}

// SetattrAgain repeats a change of size and times that a failover lost. The first call was checked
// against the mode of that time, so now it is enough to own the file or to be allowed to write it.
//
// If the file has lost its name since, findOpen is asked for a handle of it that the principal holds, or nil. The
// change is then checked under that handle's LastPath, as the writes before and after it are.
func (v *View) SetattrAgain(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr, findOpen func(fsapi.Ino) vfs.File) (fsapi.Attr, error) {
	d, err := v.begin(ctx)
	if err != nil {
		return fsapi.Attr{}, err
	}
	a, err := v.fs.Getattr(ctx, ino)
	if err != nil || a.Type != fsapi.TypeRegular || s.Mode != nil || s.Uid != nil || s.Gid != nil {
		return v.Setattr(ctx, c, ino, s)
	}
	if _, _, err = v.beginChecked(ctx, ino, PutObject); err != nil {
		if open, ok := findOpen(ino).(*file); ok {
			err = open.allow(ctx, PutObject)
		}
	}
	if err != nil {
		return fsapi.Attr{}, err
	}
	if d.User == nil {
		return v.fs.Setattr(ctx, c, ino, s)
	}
	c = d.cred(c)
	if a.Uid != c.Uid {
		if err := v.fs.Access(ctx, c, ino, 2); err != nil {
			return fsapi.Attr{}, err
		}
	}
	c.KernelChecked = true
	return v.fs.Setattr(ctx, c, ino, s)
}

// CachedResult implements vfs.FS. It checks only the credential: the paths of the request were checked when it was executed.
func (v *View) CachedResult(ctx context.Context, r fsapi.RequestID) (fsapi.Attr, error) {
	if _, err := v.grant(); err != nil {
		return fsapi.Attr{}, err
	}
	return v.fs.CachedResult(ctx, r)
}
