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

// Entry is one name of an inode, and what lstat(2) says of it.
type Entry struct {
	Path     string // from the root of its tree, slash-separated, not cleaned of any byte; "" is the root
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

// Name is the last part of Path.
func (e *Entry) Name() string { return e.Path[strings.LastIndexByte(e.Path, '/')+1:] }

func (e *Entry) isDir() bool { return e != nil && e.Type == fsapi.TypeDirectory }

// join is path.Join for paths that are clean.
func join(dir, name string) string {
	if dir == "" || name == "" {
		return dir + name
	}
	return dir + "/" + name
}

// Place tells a directory from others, also one on the server from a mount of
// it here: file systems number inodes alike, but do not change those of one
// number in the same nanosecond.
type Place struct {
	Ino                  uint64
	MtimeNano, CtimeNano int64 // Unix
}

func (e *Entry) place() Place { return Place{e.ID.Ino, e.Mtime.UnixNano(), e.Ctime.UnixNano()} }

// Tree is a file system below one directory. Safe for concurrent use. Errors are
// of fsapi kinds and name the path.
type Tree interface {
	// String says where it is, for messages.
	String() string
	// List yields the entries of a directory in byte order of their names, with
	// their extended attributes. An error ends it: fsapi.NotExist, fsapi.NotDir.
	List(ctx context.Context, dir string) iter.Seq2[*Entry, error]
	// Stat is one entry.
	Stat(ctx context.Context, path string) (*Entry, error)
	// Above is the root, which must be there, and the directories above it.
	Above(ctx context.Context) ([]Place, error)
	// Open opens a regular file for reading. size is the one expected, in bytes.
	Open(ctx context.Context, path string, size int64) (Reader, error)

	// Capabilities says what the caller can store. What cannot be found out counts as possible.
	Capabilities(ctx context.Context) Capabilities
	// Apply carries out the steps of each change in order, until one fails.
	// Changes must not depend on each other.
	Apply(ctx context.Context, changes ...*Change)
	// Write creates a private regular file with the content and the holes of
	// from, durably. tick is told of bytes as they go.
	Write(ctx context.Context, path string, from Reader, tick func(int64)) error
	// Sync returns when everything done is durable.
	Sync(ctx context.Context) error
}

// Reader is an open regular file. Not for concurrent use.
type Reader interface {
	// Size and Mtime are those of the file when it was opened.
	Size() int64
	Mtime() time.Time
	// Ranges calls fn for what is not a hole, ascending.
	Ranges(ctx context.Context, fn func(off, n int64) error) error
	// Section reads [off, off+n).
	Section(ctx context.Context, off, n int64) (io.ReadCloser, error)
	// Changed reports whether the bytes read so far may not be those that the
	// file had when it was opened.
	Changed(ctx context.Context) (bool, error)
	// Close releases the file: nothing is to be lost by it.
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
	OpCreate Op = iota // a file of Entry's type, which only its owner may use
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

// do carries out steps that depend on each other, and returns the first error.
func do(ctx context.Context, t Tree, steps ...Step) error {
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

// copied reports whether an extended attribute is copied: a policy is the store's own, and XFS shows each ACL twice.
func copied(name string) bool {
	return name != vfs.PolicyXattr && !strings.HasPrefix(name, "trusted.SGI_ACL_")
}
