package export

import (
	"context"
	"errors"
	slashpath "path"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Volumes finds volumes.
type Volumes interface {
	// Numbered finds a volume by its number, which no other ever has: fsapi.NotExist.
	Numbered(id fsapi.VolumeID) (vfs.FS, error)
	// Number is that of a volume; "" is the default one. fsapi.NotExist.
	Number(name string) (fsapi.VolumeID, error)
}

// Clean is a path as exports have it: with a slash before each name, and nowhere else.
func Clean(path string) string { return slashpath.Clean("/" + path) }

// Find is the directory that a client asks for by a clean path, which the export covers. Links
// are followed on the way to what is exported, and not below it, where clients make them:
// fsapi.NotDir.
func (x *Rule) Find(ctx context.Context, in Volumes, path string) (volume fsapi.VolumeID, a fsapi.Attr, err error) {
	fs, volume, from, err := volumeOf(ctx, in, path)
	if err != nil {
		return 0, a, err
	}
	exported := x.Path[min(from, len(x.Path)):]
	if a, err = vfs.Walk(ctx, fs, fsapi.Root, exported, true); err != nil {
		return 0, a, err
	}
	for name := range strings.FieldsFuncSeq(path[from+len(exported):], func(r rune) bool { return r == '/' }) {
		if name, err = vfs.NormalizedName(ctx, fs, a.Ino, name); err != nil {
			return 0, a, err
		}
		if a, err = fs.Lookup(ctx, fsapi.Root, a.Ino, name); err != nil {
			return 0, a, err
		}
	}
	if a.Type != fsapi.TypeDirectory {
		return 0, a, fsapi.Errorf(fsapi.NotDir, "%s is not a directory", path)
	}
	return volume, a, nil
}

// Walk is the directory at a clean path, whether or not that is exported. It follows links.
func Walk(ctx context.Context, in Volumes, path string) (fsapi.VolumeID, fsapi.Attr, error) {
	return (&Rule{Export: Export{Path: path}}).Find(ctx, in, path)
}

// volumeOf is the volume of a clean path. The path within it begins at from. Names in the root
// of the default volume hide other volumes.
func volumeOf(ctx context.Context, in Volumes, path string) (fs vfs.FS, volume fsapi.VolumeID, from int, err error) {
	if volume, err = in.Number(""); err != nil {
		return nil, 0, 0, err
	}
	if fs, err = in.Numbered(volume); err != nil {
		return nil, 0, 0, err
	}
	top, _, _ := strings.Cut(path[1:], "/")
	if top == "" {
		return fs, volume, 0, nil
	}
	if _, err = fs.Lookup(ctx, fsapi.Root, fsapi.RootIno, top); !errors.Is(err, fsapi.NotExist) {
		return fs, volume, 0, err
	}
	other, nerr := in.Number(top)
	if nerr != nil {
		return nil, 0, 0, err
	}
	fs, err = in.Numbered(other)
	return fs, other, 1 + len(top), err
}

// Lookup finds a name in a directory for a client that has root and what is below it. Above
// root there is nothing: ".." stays.
func Lookup(ctx context.Context, fs vfs.FS, c *fsapi.Cred, root, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	if name != ".." {
		return fs.Lookup(ctx, c, dir, name)
	}
	for at := dir; at != root; { // the directory may have been moved out of what the client has
		up, _, err := fs.Parent(ctx, at)
		if err != nil || up == 0 {
			return fs.Getattr(ctx, dir)
		}
		at = up
	}
	if dir == root {
		return fs.Getattr(ctx, dir)
	}
	return fs.Lookup(ctx, c, dir, name)
}
