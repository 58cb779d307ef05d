package vfs

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// A download or copy returns one version of a file (D23) in two steps: ReadCurrent gets from the name to an
// inode, and OpenStable from the inode to one content.

// ErrChanged means that the content which an OpenStable handle reads has been overwritten in place.
var ErrChanged = fsapi.Codef(fsapi.Conflict, fsapi.CodeChanged, "the file was changed while it was read: try again, or read it from a snapshot")

// SameContent reports whether two attributes of one regular file describe the same bytes.
func SameContent(a, b *fsapi.Attr) bool {
	return a.Size == b.Size && a.ContentVersion() == b.ContentVersion()
}

// These limit the retries of ReadCurrent. Repeating a lookup is cheap, but repeating a read may be expensive.
const (
	maxLookups = 1000
	maxRereads = 16
)

// ReadCurrent resolves a name with find, and calls read for the inode. It repeats both if read fails because the
// file was replaced or changed meanwhile. So once read has produced any output, it must return nil and report later
// errors by other means. ReadCurrent returns ErrChanged if the file changes at every attempt.
func ReadCurrent(ctx context.Context, find func() (fsapi.Attr, error), read func(*fsapi.Attr) error) error {
	var last fsapi.Attr
	var denied error // the access error for last; final if the name still leads to that inode
	for lookups, rereads := 1, 0; ; lookups++ {
		a, err := find()
		found := err == nil
		if found && denied != nil && a.Ino == last.Ino {
			return denied
		}
		if found {
			denied, err = nil, read(&a)
		}
		switch {
		case errors.Is(err, ErrChanged):
			rereads++
		case found && errors.Is(err, fsapi.Access): // it may have become a noncurrent version, which users cannot open
			denied = err
		case !errors.Is(err, fsapi.Stale):
			return err
		}
		if lookups == maxLookups || rereads == maxRereads {
			if a.Ino != last.Ino || a.Change != last.Change {
				return ErrChanged
			}
			return err
		}
		if err := Interrupted(ctx); err != nil {
			return err
		}
		last = a
	}
}

// ReadEntry is ReadCurrent for an entry that a listing of dir has returned: the name is looked up only for
// further attempts. removed reports that it is no longer there, and err is then fsapi.NotExist.
func ReadEntry(ctx context.Context, fs FS, c *fsapi.Cred, dir fsapi.Ino, e *fsapi.Dirent, read func(*fsapi.Attr) error) (removed bool, err error) {
	first := true
	err = ReadCurrent(ctx, func() (fsapi.Attr, error) {
		if first {
			first = false
			return e.Attr, nil
		}
		a, err := fs.Lookup(ctx, c, dir, e.Name)
		if errors.Is(err, fsapi.Stale) {
			if _, dirErr := fs.Getattr(ctx, dir); errors.Is(dirErr, fsapi.Stale) {
				err = fsapi.Errorf(fsapi.NotExist, "the directory of %q was removed", e.Name)
			}
		}
		if err == nil && a.Type != e.Attr.Type {
			err = fsapi.Errorf(fsapi.NotExist, "%q was replaced by a file of another type", e.Name)
		}
		removed = errors.Is(err, fsapi.NotExist)
		return a, err
	}, read)
	return removed, err
}

// CopyContent copies n bytes at off of src to dstOff of dst. It shares chunks where File.CopyRange can, and reads
// and writes otherwise. A source that ends early is ErrChanged.
func CopyContent(ctx context.Context, src File, off int64, dst File, dstOff, n int64) error {
	var buf []byte // nil while chunks are shared
	for n > 0 {
		var done int64
		var err error
		if buf == nil {
			if done, err = src.CopyRange(ctx, off, dst, dstOff, n); errors.Is(err, fsapi.CrossDevice) {
				if buf = make([]byte, min(n, 1<<20)); n > int64(len(buf)) { // so that nothing gives way to a copy that cannot fit
					if err := dst.Allocate(ctx, AllocCheckQuota, dstOff, n); errors.Is(err, fsapi.Quota) {
						return err
					}
				}
				continue
			}
		} else {
			var got int
			if got, err = src.ReadAt(ctx, buf[:min(int64(len(buf)), n)], off); err == nil {
				got, err = dst.WriteAt(ctx, buf[:got], dstOff)
			}
			done = int64(got)
		}
		if err != nil {
			return err
		}
		if done == 0 {
			return ErrChanged
		}
		off, dstOff, n = off+done, dstOff+done, n-done
	}
	return nil
}
