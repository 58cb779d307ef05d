package osfs

import (
	"errors"
	"io/fs"
	"os"
	"strings"
)

// A network file system retransmits a request whose reply was lost. If the server executed the first one, the
// second fails: the link exists already, or the file to rename or remove is gone (nfs(5); RFC 1813). After such
// an error, the functions in this file check whether the operation has in fact taken effect.

// Link calls fsys.Link, and ignores a spurious error if both names now refer to the same file.
func Link(fsys FS, from, to string) error {
	err := fsys.Link(from, to)
	if err == nil || !errors.Is(err, fs.ErrExist) && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	a, aerr := fsys.Stat(from)
	b, berr := fsys.Stat(to)
	if aerr == nil && berr == nil && SameFile(a, b) {
		return nil
	}
	return err
}

// Rename calls fsys.Rename, and ignores a spurious error if the file now has the new name and not the old one.
func Rename(fsys FS, from, to string) error {
	before, serr := fsys.Stat(from)
	err := fsys.Rename(from, to)
	if err == nil || serr != nil || !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if _, gone := fsys.Stat(from); !errors.Is(gone, fs.ErrNotExist) {
		return err
	}
	if after, aerr := fsys.Stat(to); aerr == nil && SameFile(before, after) {
		return nil
	}
	return err
}

// RemoveSeen removes a name that the caller has just seen, and treats fs.ErrNotExist as success.
func RemoveSeen(fsys FS, name string) error {
	err := fsys.Remove(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// MkdirAll calls fsys.MkdirAll, and ignores fs.ErrExist if the directory now exists.
func MkdirAll(fsys FS, name string, perm fs.FileMode) error {
	err := fsys.MkdirAll(name, perm)
	if err == nil || !errors.Is(err, fs.ErrExist) {
		return err
	}
	if info, serr := fsys.Stat(name); serr == nil && info.IsDir() {
		return nil
	}
	return err
}

// SameFile is os.SameFile for files of any FS. The fs.FileInfo of another FS than OS needs a SameFile method for that.
func SameFile(a, b fs.FileInfo) bool {
	if x, ok := a.(interface{ SameFile(fs.FileInfo) bool }); ok {
		return x.SameFile(b)
	}
	return os.SameFile(a, b)
}

// Leftover reports whether name comes from the "silly rename", by NFS or libfuse, of a file that was removed while open.
// Such a file cannot be removed, and disappears when it is closed.
func Leftover(name string) bool {
	return strings.HasPrefix(name, ".nfs") || strings.HasPrefix(name, ".fuse_hidden")
}
