package extract

import (
	"errors"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

const dirFlags = unix.O_RDONLY | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC

func closeDir(fd int) { _ = unix.Close(fd) } // nothing was written through it

// retry repeats a system call that a signal has interrupted, as happens on FUSE and SMB mounts.
func retry(call func() error) error {
	for {
		if err := call(); !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

func lstatAt(dir int, name string) (st unix.Stat_t, err error) {
	err = retry(func() error { return unix.Fstatat(dir, name, &st, unix.AT_SYMLINK_NOFOLLOW) })
	return st, err
}

func openDirAt(dir int, name string) (fd int, err error) {
	err = retry(func() (err error) {
		fd, err = unix.Openat(dir, name, dirFlags, 0)
		return err
	})
	return fd, err
}

// openAt opens a name without following a symlink or waiting for a FIFO. New files are private.
func openAt(dir int, name string, flags int) (f *os.File, err error) {
	err = retry(func() error {
		fd, err := unix.Openat(dir, name, flags|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0o600)
		if err == nil {
			f = os.NewFile(uintptr(fd), name)
		}
		return err
	})
	return f, err
}

// syncDir makes the names in a directory durable, if its file system can.
func syncDir(dir int) error {
	fd, err := unix.FcntlInt(uintptr(dir), unix.F_DUPFD_CLOEXEC, 0) // its final mode may forbid opening it again
	if err != nil {
		return err
	}
	f := os.NewFile(uintptr(fd), "directory") // unlike fsync(2), File.Sync flushes the disk's cache on macOS
	defer f.Close()
	if err := f.Sync(); !osfs.Unsupported(err) && !errors.Is(err, unix.EINVAL) {
		return err
	}
	return nil
}

// eachName calls fn for the names in a directory.
func eachName(dir int, fn func(name string)) error {
	f, err := openAt(dir, ".", dirFlags)
	if err != nil {
		return err
	}
	defer f.Close()
	for {
		names, err := f.Readdirnames(1024)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, name := range names {
			fn(name)
		}
	}
}

// fileID identifies a local file.
type fileID struct{ dev, ino uint64 }

func idOf(st *unix.Stat_t) fileID { return fileID{uint64(st.Dev), st.Ino} } //nolint:unconvert // an int32 on macOS

// dirSet holds local directories, with their paths.
type dirSet map[fileID]string

// localDirs returns the directories among paths and URLs.
func localDirs(places []string) dirSet {
	set := dirSet{}
	for _, where := range places {
		if u, err := url.Parse(where); err == nil && u.Scheme == "file" {
			where = u.Path
		}
		if st := new(unix.Stat_t); unix.Stat(where, st) == nil {
			set[idOf(st)] = where
		}
	}
	return set
}

// containing returns the directory in the set that contains name, or "" if there is none. name need not exist. It
// compares inodes on the way up to the root, so symlinks cannot hide a match.
func (s dirSet) containing(name string) string {
	var st unix.Stat_t
	for unix.Stat(name, &st) != nil && name != filepath.Dir(name) {
		name = filepath.Dir(name)
	}
	for {
		id := idOf(&st)
		if name += "/.."; s[id] != "" || unix.Stat(name, &st) != nil || idOf(&st) == id {
			return s[id]
		}
	}
}

// conflictError says that the destination has something else under a name.
type conflictError string

func (e conflictError) Error() string { return string(e) }

const (
	errDiffers   conflictError = "the destination has another file of this name: --overwrite replaces it"
	errDirectory conflictError = "the destination has a directory of this name: move it away"
	errFolded    conflictError = "the destination ignores case, and has this name in another spelling: extract this path to another directory"
)

// destination is the directory tree that files are copied into. Not safe for concurrent use.
type destination struct {
	stage     *staging
	forbidden dirSet // the sources and the staging directory

	// The path that dir last opened. fds[0] is the root, and fds[i+1] is names[i].
	names []string
	fds   []int

	// The names in one directory, if the file system ignores case.
	listed   fileID
	spelling map[string]bool
}

// openDestination creates a directory if need be, and locks it against other runs.
func openDestination(name string, sources []string) (*destination, error) {
	d := &destination{forbidden: localDirs(sources)}
	if where := d.forbidden.containing(name); where != "" {
		return nil, fsapi.Errorf(fsapi.Invalid, "%s is inside %s, which is only read: name another directory with --to", name, where)
	}
	if err := os.MkdirAll(name, 0o700); err != nil {
		return nil, err
	}
	root, err := unix.Open(name, dirFlags&^unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	if d.stage, err = openStaging(root, name); err != nil {
		closeDir(root)
		return nil, err
	}
	d.fds, d.forbidden[d.stage.id] = []int{root}, d.stage.path
	return d, nil
}

// close cleans up the staging directory, and makes the new names durable. Without syncFS it syncs only the
// root, since finish has synced the other directories. keepPartial leaves unfinished files for the next run.
func (d *destination) close(keepPartial bool) error {
	err := d.stage.close(d.fds[0], keepPartial)
	synced, serr := syncFS(d.fds[0])
	if !synced {
		serr = syncDir(d.fds[0])
	}
	for _, fd := range d.fds {
		closeDir(fd)
	}
	return errors.Join(err, serr)
}

// dir opens a directory by its path in the destination. The descriptor is valid until the next call.
func (d *destination) dir(p string) (int, error) {
	names, shared := splitPath(p), 0
	for shared < min(len(names), len(d.names)) && names[shared] == d.names[shared] {
		shared++
	}
	for _, fd := range d.fds[shared+1:] {
		closeDir(fd)
	}
	d.names, d.fds = d.names[:shared], d.fds[:shared+1]
	for _, name := range names[shared:] {
		fd, err := openDirAt(d.fds[len(d.names)], name)
		if err != nil {
			return -1, err
		}
		d.names, d.fds = append(d.names, name), append(d.fds, fd)
	}
	return d.fds[len(d.names)], nil
}

// slot is a name in the destination. It is valid until the next call of destination.dir.
type slot struct {
	dir      int
	name     string
	existing *unix.Stat_t // nil: the name is free
}

func (s *slot) holds(t fsapi.FileType) bool {
	return s.existing != nil && uint32(s.existing.Mode)&unix.S_IFMT == typeBits(t) //nolint:unconvert // a uint16 on macOS
}

func (d *destination) slot(p string) (s slot, err error) {
	parent, name := path.Split(p)
	if s.dir, err = d.dir(parent); err != nil {
		return s, err
	}
	s.name = name
	st, err := lstatAt(s.dir, name)
	if errors.Is(err, unix.ENOENT) {
		return s, nil
	}
	if s.existing = &st; err == nil && d.stage.foldsCase {
		err = d.checkSpelling(s)
	}
	return s, err
}

// checkSpelling keeps a file from being taken for, or replacing, a sibling whose name differs only in case.
func (d *destination) checkSpelling(s slot) error {
	st, err := lstatAt(s.dir, ".")
	if err == nil && (d.listed != idOf(&st) || !d.spelling[s.name]) {
		d.listed, d.spelling = idOf(&st), map[string]bool{}
		err = eachName(s.dir, func(name string) { d.spelling[name] = true })
	}
	if err == nil && !d.spelling[s.name] {
		return errFolded
	}
	return err
}

// mkdir makes sure that a path is a directory that this user can write to.
func (d *destination) mkdir(p string, overwrite bool) error {
	s, err := d.slot(p)
	switch {
	case err != nil:
		return err
	case s.holds(fsapi.TypeDirectory):
		if where := d.forbidden[idOf(s.existing)]; where != "" {
			return conflictError("it would be written into " + where + ": name another directory with --to")
		}
		if s.existing.Mode&0o700 == 0o700 || os.Geteuid() == 0 {
			return nil
		}
		return retry(func() error { return unix.Fchmodat(s.dir, s.name, 0o700, 0) }) // an earlier run has set its final mode
	case s.existing != nil && !overwrite:
		return errDiffers
	case s.existing != nil:
		if err := retry(func() error { return unix.Unlinkat(s.dir, s.name, 0) }); err != nil {
			return err
		}
	}
	if err := retry(func() error { return unix.Mkdirat(s.dir, s.name, 0o700) }); err != nil {
		return err
	}
	fd, err := d.dir(p)
	if err == nil {
		dropInheritedACLs(fd)
	}
	return err
}
