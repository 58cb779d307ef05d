package transfer

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// Local is a directory of this machine.
type Local struct {
	root string
	own  bool // owners can be given away
}

var _ Tree = (*Local)(nil)

// NewLocal is the tree below a directory. Owners are kept where the process is
// root's.
func NewLocal(root string) *Local { return &Local{root, keepsOwners && os.Geteuid() == 0} }

// String implements Tree.
func (l *Local) String() string { return l.root }

// Owns reports whether owners can be set.
func (l *Local) Owns() bool { return l.own }

func (l *Local) at(p string) string { return path.Join(l.root, p) }

func (l *Local) wrap(err error, what, p string) error {
	if err == nil {
		return nil
	}
	return fsapi.Wrap(localKind(err), err, what+" "+l.at(p))
}

// Perm is the permissions that a copy of a local file gets.
func Perm(fi os.FileInfo) os.FileMode {
	switch {
	case keepsModes:
		return fi.Mode().Perm()
	case fi.IsDir(): // what Windows says lets everybody write
		return 0o755
	}
	return 0o644
}

// List implements Tree.
func (l *Local) List(_ context.Context, dir string) ([]Entry, error) {
	if err := checkName(dir); err != nil {
		return nil, l.wrap(err, "list", dir)
	}
	d, err := os.Open(l.at(dir))
	if err != nil {
		return nil, l.wrap(err, "list", dir)
	}
	names, err := d.Readdirnames(-1)
	d.Close()
	if err != nil {
		return nil, l.wrap(err, "list", dir)
	}
	slices.Sort(names)
	list := make([]Entry, 0, len(names))
	for _, name := range names {
		e, err := l.stat(path.Join(dir, name))
		if errors.Is(err, fsapi.NotExist) { // removed meanwhile
			continue
		}
		if err != nil {
			return nil, err
		}
		list = append(list, e)
	}
	return list, nil
}

// Stat implements Tree.
func (l *Local) Stat(_ context.Context, p string) (Entry, error) {
	if err := checkName(p); err != nil {
		return Entry{}, l.wrap(err, "stat", p)
	}
	return l.stat(p)
}

// Apply implements Tree.
func (l *Local) Apply(_ context.Context, ops []Op) []error {
	errs := make([]error, len(ops))
	for i := range ops {
		errs[i] = l.apply(&ops[i])
	}
	return errs
}

func (l *Local) apply(op *Op) error {
	e := op.Entry
	if err := errors.Join(checkName(e.Path), checkName(op.First)); err != nil {
		return l.wrap(err, "make", e.Path)
	}
	if op.Replace {
		if err := os.Remove(l.at(e.Path)); err != nil && !errors.Is(err, os.ErrNotExist) {
			return l.wrap(err, "replace", e.Path)
		}
	}
	switch {
	case op.Kind == OpLink:
		return l.wrap(link(l.at(op.First), l.at(e.Path)), "link", e.Path)
	case op.Kind == OpMode:
		return l.wrap(chmod(l.at(e.Path), e.Mode), "set the mode of", e.Path)
	case op.Kind == OpAttr:
	case e.Type == fsapi.TypeDirectory:
		// For its maker to write into; the rest of the mode comes at the end.
		return l.wrap(mkdir(l.at(e.Path), 0o700), "make directory", e.Path)
	case e.Type == fsapi.TypeRegular:
		return l.whole(e, op.Drop, func(f *os.File) error {
			_, err := f.Write(op.Data)
			return err
		})
	default:
		if err := l.mknod(e); err != nil {
			return l.wrap(err, "make", e.Path)
		}
	}
	return l.attrs(e, e.Path, op.Drop)
}

// tmpFor is where a file is written until it is whole.
func tmpFor(p string) string {
	h := sha256.Sum256([]byte(path.Base(p)))
	return path.Join(path.Dir(p), fmt.Sprintf("%s%x", tmpPrefix, h[:12]))
}

// whole writes a file beside its name and renames it. One whose attributes cannot all be set
// is there all the same: its content counts more.
func (l *Local) whole(e *Entry, drop []string, write func(f *os.File) error) error {
	tmp := tmpFor(e.Path)
	f, err := create(l.at(tmp))
	if err != nil {
		return l.wrap(err, "write", e.Path)
	}
	err = l.wrap(write(f), "write", e.Path)
	if cerr := f.Close(); err == nil {
		err = l.wrap(cerr, "write", e.Path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(l.at(tmp)))
	}
	unset := l.attrs(e, tmp, drop)
	if err := l.wrap(os.Rename(l.at(tmp), l.at(e.Path)), "rename", e.Path); err != nil {
		return errors.Join(err, os.Remove(l.at(tmp)))
	}
	return unset
}

// Store implements Tree. Zeros in the source's data are written as they are;
// its holes stay holes.
func (l *Local) Store(ctx context.Context, e *Entry, drop []string, from Reader, tick func(int64)) error {
	if err := checkName(e.Path); err != nil {
		return l.wrap(err, "write", e.Path)
	}
	return l.whole(e, drop, func(f *os.File) error {
		buf := make([]byte, 1<<20)
		err := from.Ranges(ctx, func(off, n int64) error {
			s, err := from.Section(ctx, off, n)
			if err != nil {
				return err
			}
			defer s.Close()
			w := &ticking{w: io.NewOffsetWriter(f, off), tick: tick}
			_, err = io.CopyBuffer(w, s, buf)
			return err
		})
		if err != nil {
			return err
		}
		if err := f.Truncate(e.Size); err != nil {
			return err
		}
		return f.Sync()
	})
}

// ticking counts what is written through it.
type ticking struct {
	w    io.Writer
	tick func(int64)
}

func (t *ticking) Write(p []byte) (int, error) {
	n, err := t.w.Write(p)
	t.tick(int64(n))
	return n, err
}

// Remove implements Tree.
func (l *Local) Remove(_ context.Context, p string) error {
	return l.wrap(os.RemoveAll(l.at(p)), "remove", p)
}
