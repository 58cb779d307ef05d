//go:build linux

package rsync

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// attributes is what a copy must keep of an inode.
type attributes struct {
	Mode     uint32 // with the type
	UID, GID uint32
	Mtime    unix.Timespec
	Content  string // a file's size and checksum, a symlink's target, or a device's number
	Sparse   bool   // a large file that is mostly holes
	Xattrs   string // with the ACLs
}

type entry struct {
	attributes
	names []string // all names of the inode in the tree, sorted
	// They change whenever the entry is written.
	inode uint64
	ctime unix.Timespec
}

func (e entry) fileType() uint32 { return e.Mode & unix.S_IFMT }

func (e entry) String() string {
	if e.Mode == 0 {
		return "nothing"
	}
	return fmt.Sprintf("mode=%o owner=%d:%d mtime=%d.%09d content=%.60q sparse=%v names=%.40q%s",
		e.Mode, e.UID, e.GID, e.Mtime.Sec, e.Mtime.Nsec, e.Content, e.Sparse, e.names, e.Xattrs)
}

// listing describes a tree by relative path. The root is ".".
type listing map[string]entry

func (l listing) paths() []string { return slices.Sorted(maps.Keys(l)) }

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// walk reads a tree. One that does not exist is empty.
func walk(t *testing.T, root string) listing {
	t.Helper()
	l, names := listing{}, map[uint64][]string{}
	if _, err := os.Lstat(root); errors.Is(err, fs.ErrNotExist) {
		return l
	}
	buf := make([]byte, 256<<10)
	must(t, filepath.WalkDir(root, func(full string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		path, _ := filepath.Rel(root, full)
		e, err := describe(full, buf)
		if err != nil {
			return fmt.Errorf("%q: %w", full, err)
		}
		l[path], names[e.inode] = e, append(names[e.inode], path)
		return nil
	}))
	for path, e := range l {
		e.names = slices.Sorted(slices.Values(names[e.inode]))
		l[path] = e
	}
	return l
}

func describe(path string, buf []byte) (e entry, err error) {
	var st unix.Stat_t
	if err := unix.Lstat(path, &st); err != nil {
		return e, err
	}
	e = entry{attributes: attributes{Mode: st.Mode, UID: st.Uid, GID: st.Gid, Mtime: st.Mtim}, inode: st.Ino, ctime: st.Ctim}
	switch e.fileType() {
	case unix.S_IFREG:
		e.Content, e.Sparse, err = readFile(path, buf)
	case unix.S_IFLNK:
		e.Content, err = os.Readlink(path)
	case unix.S_IFCHR, unix.S_IFBLK:
		e.Content = fmt.Sprintf("%d,%d", unix.Major(st.Rdev), unix.Minor(st.Rdev))
	}
	if err != nil {
		return e, err
	}
	n, err := unix.Llistxattr(path, buf)
	if err != nil {
		return e, err
	}
	for _, name := range slices.Sorted(strings.FieldsFuncSeq(string(buf[:n]), func(r rune) bool { return r == 0 })) {
		if n, err = unix.Lgetxattr(path, name, buf); err != nil {
			return e, fmt.Errorf("%q: %w", name, err)
		}
		e.Xattrs += fmt.Sprintf(" %q=%d/%08x", name, n, crc32.ChecksumIEEE(buf[:n]))
	}
	return e, nil
}

func readFile(path string, buf []byte) (content string, sparse bool, err error) {
	f, err := os.Open(path)
	if err != nil {
		return "", false, err
	}
	defer f.Close()
	sum := crc32.NewIEEE()
	size, err := io.CopyBuffer(sum, struct{ io.Reader }{f}, buf)
	if err != nil {
		return "", false, err
	}
	content = fmt.Sprintf("%d/%08x", size, sum.Sum32())
	if size < sparseSize {
		return content, false, nil
	}
	for at, data := int64(0), int64(0); ; {
		from, err := f.Seek(at, unix.SEEK_DATA)
		if errors.Is(err, unix.ENXIO) {
			return content, data < size/2, nil
		}
		if err == nil {
			at, err = f.Seek(from, unix.SEEK_HOLE)
		}
		if err != nil {
			return "", false, err
		}
		data += at - from
	}
}

// unlike returns the paths at which two trees differ, sorted.
func unlike(a, b listing) (paths []string) {
	both := maps.Clone(a)
	maps.Copy(both, b)
	for _, path := range both.paths() {
		if a[path].attributes != b[path].attributes || !slices.Equal(a[path].names, b[path].names) {
			paths = append(paths, path)
		}
	}
	return paths
}

// matching returns the paths of the entries that are accepted, sorted.
func (l listing) matching(accept func(entry) bool) []string {
	return slices.DeleteFunc(l.paths(), func(path string) bool { return !accept(l[path]) })
}
