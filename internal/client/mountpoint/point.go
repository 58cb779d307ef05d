//go:build linux || darwin

package mountpoint

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/core/namesake"
	"github.com/strakefs/strake/internal/door/localmount"
)

// Point is an open mount point. Its descriptor refers to the underlying directory even while a mount covers it.
// Not safe for concurrent use.
type Point struct {
	path string
	dir  *os.File
}

// Open opens a mount point. It creates a missing directory, and removes a stale mount of a dead process. It
// returns fsapi.Busy if a file system is mounted there.
func Open(path string) (*Point, error) {
	if err := localmount.Prepare(path); err != nil {
		return nil, err
	}
	dir, err := os.Open(path)
	if err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "open the mount point")
	}
	if isMounted(path) { // checked after the open: the root of a mount must never be taken for the directory
		_ = dir.Close()
		return nil, fsapi.Errorf(fsapi.Busy, "another file system is mounted at %s", path)
	}
	return &Point{path, dir}, nil
}

func isMounted(path string) bool {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	_, ok := mountinfo.At(mountinfo.Table("self"), path)
	return ok
}

// Close closes the descriptor, without restoring the directory's mode.
func (p *Point) Close() { _ = p.dir.Close() }

// Seal removes the directory's write permissions, so that it refuses new files even after the mount has crashed.
// It does not stop root, and has no effect on another user's directory.
func (p *Point) Seal() { p.chmod(0o222, 0) }

// Unseal restores the owner's write permission, which fusermount3(1) requires.
func (p *Point) Unseal() { p.chmod(0, 0o200) }

func (p *Point) chmod(remove, add fs.FileMode) {
	if fi, err := p.dir.Stat(); err == nil {
		_ = p.dir.Chmod(fi.Mode()&^remove | add) // if this fails, SetAside later finds the files saved here
	}
}

// Release restores the directory's original permissions, perm. If perm is 0, it only calls Unseal.
func (p *Point) Release(perm fs.FileMode) {
	if perm == 0 {
		p.Unseal()
	} else {
		p.chmod(fs.ModePerm, perm)
	}
}

// SetAside moves all entries of the directory to Aside, and reports whether it found any. If so, it leaves the
// directory sealed. The files are renamed, so open descriptors stay valid.
func (p *Point) SetAside() (found bool, err error) {
	var names []string
	if _, err = p.dir.Seek(0, io.SeekStart); err == nil {
		names, err = p.dir.Readdirnames(0)
	}
	if err != nil || len(names) == 0 {
		return false, fsapi.Wrap(fsapi.IO, err, "list the mount point")
	}
	p.Unseal()
	defer p.Seal()
	aside := Aside(p.path)
	if err = os.Mkdir(aside, 0o700); errors.Is(err, fs.ErrExist) {
		var st unix.Stat_t
		if err = unix.Lstat(aside, &st); err == nil && (st.Mode&unix.S_IFMT != unix.S_IFDIR || int(st.Uid) != os.Geteuid()) {
			err = errors.New("that is not a directory of yours")
		}
	}
	for _, name := range names {
		if err == nil {
			err = p.move(name, aside)
		}
	}
	if err != nil {
		_ = os.Remove(aside) // if it is empty
		return true, fsapi.Errorf(fsapi.Exist,
			"%s has files, which the mount would hide, and they cannot be moved to %q (%v): run 'chmod u+w' on it, move them elsewhere, and run 'strake connect'",
			p.path, aside, err)
	}
	return true, nil
}

// move renames an entry into the directory to. If the name is taken there, it adds a number.
func (p *Point) move(name, to string) error {
	for n := 0; ; n++ {
		target := filepath.Join(to, name)
		if n > 0 {
			target = filepath.Join(to, namesake.Mark(name, fmt.Sprint(n+1)))
		}
		if _, err := os.Lstat(target); errors.Is(err, fs.ErrNotExist) {
			return unix.Renameat(int(p.dir.Fd()), name, unix.AT_FDCWD, target)
		} else if err != nil {
			return err
		}
	}
}

// Aside returns the directory in which the strays of a mount point wait for their upload. It exists only while
// there are strays. It is next to the mount point, or in the home directory if the user cannot write there.
func Aside(path string) string {
	parent := filepath.Dir(path)
	if home, err := os.UserHomeDir(); err == nil && unix.Access(parent, unix.W_OK) != nil {
		parent = home
	}
	return filepath.Join(parent, filepath.Base(path)+" (saved while unmounted)")
}
