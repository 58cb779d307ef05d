//go:build !linux || clientonly

package transfer

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// The metadata that this package can copy on other systems. Windows has no modes.
const (
	keepsOwners = false
	keepsModes  = runtime.GOOS != "windows"
	keepsXattrs = false

	keepsSymlinkTimes = false
	keptModeBits      = 0o777
)

func localKind(err error) fsapi.Kind {
	for is, kind := range map[error]fsapi.Kind{
		fs.ErrNotExist: fsapi.NotExist, fs.ErrExist: fsapi.Exist, fs.ErrPermission: fsapi.Access,
		errors.ErrUnsupported: fsapi.NotSupported, errName: fsapi.Invalid,
	} {
		if errors.Is(err, is) {
			return kind
		}
	}
	return fsapi.IO
}

// errName means that a name is valid in a volume but not on this system, or would be a path here, as a\..\b on
// Windows.
var errName = errors.New("this system has no such names")

func checkName(p string) error {
	if p == "" {
		return nil
	}
	if _, err := filepath.Localize(p); err != nil {
		return errName
	}
	return nil
}

func openDir(name string) (*os.File, error) { return os.Open(name) }

// stat returns an entry even with an error. It then has no Type.
func (l *Local) stat(p string) (*Entry, error) {
	fi, err := os.Lstat(l.at(p))
	if err != nil {
		return &Entry{}, l.wrap(bare(err), "stat", p)
	}
	e := &Entry{Path: p, Type: fsapi.TypeRegular, Mode: uint32(Perm(fi)), Atime: fi.ModTime(), Mtime: fi.ModTime(), Ctime: fi.ModTime()}
	e.ID, e.Nlink = inodeOf(fi)
	switch m := fi.Mode(); {
	case m.IsRegular():
		e.Size = fi.Size()
	case m.IsDir():
		e.Type = fsapi.TypeDirectory
	case m&fs.ModeSymlink != 0:
		e.Type = fsapi.TypeSymlink
		if e.Target, err = os.Readlink(l.at(p)); err != nil {
			return &Entry{}, l.wrap(err, "readlink", p)
		}
		e.Target = filepath.ToSlash(e.Target)
	case m&fs.ModeNamedPipe != 0:
		e.Type = fsapi.TypeFIFO
	case m&fs.ModeSocket != 0:
		e.Type = fsapi.TypeSocket
	default:
		return &Entry{}, l.wrap(errors.ErrUnsupported, "read the kind of", p)
	}
	return e, nil
}

// Ancestors implements Tree. It returns a fingerprint that matches no directory of a server, so mounts of
// volumes are not recognized on these systems.
func (l *Local) Ancestors(context.Context) ([]Fingerprint, error) {
	if _, err := os.Stat(l.root); err != nil {
		return nil, l.wrap(err, "stat", "")
	}
	return []Fingerprint{{}}, nil
}

// localReader is an open file.
type localReader struct {
	l  *Local
	p  string
	f  osfs.File
	st fs.FileInfo
}

// Open implements Tree. It checks the type first, because opening a FIFO would block.
func (l *Local) Open(ctx context.Context, p string, _ int64) (Reader, error) {
	was, err := os.Lstat(l.at(p))
	if err == nil && !was.Mode().IsRegular() {
		err = fs.ErrInvalid
	}
	if err != nil {
		return nil, l.wrap(err, "open", p)
	}
	f, err := l.openForRead(ctx, p, 0)
	if err != nil {
		return nil, l.wrap(err, "open", p)
	}
	r := &localReader{l: l, p: p, f: f}
	if r.st, err = f.Stat(); err == nil && !os.SameFile(was, r.st) { // replaced meanwhile
		err = fs.ErrNotExist
	}
	if err != nil {
		f.Close()
		return nil, l.wrap(err, "open", p)
	}
	return r, nil
}

func (r *localReader) Size() int64 { return r.st.Size() }
func (r *localReader) Close()      { r.f.Close() }

// Ranges implements Reader. It does not detect holes.
func (r *localReader) Ranges(_ context.Context, fn func(off, n int64) error) error {
	if r.st.Size() == 0 {
		return nil
	}
	return fn(0, r.st.Size())
}

func (r *localReader) Section(_ context.Context, off, n int64) (io.ReadCloser, error) {
	return io.NopCloser(io.NewSectionReader(r.f, off, n)), nil
}

func (r *localReader) Mtime() time.Time { return r.st.ModTime() }

func (r *localReader) Changed(context.Context) (bool, error) {
	now, err := r.f.Stat()
	if err != nil {
		return false, r.l.wrap(err, "stat", r.p)
	}
	return now.Size() != r.st.Size() || !now.ModTime().Equal(r.st.ModTime()), nil
}

func mknod(string, *Entry) error { return errors.ErrUnsupported }

// setAttr sets a mode or an mtime. It skips the time of a symlink, which package os cannot set.
func setAttr(name string, s *Step) error {
	switch {
	case s.Op == OpChmod:
		return bare(os.Chmod(name, fs.FileMode(s.Entry.Mode).Perm()))
	case s.Op != OpTimes:
		return errors.ErrUnsupported
	case s.Entry.Type == fsapi.TypeSymlink:
		return nil
	}
	return bare(os.Chtimes(name, time.Time{}, s.Entry.Mtime))
}

// SetMtime sets the mtime of a local file, following a symlink.
func SetMtime(name string, t time.Time) error { return os.Chtimes(name, time.Time{}, t) }
