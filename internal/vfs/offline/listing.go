package offline

import (
	"context"
	"slices"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// node is a cached directory entry. It is immutable, and stored with gob.
type node struct {
	Name   string
	Attr   fsapi.Attr
	ACL    []byte // nil: none
	Target string // of a symbolic link
}

// listing is a cached directory, and implements vfs.Dir. It is immutable, and stored with gob.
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

// Read implements vfs.Dir, as do the methods below. A cookie is a position.
func (l *listing) Read(_ context.Context, cookie uint64, _ bool, fn func(fsapi.Dirent) bool) error {
	for ; cookie < vfs.AfterDots+uint64(len(l.Entries)); cookie++ {
		e := fsapi.Dirent{Name: ".", Ino: l.Ino, Type: fsapi.TypeDirectory, Cookie: cookie + 1}
		if cookie >= vfs.AfterDots {
			n := l.Entries[cookie-vfs.AfterDots]
			e.Name, e.Ino, e.Type = n.Name, n.Attr.Ino, n.Attr.Type // omit the attributes, which are stale if the server is back
		} else if cookie == 1 {
			e.Name, e.Ino = "..", l.Parent
		}
		if !fn(e) {
			break
		}
	}
	return nil
}

func (l *listing) ReadNames(_ context.Context, after, xattr string, fn func(fsapi.Dirent, []byte) bool) error {
	if xattr != "" {
		return remote.ErrAway
	}
	for _, n := range l.Entries {
		if n.Name > after && !fn(fsapi.Dirent{Name: n.Name, Ino: n.Attr.Ino, Type: n.Attr.Type, Attr: n.Attr}, nil) {
			break
		}
	}
	return nil
}

func (*listing) Sync(context.Context) error { return remote.ErrAway }

func (*listing) Close() error { return nil }
