package datadir

import (
	"errors"
	"os"
	"path/filepath"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Recovering is the empty file that exists while 'strake recover' has not finished.
func (l Layout) Recovering() string { return filepath.Join(l.Path, "recovering") }

// BeginRecovery keeps servers out of the data directory, durably.
func (l Layout) BeginRecovery(fs osfs.FS) error {
	return fsapi.Wrap(fsapi.IO, osfs.ReplaceFile(fs, l.Recovering(), nil, 0o600), "write "+l.Recovering())
}

// EndRecovery durably removes the marker of BeginRecovery.
func (l Layout) EndRecovery(fs osfs.FS) error {
	err := fs.Remove(l.Recovering())
	if err == nil || errors.Is(err, os.ErrNotExist) {
		err = fs.SyncDir(l.Path)
	}
	return fsapi.Wrap(fsapi.IO, err, "remove "+l.Recovering())
}

// refuseRecovering keeps a server from starting on half a recovery: it would delete content that has not been
// adopted yet, or make a new store.
func (n *Node) refuseRecovering(mode Mode) error {
	if mode.IsTool() {
		return nil
	}
	if _, err := n.FS.Stat(n.Dir.Recovering()); err == nil {
		return fsapi.Errorf(fsapi.Busy, "a recovery into %s has not finished: run 'strake recover' with the kit again", n.Dir.Path)
	} else if !errors.Is(err, os.ErrNotExist) {
		return fsapi.Wrap(fsapi.IO, err, "look into data directory "+n.Dir.Path)
	}
	return nil
}
