package osfs

import (
	"errors"
	"io/fs"
	"os"
	"strings"
)

// A network file system repeats a request whose reply was lost. The server may have
// done it the first time, and answers the second with the error that follows from
// that: a link is there already, a file to be renamed or removed is not (nfs(5);
// RFC 1813, section 4.3). The functions below look at what is there before they
// believe such an error.

// Link is fsys.Link, which succeeded if both names are the same file now.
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

// Rename is fsys.Rename, which succeeded if the file has the new name now and the old
// one is gone.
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

// RemoveSeen is fsys.Remove of a name that was there just now: that it is not there
// is what was wanted.
func RemoveSeen(fsys FS, name string) error {
	err := fsys.Remove(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

// MkdirAll is fsys.MkdirAll, which succeeded if the directory is there now.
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

// Leftover reports whether a name in a directory is what an NFS client keeps of a file
// that was removed while it was open. It goes by itself, and cannot be removed before.
func Leftover(name string) bool { return strings.HasPrefix(name, ".nfs") }
