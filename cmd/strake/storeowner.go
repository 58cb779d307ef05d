package main

import (
	"os"
	"path/filepath"

	"github.com/strakefs/strake/internal/core/osfs"
)

// createForStoreOwner makes root, as under sudo, give the files that it creates in another user's store to that user, whose
// server could not start otherwise. The store's owner is that of its keyring, or of a data directory that has none yet.
func createForStoreOwner(dataDir string) {
	if os.Geteuid() != 0 {
		return
	}
	for _, path := range []string{filepath.Join(dataDir, "keyring"), dataDir} {
		if info, err := os.Stat(path); err == nil {
			uid, _ := osfs.OwnerOf(info)
			osfs.CreateFor(uid)
			return
		}
	}
}
