package extract

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
)

const scratchPrefix = "strake-extract-"

// newScratch creates a private temporary directory, which stays locked while the returned file is open. It also
// removes the directories that killed runs have left. It refuses a parent inside one of sources, which are paths
// or URLs.
func newScratch(parent string, sources []string) (*os.File, error) {
	if parent = cmp.Or(parent, os.Getenv("TMPDIR")); parent == "" {
		if parent = "/var/tmp"; unix.Access(parent, unix.W_OK) != nil { // the first choice, since /tmp is often in memory
			parent = os.TempDir()
		}
	}
	if where := localDirs(sources).containing(parent); where != "" {
		return nil, fsapi.Errorf(fsapi.Invalid, "the temporary directory %s is inside %s, which is only read: name another with --temp-dir", parent, where)
	}
	entries, _ := os.ReadDir(parent) // MkdirTemp reports what matters
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), scratchPrefix) {
			removeAbandoned(filepath.Join(parent, e.Name()))
		}
	}
	name, err := os.MkdirTemp(parent, scratchPrefix)
	if err != nil {
		return nil, fmt.Errorf("%w: name a writable directory for a copy of the metadata with --temp-dir", err)
	}
	f, err := os.Open(name)
	if err == nil && unix.Flock(int(f.Fd()), unix.LOCK_EX) == nil {
		_ = os.WriteFile(filepath.Join(name, scratchMarker), nil, 0o600) // without it, no later run removes the directory
	}
	return f, err
}

// scratchMarker is a file that is created once a scratch directory is locked. It distinguishes the directory from
// a user's directory with a similar name.
const scratchMarker = "remove-when-unlocked"

func removeAbandoned(name string) {
	fd, err := unix.Open(name, dirFlags, 0)
	if err != nil {
		return
	}
	defer closeDir(fd)
	st, err := lstatAt(fd, scratchMarker)
	if err == nil && int(st.Uid) == os.Geteuid() && unix.Flock(fd, unix.LOCK_EX|unix.LOCK_NB) == nil {
		_ = os.RemoveAll(name) // it only takes space
	}
}
