package transfer

import (
	"context"
	"io"
	"iter"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Entry describes one name of an inode, with the attributes that lstat(2) returns.
type Entry struct {
	Path     string // relative to the tree's root, slash-separated, not necessarily UTF-8; "" is the root
	Type     fsapi.FileType
	Mode     uint32 // permission bits with set-id and sticky
	Uid, Gid uint32
	Nlink    uint32
	Rdev     uint32
	Size     int64 // bytes of a regular file
	Atime    time.Time
	Mtime    time.Time
	Ctime    time.Time
	Target   string // of a symlink
	ID       FileID
	Xattrs   map[string][]byte // nil where there are none
	// Err says why a listed name could not be examined. If Type is set, only Xattrs is incomplete.
	Err error
}

// FileID is the same for all names of an inode.
type FileID struct{ Dev, Ino uint64 }

// Name returns the last element of Path.
func (e *Entry) Name() string { return e.Path[strings.LastIndexByte(e.Path, '/')+1:] }

func (e *Entry) isDir() bool { return e != nil && e.Type == fsapi.TypeDirectory }

// join is path.Join for paths that are clean.
func join(dir, name string) string {
	if dir == "" || name == "" {
		return dir + name
	}
	return dir + "/" + name
}

// Fingerprint identifies a directory, whether it is reached through the server's API or through a local mount.
// The two have no common device number, and inode numbers repeat across file systems, so the times in
// nanoseconds tell unrelated directories apart.
type Fingerprint struct {
	Ino                  uint64
	MtimeNano, CtimeNano int64 // Unix
}

func (e *Entry) fingerprint() Fingerprint {
	return Fingerprint{e.ID.Ino, e.Mtime.UnixNano(), e.Ctime.UnixNano()}
}

// Tree is a directory tree that can be the source or the destination of a copy. Its errors have an fsapi.Kind
// and name the path. Safe for concurrent use.
type Tree interface {
	// String returns the tree's location, for messages.
	String() string
	// List yields the entries of a directory in byte order of their names, with
	// their extended attributes. An error ends it: fsapi.NotExist, fsapi.NotDir.
	List(ctx context.Context, dir string) iter.Seq2[*Entry, error]
	// Stat returns the entry at path, without following a symlink.
	Stat(ctx context.Context, path string) (*Entry, error)
	// Ancestors returns the fingerprints of the root, which must exist, and then of each directory above it.
	Ancestors(ctx context.Context) ([]Fingerprint, error)
	// Open opens a regular file for reading. size is the one expected, in bytes.
	Open(ctx context.Context, path string, size int64) (Reader, error)

	// Capabilities reports what the caller can store. A feature that cannot be probed is assumed to work.
	Capabilities(ctx context.Context) Capabilities
	// HasTrash reports whether the file at path is known to be kept if it is replaced.
	HasTrash(ctx context.Context, path string) bool
	// Apply carries out the steps of each change in order, until one fails.
	// Changes must not depend on each other.
	Apply(ctx context.Context, changes ...*Change)
	// Write durably creates a regular file of mode 0600 with the content and holes of from. It calls tick with
	// each number of bytes written, which is negative if bytes must be sent again.
	Write(ctx context.Context, path string, from Reader, tick func(int64)) error
	// Sync blocks until all earlier changes are durable.
	Sync(ctx context.Context) error
}

// Reader is an open regular file. Not for concurrent use.
type Reader interface {
	// Size and Mtime are those of the file when it was opened.
	Size() int64
	Mtime() time.Time
	// Ranges calls fn for each range of data in ascending order, skipping holes.
	Ranges(ctx context.Context, fn func(off, n int64) error) error
	// Section reads [off, off+n).
	Section(ctx context.Context, off, n int64) (io.ReadCloser, error)
	// Changed reports whether the bytes read so far may not be those that the
	// file had when it was opened.
	Changed(ctx context.Context) (bool, error)
	// Close releases the file. It returns no error, because the file was only read.
	Close()
}

// Change is the steps that remain to be done to one file. After Tree.Apply,
// Steps is empty, or begins with the step that failed with Err.
type Change struct {
	Steps []Step
	Err   error
}

// Step is one system call on Path. None follows a symlink.
type Step struct {
	Op    Op
	Path  string
	Entry *Entry // has the values to set
	Name  string // of an extended attribute; the new path of OpLink and OpRename
	Data  []byte // content of a regular file; value of an extended attribute
}

// Op is what a Step does.
type Op uint8

// The operations.
const (
	OpCreate Op = iota // a file of Entry's type, accessible only to its owner
	OpRemove           // a name, or an empty directory
	OpLink
	OpRename
	OpChown // owner and group
	OpChgrp
	OpChmod
	OpTimes
	OpSetXattr
	OpRemoveXattr
)

// applySteps applies steps in order, and stops at the first error.
func applySteps(ctx context.Context, t Tree, steps ...Step) error {
	c := Change{Steps: steps}
	t.Apply(ctx, &c)
	return c.Err
}

// The attributes that hold POSIX ACLs.
const (
	aclPrefix  = "system.posix_acl_"
	accessACL  = aclPrefix + "access"
	defaultACL = aclPrefix + "default"
)

// isCopiedXattr reports whether an extended attribute is copied. A storage policy applies only to its own store,
// and XFS lists each ACL a second time as trusted.SGI_ACL_*.
func isCopiedXattr(name string) bool {
	return name != vfs.PolicyXattr && !strings.HasPrefix(name, "trusted.SGI_ACL_")
}
