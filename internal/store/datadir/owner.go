package datadir

import (
	"os"
	"path/filepath"

	"github.com/strakefs/strake/internal/core/osfs"
)

// CreateForOwner makes root, as under sudo, give the files that this process creates in another user's store to that user,
// whose server could not start otherwise. The store's owner is that of its keyring, or else of the nearest directory above that.
func (l Layout) CreateForOwner() {
	if os.Geteuid() != 0 {
		return
	}
	for path := l.Keyring(); path != filepath.Dir(path); path = filepath.Dir(path) {
		if info, err := os.Stat(path); err == nil {
			uid, _ := osfs.OwnerOf(info)
			osfs.CreateFor(uid)
			return
		}
	}
}
