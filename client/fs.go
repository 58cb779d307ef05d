package client

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"syscall"

	rest "github.com/strakefs/strake/internal/client"
	"github.com/strakefs/strake/internal/core/api"
)

// FS returns the volume as a read-only file system, all of whose operations use ctx. It implements [fs.StatFS],
// [fs.ReadDirFS], [fs.ReadFileFS] and [fs.ReadLinkFS]. Regular files open as [*File], so it works with
// [net/http.FileServerFS]. Names follow [fs.ValidPath]: they have no leading slash, and are valid UTF-8.
//
// As with [os.DirFS], symbolic links are followed, so [fs.Sub] does not confine a reader to a directory. A token that
// was created with --path does.
func (v *Volume) FS(ctx context.Context) fs.FS { return &volumeFS{ctx: ctx, volume: v, root: "."} }

// SnapshotFS is like FS for the files of a snapshot. A symbolic link with an absolute target leads to the present
// state of the volume. The other methods of Volume reach the same files below ".strake/snapshots/NAME".
func (v *Volume) SnapshotFS(ctx context.Context, snapshot string) fs.FS {
	f := &volumeFS{ctx: ctx, volume: v, root: ".strake/snapshots/" + snapshot}
	if strings.Contains(snapshot, "/") || checkName(f.root) != nil {
		f.err = invalid("invalid snapshot name %q", snapshot)
	}
	return f
}

type volumeFS struct {
	ctx    context.Context
	volume *Volume
	root   string
	err    error // of every operation; nil: root is valid
}

var (
	_ fs.StatFS     = (*volumeFS)(nil)
	_ fs.ReadDirFS  = (*volumeFS)(nil)
	_ fs.ReadFileFS = (*volumeFS)(nil)
	_ fs.ReadLinkFS = (*volumeFS)(nil)
)

// within calls a method of the volume for a name of the file system, and reports errors under that name.
func within[T any](f *volumeFS, op, name string, method func(context.Context, string) (T, error)) (v T, err error) {
	if f.err != nil {
		return v, pathError(op, name, f.err)
	}
	if !fs.ValidPath(name) {
		return v, pathError(op, name, fs.ErrInvalid)
	}
	v, err = method(f.ctx, path.Join(f.root, name))
	if e, ok := errors.AsType[*fs.PathError](err); ok {
		err = e.Err
	}
	if errors.Is(err, fs.ErrNotExist) { // much code that takes an fs.FS asks os.IsNotExist, which does not unwrap
		err = fs.ErrNotExist
	}
	return v, pathError(op, name, err)
}

func (f *volumeFS) Open(name string) (fs.File, error) {
	return within(f, "open", name, func(ctx context.Context, full string) (fs.File, error) {
		info, err := f.volume.Stat(ctx, full)
		if err != nil {
			return nil, err
		}
		if info.name = path.Base(name); info.IsDir() {
			return &directory{fsys: f, name: name, info: info}, nil
		}
		if err := checkRegular(info); err != nil {
			return nil, err
		}
		return f.volume.newFile(ctx, full, info), nil
	})
}

func (f *volumeFS) Stat(name string) (fs.FileInfo, error) { return f.stat("stat", name, f.volume.Stat) }

func (f *volumeFS) Lstat(name string) (fs.FileInfo, error) {
	return f.stat("lstat", name, f.volume.Lstat)
}

func (f *volumeFS) stat(op, name string, method func(context.Context, string) (*FileInfo, error)) (fs.FileInfo, error) {
	info, err := within(f, op, name, method)
	if err != nil {
		return nil, err
	}
	info.name = path.Base(name) // "." also for the root of a snapshot
	return info, nil
}

func (f *volumeFS) ReadLink(name string) (string, error) {
	info, err := within(f, "readlink", name, f.volume.Lstat)
	if err != nil {
		return "", err
	}
	if info.mode.Type() != fs.ModeSymlink {
		return "", pathError("readlink", name, invalid("not a symbolic link"))
	}
	return info.target, nil
}

func (f *volumeFS) ReadFile(name string) ([]byte, error) {
	return within(f, "read", name, f.volume.ReadFile)
}

func (f *volumeFS) ReadDir(name string) ([]fs.DirEntry, error) {
	list, err := (&directory{fsys: f, name: name}).ReadDir(-1)
	slices.SortFunc(list, func(a, b fs.DirEntry) int { return strings.Compare(a.Name(), b.Name()) })
	return list, err
}

// directory is an open directory of a volumeFS. It holds one page of entries.
type directory struct {
	fsys  *volumeFS
	name  string
	info  *FileInfo
	page  api.Listing // the entries that were not returned yet
	begun bool        // a page was fetched
}

var _ fs.ReadDirFile = (*directory)(nil)

func (d *directory) Stat() (fs.FileInfo, error) { return d.info, nil }
func (d *directory) Read([]byte) (int, error)   { return 0, pathError("read", d.name, syscall.EISDIR) }
func (d *directory) Close() error               { return nil }

func (d *directory) ReadDir(n int) (list []fs.DirEntry, err error) {
	for n <= 0 || len(list) < n {
		if len(d.page.Entries) > 0 {
			list = append(list, fs.FileInfoToDirEntry(entryOf(&d.page.Entries[0])))
			d.page.Entries = d.page.Entries[1:]
		} else if d.begun && d.page.Next == "" {
			break
		} else if err := d.nextPage(); err != nil {
			return list, err
		}
	}
	if n > 0 && len(list) == 0 {
		return nil, io.EOF
	}
	return list, nil
}

func (d *directory) nextPage() error {
	v := d.fsys.volume
	page, err := within(d.fsys, "readdir", d.name, func(ctx context.Context, full string) (api.Listing, error) {
		page, err := v.rest.ListPage(ctx, v.name, absolute(full), rest.Page{After: d.page.Next})
		return page, classify(ctx, err)
	})
	if err == nil {
		d.page, d.begun = page, true
	}
	return err
}
