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

// Zip streams the tree at dir as a zip archive whose root directory is named top. It omits symlinks and special
// files, which zip cannot represent portably, as well as virtual files, temporary files, and entries that the
// caller may not read. Entries are not compressed, because most user data already is.
func Zip(ctx context.Context, w io.Writer, fs vfs.FS, cred *fsapi.Cred, dir fsapi.Ino, top string) error {
	z := &zipper{ctx: ctx, out: zip.NewWriter(w), fs: fs, cred: cred, top: dir}
	a, err := fs.Getattr(ctx, dir)
	if err != nil {
		return err
	}
	if err := z.directory(&a, top+"/"); err != nil {
		return err
	}
	return z.out.Close()
}

// ZipSelection is Zip for some paths below the directory base, which are also their names in the zip file. Those that
// have been removed meanwhile are left out.
func ZipSelection(ctx context.Context, w io.Writer, fs vfs.FS, cred *fsapi.Cred, base string, paths iter.Seq[string]) error {
	z := &zipper{ctx: ctx, out: zip.NewWriter(w), fs: fs, cred: cred}
	for path := range paths {
		dir, name, err := vfs.WalkParent(ctx, fs, cred, base+"/"+path)
		e := fsapi.Dirent{Name: name}
		if err == nil {
			e.Attr, err = fs.Lookup(ctx, cred, dir.Ino, name)
		}
		if fsapi.KindOf(err) == fsapi.NotExist {
			continue
		}
		if err == nil {
			err = z.entry(dir.Ino, &e, path)
		}
		if err != nil {
			return err
		}
	}
	return z.out.Close()
}

type zipper struct {
	ctx  context.Context
	out  *zip.Writer
	fs   vfs.FS
	cred *fsapi.Cred
	top  fsapi.Ino
}

// IsVirtual reports whether ino is a virtual inode that the server synthesizes, such as .strake.
func IsVirtual(ino fsapi.Ino) bool {
	return ino >= fsapi.FirstVirtualIno && ino < fsapi.FirstSnapshotIno
}

// Temporary reports whether a name is that of an upload or a copy that is still being written.
func Temporary(name string) bool { return strings.HasPrefix(name, fsapi.TempPrefix) }

// create adds an entry. Backslashes are replaced, because Windows would treat them as separators (APPNOTE.TXT,
// 4.4.17.1). Setting a mode marks the entry as made on Unix, so that extractors preserve names that are not
// UTF-8.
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
	if a.Type == fsapi.TypeDirectory {
		mode = iofs.ModeDir | 0o755
	}
	h := &zip.FileHeader{Name: strings.ReplaceAll(path, `\`, "_"), Modified: a.Mtime, NonUTF8: !utf8.ValidString(path)}
	h.SetMode(mode)
	return z.out.CreateHeader(h)
}

// directory adds a tree. path ends in a slash.
func (z *zipper) directory(a *fsapi.Attr, path string) error {
	d, err := z.fs.OpenDir(z.ctx, z.cred, a.Ino)
	// Unreadable subdirectories are omitted, like unreadable files.
	denied := func(err error) bool { return a.Ino != z.top && fsapi.KindOf(err) == fsapi.Access }
	if fsapi.KindOf(err) == fsapi.Stale || denied(err) { // Stale: removed meanwhile
		return nil
	}
	if err != nil {
		return err
	}
	defer d.Close()
	if _, err := z.create(a, path); err != nil {
		return err
	}
	var failed error
	err = d.Read(z.ctx, 0, true, func(e fsapi.Dirent) bool {
		failed = z.entry(a.Ino, &e, path+e.Name)
		return failed == nil
	})
	if failed != nil || denied(err) {
		return failed
	}
	return err
}

// entry adds an entry of dir, if it belongs in a zip file.
func (z *zipper) entry(dir fsapi.Ino, e *fsapi.Dirent, path string) error {
	switch {
	case e.Name == "." || e.Name == ".." || IsVirtual(e.Attr.Ino) || Temporary(e.Name) || vfs.IsUploadTemp(e.Name):
	case e.Attr.Type == fsapi.TypeDirectory:
		return z.directory(&e.Attr, path+"/")
	case e.Attr.Type == fsapi.TypeRegular:
		return z.file(dir, e, path)
	}
	return nil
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
	if removed || !opened && fsapi.KindOf(err) == fsapi.Access {
		return nil
	}
	return cmp.Or(err, failed)
}
