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
	// Numbered returns the volume with an ID, or fsapi.NotExist. IDs are never reused.
	Numbered(id fsapi.VolumeID) (vfs.FS, error)
	// Number returns the ID of the named volume, or fsapi.NotExist. "" names the default volume.
	Number(name string) (fsapi.VolumeID, error)
}

// Clean returns the canonical form of an export path: absolute, and without a trailing slash, "." or "..".
func Clean(path string) string { return slashpath.Clean("/" + path) }

// Walk resolves a clean path to a volume and a directory, whether or not it is exported. It follows symlinks.
func Walk(ctx context.Context, in Volumes, path string) (fsapi.VolumeID, fsapi.Attr, error) {
	fs, volume, from, err := volumeOf(ctx, in, path)
	if err != nil {
		return 0, fsapi.Attr{}, err
	}
	a, _, err := resolve(ctx, fs, path[from:])
	return volume, a, err
}

// locate resolves the export's path as resolve does. dir is 0 if the path does not lead to a directory of fs.
func (x *Rule) locate(ctx context.Context, in Volumes, fs vfs.FS) (dir fsapi.Ino, passed []fsapi.Ino, err error) {
	var a fsapi.Attr
	its, _, from, err := volumeOf(ctx, in, x.Path)
	if err == nil && its == fs {
		a, passed, err = resolve(ctx, fs, x.Path[from:])
	}
	if isPathError(err) {
		return 0, nil, nil
	}
	return a.Ino, passed, err
}

// resolve finds the directory at a path of a volume, and the inodes of all names that lead there.
func resolve(ctx context.Context, fs vfs.FS, path string) (a fsapi.Attr, passed []fsapi.Ino, err error) {
	r := &resolver{FS: fs, who: fsapi.Root}
	if a, err = vfs.Walk(ctx, r, r.who, path, true); err == nil && a.Type != fsapi.TypeDirectory {
		err = fsapi.Errorf(fsapi.NotDir, "%s is not a directory", path)
	}
	return a, r.passed, err
}

// resolver wraps a volume for one vfs.Walk. After a symlink it continues with the permissions of the link's
// owner, so that a user who plants a link at an export's path cannot export another user's private folder.
type resolver struct {
	vfs.FS
	who    *fsapi.Cred
	passed []fsapi.Ino
}

// Lookup implements vfs.FS.
func (r *resolver) Lookup(ctx context.Context, _ *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	a, err := r.FS.Lookup(ctx, r.who, dir, name)
	if err != nil {
		return a, err
	}
	if r.passed = append(r.passed, a.Ino); a.Type == fsapi.TypeSymlink && a.Uid != 0 {
		r.who = &fsapi.Cred{Uid: a.Uid, Gid: a.Gid}
	}
	if a.Type == fsapi.TypeDirectory && r.who.Uid != 0 {
		_, err = r.FS.Lookup(ctx, r.who, a.Ino, ".") // the walk may end here, in the private folder itself
	}
	return a, err
}

// volumeOf returns the volume of a clean path; path[from:] is the path within it. A name in the root of the
// default volume hides a volume of the same name.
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

// Lookup looks up a name for a client that has mounted root. It never ascends outside the mount: ".." resolves
// to dir itself unless dir is below root.
func Lookup(ctx context.Context, fs vfs.FS, c *fsapi.Cred, root, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	if name != ".." {
		return fs.Lookup(ctx, c, dir, name)
	}
	for at := dir; at != root; { // dir may have been moved out of the mount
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
