package access

import (
	"context"
	"errors"
	"fmt"

	"github.com/strakefs/strake/internal/core/fsapi"
)

// An upload that has begun to replace a file is recorded in an attribute of the directory, where it outlasts a restart and
// every node finds it. On the file itself it would change the ETag.

// unfinishedSlots bounds the records of one directory. Files share them by their inode numbers.
const unfinishedSlots = 64

func unfinishedXattr(old *fsapi.Attr) string {
	return fmt.Sprint("trusted.strake.put.", uint64(old.Ino)%unfinishedSlots)
}

func unfinishedRecord(old *fsapi.Attr, length int64) string {
	return fmt.Sprint(uint64(old.Ino), old.ContentStamp(), length)
}

// RecordReplacement notes that an upload of length bytes (-1: unknown) is to replace the file old in dir. Call forget once it
// has succeeded. Nothing is recorded for a principal who may not replace the file, or if the volume refuses the record.
func (v *View) RecordReplacement(ctx context.Context, dir fsapi.Ino, old *fsapi.Attr, length int64) (forget func()) {
	const mayWrite = 2 // as in access(2)
	ctx, name := context.WithoutCancel(ctx), unfinishedXattr(old)
	allowed := v.Access(ctx, fsapi.Root, old.Ino, mayWrite) == nil || v.Access(ctx, fsapi.Root, dir, mayWrite) == nil
	if !allowed || v.fs.Setxattr(ctx, fsapi.Root, dir, name, []byte(unfinishedRecord(old, length)), 0) != nil {
		return func() {}
	}
	return func() { _ = v.fs.Removexattr(ctx, fsapi.Root, dir, name) } // one that stays matches no content
}

// HasUnfinishedReplacement reports whether RecordReplacement has noted an upload of that length, or of an unknown one, for the
// present content of old.
func (v *View) HasUnfinishedReplacement(ctx context.Context, dir fsapi.Ino, old *fsapi.Attr, length int64) (bool, error) {
	value, err := v.fs.Getxattr(ctx, fsapi.Root, dir, unfinishedXattr(old))
	if errors.Is(err, fsapi.NoAttr) {
		return false, nil
	}
	return string(value) == unfinishedRecord(old, length) || string(value) == unfinishedRecord(old, -1), err
}
