package transfer

import (
	"cmp"
	"context"
	"errors"
	"io"
	"iter"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/api"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Local implements Tree for a directory on this machine.
type Local struct {
	name   string   // as it was given
	root   string   // without symlinks
	hidden []string // see Without
	mounts []string // see Expecting
}

var _ Tree = (*Local)(nil)

// NewLocal returns the tree below dir, which may be a symlink to a directory.
func NewLocal(dir string) *Local {
	root, err := filepath.EvalSymlinks(dir)
	if err != nil { // the first use of the tree reports the error, unless the directory is created before
		if root = dir; filepath.Dir(dir) != dir {
			root = filepath.Join(NewLocal(filepath.Dir(dir)).root, filepath.Base(dir))
		}
	}
	return &Local{name: dir, root: root}
}

// Without returns a copy of the tree that hides some paths, such as mounts of volumes. They must be absolute and
// free of symlinks. They are not listed, and the directories that contain them cannot be removed.
func (l *Local) Without(names ...string) *Local {
	return &Local{l.name, l.root, slices.Concat(l.hidden, names), l.mounts}
}

// String implements Tree.
func (l *Local) String() string { return l.name }

func (l *Local) at(p string) string {
	if p == "" {
		return l.root
	}
	return strings.TrimSuffix(l.root, "/") + "/" + p
}

func (l *Local) wrap(err error, what, p string) error {
	if err == nil {
		return nil
	}
	kind := fsapi.KindOf(err)
	if kind == fsapi.Other {
		kind = localKind(err)
	}
	return fsapi.Wrap(kind, err, what+" "+l.at(p))
}

// Perm returns the permissions for a copy of a local file.
func Perm(fi os.FileInfo) os.FileMode {
	switch {
	case keepsModes:
		return fi.Mode().Perm()
	case fi.IsDir(): // the modes that Windows reports are world-writable
		return 0o755
	}
	return 0o644
}

// List implements Tree.
func (l *Local) List(_ context.Context, dir string) iter.Seq2[*Entry, error] {
	return func(yield func(*Entry, error) bool) {
		names, err := l.names(dir)
		for _, name := range names {
			p := join(dir, name)
			if len(l.hidden) > 0 && slices.Contains(l.hidden, l.at(p)) {
				continue
			}
			e, err := l.stat(p)
			missing := errors.Is(err, fsapi.NotExist) || err == nil && !e.isDir()
			if unmounted := l.checkMount(p, missing); unmounted != nil {
				e, err = &Entry{}, unmounted
			} else if errors.Is(err, fsapi.NotExist) { // removed meanwhile
				continue
			}
			e.Path, e.Err = p, err
			if !yield(e, nil) {
				return
			}
		}
		if err != nil {
			yield(nil, l.wrap(err, "list", dir))
		}
	}
}

// names returns the sorted names of a directory. After an error it returns none: a part of them would make
// others seem deleted.
func (l *Local) names(dir string) ([]string, error) {
	if err := checkName(dir); err != nil {
		return nil, err
	}
	d, err := openDir(l.at(dir))
	if err != nil {
		return nil, err
	}
	defer d.Close()
	names, err := d.Readdirnames(-1)
	if err == nil {
		err = l.checkMount(dir, false) // its parent may have been listed hours ago
	}
	if err != nil {
		return nil, err
	}
	names = append(names, l.namesOfMounts(dir)...)
	slices.Sort(names)
	return slices.Compact(names), nil // NFS may repeat a name of a directory that changes
}

// Stat implements Tree.
func (l *Local) Stat(_ context.Context, p string) (*Entry, error) {
	if err := checkName(p); err != nil {
		return &Entry{}, l.wrap(err, "stat", p)
	}
	return l.stat(p)
}

// HasTrash implements Tree.
func (l *Local) HasTrash(context.Context, string) bool { return false }

// opTexts describes each operation in error messages.
var opTexts = [...]string{
	OpCreate: "create", OpRemove: "remove", OpLink: "link", OpRename: "rename", OpChown: "set the owner of", OpChgrp: "set the group of",
	OpChmod: "set the mode of", OpTimes: "set the times of", OpSetXattr: "set %s of", OpRemoveXattr: "remove %s of",
}

func (s *Step) verb() string { return strings.Replace(opTexts[s.Op], "%s", s.Name, 1) }

// Apply implements Tree.
func (l *Local) Apply(_ context.Context, changes ...*Change) {
	for _, c := range changes {
		for ; len(c.Steps) > 0; c.Steps = c.Steps[1:] {
			if err := l.step(&c.Steps[0]); err != nil {
				c.Err = l.wrap(explain(err, &c.Steps[0]), c.Steps[0].verb(), c.Steps[0].Path)
				break
			}
		}
	}
}

// explain adds a hint to the misleading errors of limited file systems such as exFAT.
func explain(err error, s *Step) error {
	isMkdir := s.Op == OpCreate && s.Entry.isDir()
	createsSpecial := s.Op == OpCreate && !isMkdir && s.Entry.Type != fsapi.TypeRegular
	switch kind := localKind(err); {
	case createsSpecial && (kind == fsapi.NotSupported || kind == fsapi.NotPermitted || kind == fsapi.IO):
		return fsapi.Errorf(kind, "%w: if the destination cannot store a %s, --exclude it", err, api.TypeName(s.Entry.Type))
	case s.Op == OpSetXattr && kind == fsapi.NoSpace:
		return fsapi.Errorf(kind, "%w, or the attribute is too large for this file system", err)
	case s.Op != OpRename && !isMkdir: // the hints below are for steps that add a final name
	case kind == fsapi.NotExist, kind == fsapi.Invalid:
		return fsapi.Errorf(kind, "%w: if the destination does not accept this name, rename it or --exclude it", err)
	case kind == fsapi.Exist:
		return fsapi.Errorf(kind, "%w: if the destination has the name in another case, rename it there, or use --delete", err)
	}
	return err
}

func (l *Local) step(s *Step) error {
	if err := checkName(s.Path); err != nil {
		return err
	}
	name := l.at(s.Path)
	switch s.Op {
	case OpCreate:
		return l.create(name, s)
	case OpRemove:
		if i := slices.IndexFunc(l.hidden, func(m string) bool { return strings.HasPrefix(m, name+"/") }); i >= 0 {
			return fsapi.Errorf(fsapi.Busy,
				"a volume is mounted at %s, and would be emptied: unmount it first (or the server keeps its data there)", l.hidden[i])
		}
		return bare(os.Remove(name))
	case OpLink, OpRename:
		if err := checkName(s.Name); err != nil {
			return err
		}
		if s.Op == OpLink {
			return bare(os.Link(name, l.at(s.Name)))
		}
		return bare(os.Rename(name, l.at(s.Name)))
	}
	return setAttr(name, s)
}

// bare drops the call and the path from an error of package os: wrap adds them.
func bare(err error) error { return cmp.Or(errors.Unwrap(err), err) }

func (l *Local) create(name string, s *Step) error {
	switch s.Entry.Type {
	case fsapi.TypeDirectory:
		return bare(os.Mkdir(name, 0o700))
	case fsapi.TypeSymlink:
		return bare(os.Symlink(filepath.FromSlash(s.Entry.Target), name))
	case fsapi.TypeRegular:
		return createFile(name, func(f *os.File) error {
			if _, err := f.Write(s.Data); err != nil {
				return bare(err)
			}
			return PrepareSync(f)
		})
	}
	return mknod(name, s.Entry)
}

func createFile(name string, write func(f *os.File) error) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return bare(err)
	}
	return cmp.Or(write(f), f.Close())
}

