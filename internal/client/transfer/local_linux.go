//go:build !clientonly

package transfer

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// The metadata that this package can copy on Linux.
const (
	keepsOwners = true
	keepsModes  = true
	keepsXattrs = true

	keepsSymlinkTimes = true
	keptModeBits      = 0o7777
)

// localKinds maps errnos to error kinds. All others become fsapi.IO.
var localKinds = map[unix.Errno]fsapi.Kind{
	unix.ENOENT: fsapi.NotExist, unix.EEXIST: fsapi.Exist, unix.ENOTDIR: fsapi.NotDir, unix.EISDIR: fsapi.IsDir,
	unix.ENOTEMPTY: fsapi.NotEmpty,
	unix.EACCES:    fsapi.Access, unix.EPERM: fsapi.NotPermitted, unix.ENOSPC: fsapi.NoSpace, unix.EDQUOT: fsapi.Quota,
	unix.EOPNOTSUPP: fsapi.NotSupported, unix.ENODATA: fsapi.NoAttr, unix.ELOOP: fsapi.Loop, unix.EROFS: fsapi.ReadOnly,
	unix.ENOSYS: fsapi.NotSupported, unix.EINVAL: fsapi.Invalid,
}

func localKind(err error) fsapi.Kind {
	if no, ok := errors.AsType[unix.Errno](err); ok {
		if k, ok := localKinds[no]; ok {
			return k
		}
	}
	return fsapi.IO
}

// checkName rejects names that are invalid on this system. Linux accepts every name that a volume can have.
func checkName(string) error { return nil }

// openDir does not follow a symlink that has taken the place of a directory since it was listed.
func openDir(name string) (*os.File, error) {
	f, err := os.OpenFile(name, os.O_RDONLY|unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	return f, bare(err)
}

// stat returns an entry even with an error. It then has either no Type or incomplete Xattrs.
func (l *Local) stat(p string) (*Entry, error) {
	name := l.at(p)
	var st unix.Stat_t
	err := unix.Lstat(name, &st)
	if err != nil {
		return &Entry{}, l.wrap(err, "stat", p)
	}
	e := entryOf(p, &st)
	if e.isDir() && st.Ino == 2 && st.Nlink == 1 && st.Size == 0 { // btrfs shows this for a subvolume in a snapshot, with the present time
		e.Atime, e.Mtime = time.Unix(0, 0), time.Unix(0, 0)
	}
	if e.Type == fsapi.TypeSymlink {
		if e.Target, err = os.Readlink(name); err != nil {
			return &Entry{}, l.wrap(bare(err), "readlink", p)
		}
	}
	e.Xattrs, err = xattrs(name)
	return e, l.wrap(err, "read the extended attributes of", p)
}

// Ancestors implements Tree. It bypasses the kernel's attribute cache, so that a mount shows the server's
// current times.
func (l *Local) Ancestors(context.Context) (list []Fingerprint, err error) {
	at, err := filepath.EvalSymlinks(l.root)
	for err == nil {
		var st unix.Statx_t
		if err = unix.Statx(unix.AT_FDCWD, at, unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, &st); err != nil {
			break
		}
		nano := func(t unix.StatxTimestamp) int64 { return time.Unix(t.Sec, int64(t.Nsec)).UnixNano() }
		list = append(list, Fingerprint{st.Ino, nano(st.Mtime), nano(st.Ctime)})
		if at == filepath.Dir(at) {
			return list, nil
		}
		at = filepath.Dir(at)
	}
	return nil, l.wrap(err, "stat", "")
}

var localTypes = map[uint32]fsapi.FileType{
	unix.S_IFREG: fsapi.TypeRegular, unix.S_IFDIR: fsapi.TypeDirectory, unix.S_IFLNK: fsapi.TypeSymlink, unix.S_IFCHR: fsapi.TypeCharDev,
	unix.S_IFBLK: fsapi.TypeBlockDev, unix.S_IFIFO: fsapi.TypeFIFO, unix.S_IFSOCK: fsapi.TypeSocket,
}

func entryOf(p string, st *unix.Stat_t) *Entry {
	e := &Entry{
		Path: p, Type: localTypes[st.Mode&unix.S_IFMT], Mode: st.Mode & 0o7777, Uid: st.Uid, Gid: st.Gid, Nlink: uint32(st.Nlink),
		Atime: time.Unix(st.Atim.Unix()), Mtime: time.Unix(st.Mtim.Unix()), Ctime: time.Unix(st.Ctim.Unix()),
		ID: FileID{st.Dev, st.Ino},
	}
	switch e.Type {
	case fsapi.TypeRegular:
		e.Size = st.Size
	case fsapi.TypeCharDev, fsapi.TypeBlockDev:
		e.Rdev = uint32(st.Rdev)
	}
	return e
}

// xattrs returns the extended attributes of a file. It skips namespaces that the caller may not read.
func xattrs(file string) (all map[string][]byte, failed error) {
	names, err := readSized(func(b []byte) (int, error) { return unix.Llistxattr(file, b) })
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.ENOSYS) {
		return nil, nil
	}
	if err != nil || len(names) == 0 {
		return nil, err
	}
	all = map[string][]byte{}
	for name := range strings.SplitSeq(strings.TrimSuffix(string(names), "\x00"), "\x00") {
		switch v, err := readSized(func(b []byte) (int, error) { return unix.Lgetxattr(file, name, b) }); {
		case !isCopiedXattr(name), errors.Is(err, unix.ENODATA), errors.Is(err, unix.EPERM), errors.Is(err, unix.EOPNOTSUPP):
		case err != nil && hasPrefixOf(allXattrs, name): // values in other namespaces are not copied anyway
			failed = err
		default:
			all[name] = v
		}
	}
	return all, failed
}

