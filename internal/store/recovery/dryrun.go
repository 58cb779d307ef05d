package recovery

import (
	"crypto/rand"
	"errors"
	"os"
	"path/filepath"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// scratchPrefix begins the name of a dry run's temporary directory.
const scratchPrefix = "strake-dry-run-"

// beginDryRun keeps r from leaving anything in the data directory, which a recovery would then refuse. An empty or
// missing directory is not locked: that would create it, and a lock file cannot be removed safely.
func (r *rebuild) beginDryRun() {
	names, err := osfs.Contents(r.FS, r.Dir.Path)
	empty := len(names) == 0 || slices.Equal(names, []string{filepath.Base(r.Dir.Password())})
	r.vacant = errors.Is(err, os.ErrNotExist) || err == nil && empty
}

// useScratchDir replaces a vacant data directory by a temporary one on the same disk, which must have space for the
// metadata anyway.
func (r *rebuild) useScratchDir() error {
	parent := r.Dir.Path
	for !osfs.MayExist(r.FS, parent) && parent != filepath.Dir(parent) {
		parent = filepath.Dir(parent)
	}
	scratch := filepath.Join(parent, scratchPrefix+rand.Text())
	if err := r.FS.MkdirAll(scratch, 0o700); err != nil {
		return fsapi.Wrap(fsapi.IO, err, "create a directory for the dry run")
	}
	if given, _ := r.GivenPassword(); given == nil && osfs.MayExist(r.FS, r.Dir.Password()) {
		r.Config.Data.PasswordFile = r.Dir.Password()
	}
	r.Dir.Path = scratch
	r.OnClose(func() error { return r.FS.RemoveAll(scratch) })
	return nil
}
