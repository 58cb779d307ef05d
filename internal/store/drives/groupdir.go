package drives

import (
	"path/filepath"
	"strconv"

	"github.com/strakefs/strake/internal/backend/drive/dir"
)

// GroupDir returns the directory of a further metadata group inside the drive at path. It is on the drive's
// disk, so it is absent while that is unmounted. It lies below dir.Private, so group 0 never mistakes its files
// for its own blobs.
func GroupDir(path string, number uint32) string {
	return filepath.Join(dir.Private(path), "groups", strconv.FormatUint(uint64(number), 10))
}