// readSized calls fn with nil to get the size, as getxattr(2) allows, and then with a buffer of that size.
func readSized(fn func([]byte) (int, error)) ([]byte, error) {
	for {
		n, err := fn(nil)
		if err != nil || n == 0 {
			return nil, err
		}
		b := make([]byte, n)
		n, err = fn(b)
		if !errors.Is(err, unix.ERANGE) { // it grew meanwhile
			return b[:max(n, 0)], err
		}
	}
}

// localReader is an open file.
type localReader struct {
	l  *Local
	p  string
	f  osfs.File
	st unix.Stat_t
}

// Open implements Tree. It rejects anything but a regular file. O_NONBLOCK keeps a FIFO from blocking it.
func (l *Local) Open(ctx context.Context, p string, _ int64) (Reader, error) {
	f, err := l.openForRead(ctx, p, unix.O_NOFOLLOW|unix.O_NONBLOCK)
	if err != nil {
		return nil, l.wrap(bare(err), "open", p)
	}
	r := &localReader{l: l, p: p, f: f}
	if err := unix.Fstat(int(f.Fd()), &r.st); err != nil || r.st.Mode&unix.S_IFMT != unix.S_IFREG {
		f.Close()
		if err == nil {
			err = unix.EINVAL
		}
		return nil, l.wrap(err, "open", p)
	}
	return r, nil
}

func (r *localReader) Size() int64 { return r.st.Size }
func (r *localReader) Close()      { r.f.Close() }

// Ranges implements Reader with SEEK_DATA and SEEK_HOLE. A small, fully allocated file needs no system call.
func (r *localReader) Ranges(_ context.Context, fn func(off, n int64) error) error {
	if size := r.st.Size; size > 0 && size <= maxSmallFile && r.st.Blocks*512 >= size {
		return fn(0, size)
	}
	for at := int64(0); at < r.st.Size; {
		off, err := unix.Seek(int(r.f.Fd()), at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return nil
		}
		if err != nil {
			return r.l.wrap(err, "find data of", r.p)
		}
		if at, err = unix.Seek(int(r.f.Fd()), off, unix.SEEK_HOLE); err != nil {
			return r.l.wrap(err, "find holes of", r.p)
		}
		at = min(at, r.st.Size)
		if off >= at {
			return nil // the file has grown, which Changed reports
		}
		if err := fn(off, at-off); err != nil {
			return err
		}
	}
	return nil
}

func (r *localReader) Section(_ context.Context, off, n int64) (io.ReadCloser, error) {
	return io.NopCloser(io.NewSectionReader(r.f, off, n)), nil
}

func (r *localReader) Mtime() time.Time { return time.Unix(r.st.Mtim.Unix()) }

func (r *localReader) Changed(context.Context) (bool, error) {
	var now unix.Stat_t
	if err := unix.Fstat(int(r.f.Fd()), &now); err != nil {
		return false, r.l.wrap(err, "stat", r.p)
	}
	return now.Size != r.st.Size || now.Mtim != r.st.Mtim, nil
}

func mknod(name string, e *Entry) error {
	for format, t := range localTypes {
		if t == e.Type {
			return unix.Mknod(name, format|0o600, int(e.Rdev))
		}
	}
	return unix.EINVAL
}

func setAttr(name string, s *Step) error {
	switch e := s.Entry; s.Op {
	case OpChown:
		return unix.Lchown(name, int(e.Uid), int(e.Gid))
	case OpChgrp:
		return unix.Lchown(name, -1, int(e.Gid))
	case OpChmod:
		return unix.Chmod(name, e.Mode)
	case OpSetXattr:
		return unix.Lsetxattr(name, s.Name, s.Data, 0)
	case OpRemoveXattr:
		if err := unix.Lremovexattr(name, s.Name); !errors.Is(err, unix.ENODATA) {
			return err
		}
		return nil
	}
	atime, aerr := unix.TimeToTimespec(s.Entry.Atime)
	mtime, merr := unix.TimeToTimespec(s.Entry.Mtime)
	if err := errors.Join(aerr, merr); err != nil {
		return err
	}
	return unix.UtimesNanoAt(unix.AT_FDCWD, name, []unix.Timespec{atime, mtime}, unix.AT_SYMLINK_NOFOLLOW)
}

// SetMtime sets the mtime of a local file, following a symlink. Unlike os.Chtimes, it handles dates after 2262.
func SetMtime(name string, t time.Time) error {
	at, err := unix.TimeToTimespec(t)
	if err == nil {
		err = unix.UtimesNanoAt(unix.AT_FDCWD, name, []unix.Timespec{{Nsec: unix.UTIME_OMIT}, at}, 0)
	}
	if err != nil {
		return &os.PathError{Op: "set the time of", Path: name, Err: err}
	}
	return nil
}

// PrepareSync makes Local.Sync cover a new file. On Linux it does nothing, because Sync covers all files with one syncfs(2).
func PrepareSync(*os.File) error { return nil }

// Sync implements Tree.
func (l *Local) Sync(context.Context) error {
	d, err := os.OpenFile(l.root, os.O_RDONLY|os.O_SYNC, 0) // O_SYNC runs the barrier of a Strake mount, which syncfs(2) misses
	if err != nil {
		return l.wrap(err, "sync", "")
	}
	defer d.Close()
	return l.wrap(unix.Syncfs(int(d.Fd())), "sync", "")
}
