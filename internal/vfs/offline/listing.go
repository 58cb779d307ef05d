package offline

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// node is a cached directory entry. It is immutable, and stored with gob.
type node struct {
	Name   string
	Attr   fsapi.Attr
	ACL    []byte // nil: none
	Target string // of a symbolic link
	Cookie uint64 // the server's; 0 in a cache written before 0.27.0

	Normalization vfs.Normalization // of the root; "": none
}

// listing is a cached directory. It is immutable, and stored with gob.
type listing struct {
	Ino, Parent fsapi.Ino
	Entries     []*node // sorted by name
}

// find returns nil if there is no such entry. l may be nil.
func (l *listing) find(name string) *node {
	if l == nil {
		return nil
	}
	i, ok := slices.BinarySearchFunc(l.Entries, name, func(n *node, name string) int { return strings.Compare(n.Name, name) })
	if !ok {
		return nil
	}
	return l.Entries[i]
}

// cookie returns the cookie of entry i. It is the server's, because an NFS client continues a listing through a new
// handle, which may be on the other side of an outage.
func (l *listing) cookie(i int) uint64 { return cmp.Or(l.Entries[i].Cookie, vfs.AfterDots+1+uint64(i)) }

// indexAfter returns the index of the entry that follows a cookie, or fsapi.NotExist (see vfs.ResumeDir).
func (l *listing) indexAfter(cookie uint64) (int, error) {
	if cookie <= vfs.AfterDots {
		return 0, nil
	}
	for i := range l.Entries {
		if l.cookie(i) == cookie {
			return i + 1, nil
		}
	}
	return 0, fsapi.Errorf(fsapi.NotExist, "directory %d had no cookie %d when it was cached", l.Ino, cookie)
}

// cachedDir is a directory that was opened while the server was unreachable.
type cachedDir struct {
	*listing
	session vfs.FS
	cred    *fsapi.Cred
}

// Read implements vfs.Dir, as do the methods below. It omits the attributes, which are stale if the server is back.
func (d cachedDir) Read(_ context.Context, cookie uint64, _ bool, fn func(fsapi.Dirent) bool) error {
	for _, e := range [...]fsapi.Dirent{
		{Name: ".", Ino: d.Ino, Type: fsapi.TypeDirectory, Cookie: 1},
		{Name: "..", Ino: d.Parent, Type: fsapi.TypeDirectory, Cookie: vfs.AfterDots},
	} {
		if e.Cookie > cookie && !fn(e) {
			return nil
		}
	}
	first, err := d.indexAfter(cookie)
	if err != nil {
		return err
	}
	for i, n := range d.Entries[first:] {
		if !fn(fsapi.Dirent{Name: n.Name, Ino: n.Attr.Ino, Type: n.Attr.Type, Cookie: d.cookie(first + i)}) {
			break
		}
	}
	return nil
}

func (d cachedDir) ReadNames(_ context.Context, after, xattr string, fn func(fsapi.Dirent, []byte) bool) error {
	if xattr != "" {
		return vfs.ErrAway
	}
	for _, n := range d.Entries {
		if n.Name > after && !fn(fsapi.Dirent{Name: n.Name, Ino: n.Attr.Ino, Type: n.Attr.Type, Attr: n.Attr}, nil) {
			break
		}
	}
	return nil
}

// Sync works again when the server is back. The NFS door keeps the root open, and syncs it after each change.
func (d cachedDir) Sync(ctx context.Context) error {
	opened, err := d.session.OpenDir(ctx, d.cred, d.Ino)
	if err != nil {
		return err
	}
	defer opened.Close()
	return opened.Sync(ctx)
}

func (cachedDir) Close() error { return nil }
