// Package keyspace maps the keys, versions and multipart uploads of an S3 bucket to the files of a volume.
//
// It owns: the file names below, and looking up, listing and replacing keys while other clients change them. It must
// not know HTTP, users or access policies.
//
// A key is a path in the bucket's directory, so every object is a file and every file an object. Names that begin
// with ".s3~" are reserved, and never appear in a key:
//
//	.s3~self       in a directory: the object whose key is the directory's path, as when
//	               there are keys a and a/b
//	.s3~0 .s3~1 .s3~2
//	               the key components "", "." and "..", as in a//b
//	.s3~qNAME      the component NAME, which itself begins with .s3~ or is .strake
//	.s3~lHASH      a component that is too long or has a zero byte: the first 40 digits of
//	               its SHA-256. The attribute user.s3.name holds the component
//	.s3~versions/NAME/VERSION
//	               the noncurrent versions of the sibling NAME: see package objectmeta
//	.s3~uploads/ID/NUMBER
//	               the parts of a multipart upload: see Upload
//	.s3~tmp-…      an object that is still being received
//
// An empty object whose key ends in a slash, which clients use as a folder, is a directory with a record. Symbolic links
// and special files are not objects: a link could lead outside of what a policy allows.
package keyspace

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// Bucket is one user's access to the keys of a bucket.
type Bucket struct {
	FS         vfs.FS
	Root       *fsapi.Attr // the bucket's directory
	Path       string      // of Root in the volume; "" for a whole volume
	Versioned  bool        // versioning is enabled or suspended
	UserCred   *fsapi.Cred // for the keys, which are subject to file modes
	ServerCred *fsapi.Cred // for reserved names and attributes
	// MovesRetained lets a retained file a become a/.s3~self, for a key a/b. Its key and its retention stay.
	MovesRetained bool
	// Access, if set, names further directories that stay when their last key is deleted.
	Access interface {
		Keeps(key string, dir *fsapi.Attr) bool
	}
	// Lookahead, if set, is ended by the first lookup of a key, so that retries see fresh results.
	Lookahead *vfs.Lookahead
	Index     *objectmeta.Index // may be nil
	// UploadIndex is required for creating, listing and removing uploads.
	UploadIndex *UploadIndex

	soughtID string // of FindVersion: see objectmeta.History.IdentifyBeside
}

// Error is a failure that has its own S3 error code.
type Error struct{ Code, Message string }

// Error implements error.
func (e *Error) Error() string { return e.Message }

func errorf(code, format string, args ...any) error {
	return &Error{code, fmt.Sprintf(format, args...)}
}

func errNoSuchKey(key string) error {
	return errorf("NoSuchKey", "The specified key does not exist: %s", key)
}

// IsMissing reports whether err is NoSuchKey or NoSuchVersion.
func IsMissing(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && (e.Code == "NoSuchKey" || e.Code == "NoSuchVersion")
}

func isStale(err error) bool { return fsapi.KindOf(err) == fsapi.Stale }

func isAny(err error, kinds ...fsapi.Kind) bool {
	return slices.ContainsFunc(kinds, func(k fsapi.Kind) bool { return errors.Is(err, k) })
}

// LostRace reports whether a change failed because its key changed after the lookup.
func LostRace(err error) bool {
	return isAny(err, fsapi.Precondition, fsapi.Exist, fsapi.NotExist, fsapi.IsDir, fsapi.NotDir, fsapi.Stale, fsapi.Conflict)
}

// MaxTries limits the retries after lost races.
const MaxTries = 50

// lookupPath resolves names from the bucket's directory without following symbolic links.
func (b *Bucket) lookupPath(ctx context.Context, names ...string) (at fsapi.Attr, err error) {
	at = *b.Root
	for _, name := range names {
		if at, err = b.FS.Lookup(ctx, b.ServerCred, at.Ino, name); err != nil {
			break
		}
	}
	return at, err
}

// readDir returns all entries of a directory.
func (b *Bucket) readDir(ctx context.Context, dir fsapi.Ino) (entries []fsapi.Dirent, err error) {
	h, err := b.FS.OpenDir(ctx, b.ServerCred, dir)
	if err != nil {
		return nil, err
	}
	defer h.Close()
	err = h.ReadNames(ctx, "", "", func(e fsapi.Dirent, _ []byte) bool { entries = append(entries, e); return true })
	return entries, err
}
