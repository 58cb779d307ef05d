package osfs

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"
)

// This file lets root work in another user's directories without leaving files there that the user cannot open. Each file
// changes its owner as it is created, so a killed process leaves none either. The user may swap links meanwhile: so the
// directory is checked and used through one descriptor, and only new files change their owner.

// createFor is the argument of CreateFor.
var createFor atomic.Int64

// CreateFor makes OS give a user each file and directory that it creates in a directory of that user, with the directory's
// group. Like the umask, it applies to the whole process. It needs root; uid 0 turns it off.
func CreateFor(uid int) { createFor.Store(int64(uid)) }

// usersDir is an open directory of the user of CreateFor.
type usersDir struct {
	*os.Root
	uid, gid int
}

// openUsersDir returns nil unless path is such a directory. The caller closes it.
func openUsersDir(path string) *usersDir {
	want := int(createFor.Load())
	if want == 0 {
		return nil
	}
	root, err := os.OpenRoot(path)
	if err != nil {
		return nil
	}
	if info, err := root.Stat("."); err == nil {
		if uid, gid := OwnerOf(info); uid == want {
			return &usersDir{root, uid, gid}
		}
	}
	_ = root.Close() // it was only read
	return nil
}

// give ignores a failure: on some shares the mount decides who owns the files.
func (d *usersDir) give(f *os.File) { _ = f.Chown(d.uid, d.gid) }

// openFile is os.OpenFile with CreateFor.
func openFile(name string, flag int, perm fs.FileMode) (*os.File, error) {
	var dir *usersDir
	if flag&os.O_CREATE != 0 {
		dir = openUsersDir(filepath.Dir(name))
	}
	if dir == nil {
		return os.OpenFile(name, flag, perm)
	}
	defer func() { _ = dir.Close() }() // it buffers nothing
	f, err := dir.OpenFile(filepath.Base(name), flag|os.O_EXCL, perm)
	if errors.Is(err, fs.ErrExist) {
		return os.OpenFile(name, flag, perm)
	}
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		failed.Op, failed.Path = "open", name
	}
	if err == nil {
		dir.give(f)
	}
	return f, err
}

// mkdirAll is os.MkdirAll with CreateFor.
func mkdirAll(name string, perm fs.FileMode) error {
	if createFor.Load() != 0 {
		mkdirAllForUser(filepath.Clean(name), perm)
	}
	return os.MkdirAll(name, perm)
}

// mkdirAllForUser creates the missing directories of a path if they are below one of the user's. It leaves the others, and
// the errors, to os.MkdirAll.
func mkdirAllForUser(name string, perm fs.FileMode) {
	parent, base := filepath.Dir(name), filepath.Base(name)
	if _, err := os.Lstat(name); !errors.Is(err, fs.ErrNotExist) || parent == name {
		return
	}
	mkdirAllForUser(parent, perm)
	dir := openUsersDir(parent)
	if dir == nil {
		return
	}
	defer func() { _ = dir.Close() }() // it buffers nothing
	if dir.Mkdir(base, perm) != nil {
		return
	}
	if f, err := dir.Open(base + "/."); err == nil { // the suffix refuses anything but a directory
		dir.give(f)
		f.Close()
	}
}
