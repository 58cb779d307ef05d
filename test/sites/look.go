package sites

import (
	"context"
	"fmt"

	"github.com/zeebo/xxh3"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Look is all that can be seen below a path of a volume: a line for each name. Inode numbers are those of
// the volume, also in a snapshot.
func Look(ctx context.Context, fs vfs.FS, root string) (map[string]string, error) {
	top, err := vfs.Walk(ctx, fs, fsapi.Root, root, true)
	if err != nil {
		return nil, err
	}
	l := &look{ctx: ctx, fs: fs, all: map[string]string{}, buffer: make([]byte, 1<<20)}
	return l.all, l.dir(top.Ino, "")
}

type look struct {
	ctx    context.Context
	fs     vfs.FS
	all    map[string]string
	buffer []byte
}

func (l *look) dir(dir fsapi.Ino, path string) error {
	line, err := l.line(dir)
	if err != nil {
		return err
	}
	l.all[path+"/"] = line
	d, err := l.fs.OpenDir(l.ctx, fsapi.Root, dir)
	if err != nil {
		return err
	}
	defer d.Close()
	var list []fsapi.Dirent
	err = d.ReadNames(l.ctx, "", "", func(e fsapi.Dirent, _ []byte) bool {
		list = append(list, e)
		return true
	})
	if err != nil {
		return err
	}
	for i := range list {
		e := &list[i]
		at := path + "/" + e.Name
		if e.Type == fsapi.TypeDirectory {
			err = l.dir(e.Ino, at)
		} else {
			err = l.file(e, at)
		}
		if err != nil {
			return fmt.Errorf("%q: %w", at, err)
		}
	}
	return nil
}

func (l *look) file(e *fsapi.Dirent, at string) error {
	line, err := l.line(e.Ino)
	if err != nil {
		return err
	}
	more := ""
	switch e.Type {
	case fsapi.TypeSymlink:
		more, err = l.fs.Readlink(l.ctx, e.Ino)
	case fsapi.TypeRegular:
		more, err = l.content(e.Ino)
	}
	l.all[at] = line + " " + more
	return err
}

// line is the attributes of an inode, but for the time of access.
func (l *look) line(ino fsapi.Ino) (string, error) {
	a, err := l.fs.Getattr(l.ctx, ino)
	if err != nil {
		return "", err
	}
	line := fmt.Sprintf("#%d type %d mode %o %d:%d links %d rdev %d skew %d size %d used %d change %d m%v c%v b%v",
		ino.Serial()&uint64(1<<41-1), a.Type, a.Mode, a.Uid, a.Gid, a.Nlink, a.Rdev, a.Skew, a.Size, a.Used, a.Change, a.Mtime.UnixNano(), a.Ctime.UnixNano(), a.Btime.UnixNano())
	names, err := l.fs.Listxattr(l.ctx, fsapi.Root, ino)
	if err != nil {
		return "", err
	}
	for _, name := range names {
		v, err := l.fs.Getxattr(l.ctx, fsapi.Root, ino, name)
		if err != nil {
			return "", err
		}
		line += fmt.Sprintf(" %s=%q", name, v)
	}
	return line, nil
}

// content is a file's bytes as a sum, with where its holes begin.
func (l *look) content(ino fsapi.Ino) (string, error) {
	f, err := l.fs.Open(l.ctx, fsapi.Root, ino, vfs.OpenRead)
	if err != nil {
		return "", err
	}
	defer func() { _ = f.Close() }() // it was only read
	a, err := f.Attr(l.ctx)
	if err != nil {
		return "", err
	}
	sum, p := xxh3.New(), l.buffer // sparse files make gigabytes of this, too much for a cryptographic hash
	for at := int64(0); at < a.Size; {
		n, err := f.ReadAt(l.ctx, p, at)
		if err != nil || n == 0 {
			return "", fmt.Errorf("read at %d of %d: %d bytes, %w", at, a.Size, n, err)
		}
		_, _ = sum.Write(p[:n]) // it never fails
		at += int64(n)
	}
	text := fmt.Sprintf("%x", sum.Sum128().Bytes())
	for at := int64(0); at < a.Size; {
		hole, err := f.Seek(l.ctx, at, true)
		if err != nil {
			return "", err
		}
		text += fmt.Sprint(" ", hole)
		if at, err = f.Seek(l.ctx, hole, false); err != nil {
			break // there is no more data
		}
	}
	return text, nil
}
