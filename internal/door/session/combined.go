package session

import (
	"context"
	"errors"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// maxLookupXattrs is how many extended attributes one lookup brings.
const maxLookupXattrs = 4

// xattrsOf reads the extended attributes that a lookup wants, up to the first that fails: the client asks for that
// one itself, and hears why.
func xattrsOf(ctx context.Context, s *session, ino fsapi.Ino, names []string) (values []*[]byte) {
	for _, name := range names[:min(len(names), maxLookupXattrs)] {
		switch v, err := s.fs().Getxattr(ctx, s.by(*fsapi.Root, fsapi.Call{}), ino, name); {
		case err == nil:
			values = append(values, &v)
		case errors.Is(err, fsapi.NoAttr):
			values = append(values, nil)
		default:
			return values
		}
	}
	return values
}

// synced syncs a directory after a batch, if one is named. After a failure the client asks for it alone.
func synced(ctx context.Context, s *session, dir fsapi.Ino) bool {
	return dir != 0 && vfs.SyncDir(ctx, s.fs(), s.by(*fsapi.Root, fsapi.Call{}), dir) == nil
}
