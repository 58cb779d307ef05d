package httpdoor

import (
	"archive/zip"
	"cmp"
	"context"
	"io"
	iofs "io/fs"
	"iter"
	"math"
	"strings"
	"unicode/utf8"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Zip streams the tree at dir as a zip archive whose root directory is named top. Special files and entries that the
// caller may not read are left out, and listed in a file named ZipNotes. Virtual and temporary files are left out
// silently. Entries are not compressed, because most user data already is.
func Zip(ctx context.Context, w io.Writer, fs vfs.FS, cred *fsapi.Cred, dir fsapi.Ino, top string) error {
	return newZipper(ctx, w, fs, cred).tree(dir, top)
}

// ZipWithoutSymlinks is Zip for a caller who must not learn the targets of symlinks. It lists them as left out.
func ZipWithoutSymlinks(ctx context.Context, w io.Writer, fs vfs.FS, cred *fsapi.Cred, dir fsapi.Ino, top string) error {
	z := newZipper(ctx, w, fs, cred)
	z.hidesTargets = true
	return z.tree(dir, top)
}

func (z *zipper) tree(dir fsapi.Ino, top string) error {
	a, err := z.fs.Getattr(z.ctx, dir)
	if err != nil {
		return err
	}
	z.top, top = dir, portableName(top)
	if err := z.directory(&a, top+"/"); err != nil {
		return err
	}
	return z.close(func(name string) bool { return name == top })
}

// ZipSelection is Zip for some paths below the directory base, which are also their names in the zip file. Those that
// have been removed meanwhile are left out.
func ZipSelection(ctx context.Context, w io.Writer, fs vfs.FS, cred *fsapi.Cred, base string, paths iter.Seq[string]) error {
	z := newZipper(ctx, w, fs, cred)
	top, err := vfs.Walk(ctx, fs, cred, base, true)
	if err != nil {
		return err
	}
	for _, path := range outermost(paths) {
		if err := z.selected(base, top.Ino, path); err != nil {
			return err
		}
	}
	return z.close(func(name string) bool { return z.isTaken(top.Ino, "", name) })
}

// selected adds the entry at a path below base, whose inode is dir.
func (z *zipper) selected(base string, dir fsapi.Ino, path string) error {
	names, parent := strings.Split(path, "/"), ""
	e := fsapi.Dirent{Name: names[len(names)-1]}
	var err error
	for i := 0; i < len(names)-1 && err == nil; i++ {
		parent = z.pathOf(dir, parent, names[i]) + "/"
		e.Attr, err = vfs.Walk(z.ctx, z.fs, z.cred, base+"/"+strings.Join(names[:i+1], "/"), true)
		dir = e.Attr.Ino
	}
	if err == nil {
		e.Attr, err = z.fs.Lookup(z.ctx, z.cred, dir, e.Name)
	}
	if fsapi.KindOf(err) == fsapi.NotExist {
		return nil
	}
	if err != nil {
		return err
	}
	return z.entry(dir, &e, parent)
}

type zipper struct {
	ctx          context.Context
	out          *zip.Writer
	fs           vfs.FS
	cred         *fsapi.Cred
	top          fsapi.Ino
	hidesTargets bool

	renamed map[string]string // the new paths of the entries whose names had to change, by their old ones
	given   map[string]bool   // the values of renamed
	notes   []string          // the first lines of ZipNotes
	noted   int               // all lines
}

func newZipper(ctx context.Context, w io.Writer, fs vfs.FS, cred *fsapi.Cred) *zipper {
	return &zipper{ctx: ctx, out: zip.NewWriter(w), fs: fs, cred: cred, renamed: map[string]string{}, given: map[string]bool{}}
}

// IsVirtual reports whether ino is a virtual inode that the server synthesizes, such as .strake.
func IsVirtual(ino fsapi.Ino) bool {
	return ino >= fsapi.FirstVirtualIno && ino < fsapi.FirstSnapshotIno
}

// Temporary reports whether a name is that of an upload or a copy that is still being written.
func Temporary(name string) bool { return strings.HasPrefix(name, fsapi.TempPrefix) }

// create adds an entry. Setting a mode marks it as made on Unix, so that extractors preserve names that are not UTF-8.
func (z *zipper) create(a *fsapi.Attr, path string) (io.Writer, error) {
	if z.ctx.Err() != nil {
		return nil, contextError(z.ctx)
	}
	if len(path) > math.MaxUint16 {
		return nil, fsapi.Errorf(fsapi.NameTooLong, "a path in a zip file has at most %d bytes: download a directory further down", math.MaxUint16)
	}
	mode := iofs.FileMode(0o644)
	if a.Mode&0o111 != 0 {
		mode = 0o755
	}
	switch a.Type {
	case fsapi.TypeDirectory:
		mode = iofs.ModeDir | 0o755
	case fsapi.TypeSymlink:
		mode = iofs.ModeSymlink | 0o777
	}
	h := &zip.FileHeader{Name: path, Modified: a.Mtime, NonUTF8: !utf8.ValidString(path)}
	h.SetMode(mode)
	return z.out.CreateHeader(h)
}

// directory adds a tree. path ends in a slash.
func (z *zipper) directory(a *fsapi.Attr, path string) error {
	d, err := z.fs.OpenDir(z.ctx, z.cred, a.Ino)
	// Unreadable subdirectories are omitted, like unreadable files.
	denied := func(err error) bool { return a.Ino != z.top && fsapi.KindOf(err) == fsapi.Access }
	switch {
	case fsapi.KindOf(err) == fsapi.Stale: // removed meanwhile
		return nil
	case denied(err):
		return z.omit(path, whyDenied)
	case err != nil:
		return err
	}
	defer d.Close()
	if _, err := z.create(a, path); err != nil {
		return err
	}
	var failed error
	err = d.Read(z.ctx, 0, true, func(e fsapi.Dirent) bool {
		failed = z.entry(a.Ino, &e, path)
		return failed == nil
	})
	if failed == nil && denied(err) {
		return z.omit(path, whyDenied)
	}
	if failed == nil && err == nil && hidesKeys(z.ctx, z.fs, z.cred, a.Ino) {
		return z.omit(path+"…", errHiddenKeys.Error())
	}
	return cmp.Or(failed, err)
}

// entry adds an entry of dir, if it belongs in a zip file. parent is the path of dir there: empty, or with a final slash.
func (z *zipper) entry(dir fsapi.Ino, e *fsapi.Dirent, parent string) error {
	if e.Name == "." || e.Name == ".." || IsVirtual(e.Attr.Ino) || Temporary(e.Name) || vfs.IsUploadTemp(e.Name) {
		return nil
	}
	switch path := z.pathOf(dir, parent, e.Name); {
	case e.Attr.Type == fsapi.TypeDirectory:
		return z.directory(&e.Attr, path+"/")
	case e.Attr.Type == fsapi.TypeRegular:
		return z.file(dir, e, path)
	case e.Attr.Type != fsapi.TypeSymlink:
		return z.omit(path, "a zip file cannot hold devices, pipes or sockets")
	case z.hidesTargets:
		return z.omit(path, "symbolic links are not shared")
	default:
		return z.symlink(dir, e, path)
	}
}

// symlink stores the target as the content, as Info-ZIP does.
func (z *zipper) symlink(dir fsapi.Ino, e *fsapi.Dirent, path string) error {
	var target string
	removed, err := vfs.ReadEntry(z.ctx, z.fs, z.cred, dir, e, func(a *fsapi.Attr) (err error) {
		target, err = z.fs.Readlink(z.ctx, a.Ino)
		return err
	})
	switch {
	case removed:
		return nil
	case fsapi.KindOf(err) == fsapi.Access:
		return z.omit(path, whyDenied)
	case err != nil:
		return err
	}
	return z.text(&e.Attr, path, target)
}

func (z *zipper) text(a *fsapi.Attr, path, content string) error {
	out, err := z.create(a, path)
	if err == nil {
		_, err = io.WriteString(out, content)
	}
	return err
}

// file adds one consistent version of a file, unless it has been removed or the caller may not read it.
func (z *zipper) file(dir fsapi.Ino, e *fsapi.Dirent, path string) error {
	var failed error // after the entry was begun
	var opened bool  // after the open, fsapi.Access is a failure of the read, and no reason to omit the file
	removed, err := vfs.ReadEntry(z.ctx, z.fs, z.cred, dir, e, func(found *fsapi.Attr) error {
		f, a, err := OpenContent(z.ctx, z.fs, z.cred, found.Ino, vfs.OpenRead)
		opened = err == nil
		if err != nil {
			return err
		}
		defer func() { _ = f.Close() }() // the file was only read
		content := NewContent(vfs.WithoutRetries(z.ctx), f, a.Size)
		if a.Size > 0 { // read before writing the header, while a retry with a newer version is still possible
			if err := content.refill(localReadSize); err != nil {
				return err
			}
		}
		var out io.Writer
		if out, failed = z.create(&a, path); failed == nil {
			_, failed = io.Copy(out, content)
		}
		return nil
	})
	switch {
	case removed:
		return nil
	case !opened && fsapi.KindOf(err) == fsapi.Access:
		return z.omit(path, whyDenied)
	}
	return cmp.Or(err, failed)
}
