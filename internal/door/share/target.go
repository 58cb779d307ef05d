package share

import (
	"context"
	"strings"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// Bind resolves the inode of a link that has only a path. It follows no symlink, because the path had none when
// the link was created. It returns fsapi.NotExist unless the path leads to a regular file or directory.
func Bind(ctx context.Context, fs vfs.FS, path string) (fsapi.Ino, error) {
	a, err := fs.Getattr(ctx, fsapi.RootIno)
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		if err != nil {
			return 0, err
		}
		if a.Type != fsapi.TypeDirectory {
			return 0, fsapi.Errorf(fsapi.NotExist, "%s is not there", path)
		}
		a, err = fs.Lookup(ctx, cred, a.Ino, name)
	}
	if err == nil && !shareable(&a) {
		err = fsapi.Errorf(fsapi.NotExist, "%s is neither a file nor a directory", path)
	}
	return a.Ino, err
}
