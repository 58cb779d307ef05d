package access

import (
	"cmp"
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// DirPath returns the current path of a Grant.Dir. It returns fsapi.NotExist if the inode was deleted, or lies
// in a snapshot, the trash or a bucket's noncurrent versions.
func DirPath(ctx context.Context, fs vfs.FS, dir fsapi.Ino) (string, error) {
	path, err := (&View{fs: fs}).pathOf(ctx, dir)
	if errors.Is(err, fsapi.Stale) || err == nil && hidden(path) {
		err = fsapi.Errorf(fsapi.NotExist, "directory %d is not in the live volume", dir)
	}
	if err != nil {
		return "", err
	}
	return cmp.Or(path, "/"), nil
}
