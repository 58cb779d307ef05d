// Package netfs has clients of NFSv3, NFSv4, 9P2000.L and NBD for tests. They need no kernel. Only that of NFSv4 has a cache.
//
// Paths are absolute in the volume. One outside the export is sent with "..", for the server to
// refuse. Symbolic links are not followed. Errors wrap the errno that the server answered.
package netfs

import (
	"context"
	"net"
	"path/filepath"
	"strings"
)

// Export is a directory that a server exports, and the user who mounts it.
type Export struct {
	Dial func(context.Context) (net.Conn, error)
	Root string // path of the directory
	// Prefix comes before Root at the server, but not in the paths of calls: "/VOLUME", or "" for the default volume.
	Prefix string
	UID    uint32 // also the group's number
}

// names are the steps from the export's directory to a path.
func (e Export) names(p string) []string {
	rel, _ := filepath.Rel(e.Root, p) // both are absolute
	if rel == "." {
		return nil
	}
	return strings.Split(filepath.ToSlash(rel), "/")
}

// Entry is a name in a directory.
type Entry struct {
	Name string
	Dir  bool
}

// Client is what NFS, NFS4 and NineP have in common. Safe for concurrent use.
type Client interface {
	Read(p string) ([]byte, error)
	ReadDir(dir string) ([]Entry, error)
	Create(p string, data []byte, sync bool) error
	Patch(p string, off int, data []byte, sync bool) error
	Truncate(p string, size int) error
	Remove(p string) error
	Rename(from, to string) error
	Link(from, to string) error
	Mkdir(p string) error
	Mode(p string) (uint32, error)
	Chmod(p string, mode uint32) error
	Symlink(target, p string) error
	Readlink(p string) (string, error)
}

// Handle is what File and File4 have in common.
type Handle interface {
	Pread(off, n int) ([]byte, error)
	Pwrite(off int, data []byte) error
	TryLock() (bool, error)
	Unlock() error
	Size() (int, error)
	Close() error
}
