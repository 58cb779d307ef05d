package drives

import (
	"path/filepath"
	"strconv"

	"github.com/strakefs/strake/internal/backend/drive/dir"
)

// GroupDir returns a further group's directory in the drive at path. It is on the same disk, and so is absent while that is
// not mounted, but in dir.Private, where group 0 takes nothing for its own data.
func GroupDir(path string, number uint32) string {
	return filepath.Join(dir.Private(path), "groups", strconv.FormatUint(uint64(number), 10))
}