// Write implements Tree. Zeros in the source's data are written as they are.
func (l *Local) Write(ctx context.Context, p string, from Reader, tick func(int64)) error {
	if err := checkName(p); err != nil {
		return l.wrap(err, "write", p)
	}
	return l.wrap(createFile(l.at(p), func(f *os.File) error {
		buf := make([]byte, 1<<20)
		err := from.Ranges(ctx, func(off, n int64) error {
			s, err := from.Section(ctx, off, n)
			if err != nil {
				return err
			}
			defer s.Close()
			_, err = io.CopyBuffer(&progressWriter{io.NewOffsetWriter(f, off), tick}, &exactReader{s, n}, buf)
			return err
		})
		if err != nil {
			return err
		}
		if err := f.Truncate(from.Size()); err != nil {
			return err
		}
		return f.Sync()
	}), "write", p)
}

// SyncNames makes the names in the tree's root durable. Unlike Sync, it does not wait for the rest of the file system.
func (l *Local) SyncNames() error {
	if runtime.GOOS == "windows" { // it cannot sync a directory
		return nil
	}
	return l.wrap(osfs.OS{}.SyncDir(l.root), "sync", "")
}

// Replace atomically creates or replaces a small private file.
func (l *Local) Replace(p string, data []byte) error {
	return l.wrap(osfs.ReplaceFile(osfs.OS{}, l.at(p), data, 0o600), "write", p)
}

// exactReader returns errShort if r ends before n bytes. Otherwise the rest of the copy would silently be zeros.
type exactReader struct {
	r io.Reader
	n int64
}

func (e *exactReader) Read(p []byte) (int, error) {
	n, err := e.r.Read(p)
	e.n -= int64(n)
	if errors.Is(err, io.EOF) && e.n > 0 {
		err = errShort
	}
	return n, err
}

// progressWriter calls tick with the size of each write.
type progressWriter struct {
	w    io.Writer
	tick func(int64)
}

func (t *progressWriter) Write(p []byte) (int, error) {
	n, err := t.w.Write(p)
	t.tick(int64(n))
	return n, err
}
