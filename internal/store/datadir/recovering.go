package datadir

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs"
)

// Recovering is the file that exists while 'strake recover' has not finished. It is empty until the rest needs no kit.
func (l Layout) Recovering() string { return filepath.Join(l.Path, "recovering") }

// MarkRecovery keeps servers out of the data directory, durably. rest describes what is left to do, and may be nil.
func (l Layout) MarkRecovery(fs osfs.FS, rest []byte) error {
	return fsapi.Wrap(fsapi.IO, osfs.ReplaceFile(fs, l.Recovering(), rest, 0o600), "write "+l.Recovering())
}

// LockRecovery tells a running recovery from an interrupted one: the lock of Take is free between its steps. It returns fsapi.Busy if
// another process has it.
func (l Layout) LockRecovery(fs osfs.FS) (io.Closer, error) {
	if err := fs.MkdirAll(l.run(), 0o700); err != nil {
		return nil, fsapi.Wrap(fsapi.IO, err, "make "+l.run())
	}
	lock, err := fs.Lock(filepath.Join(l.run(), "recovery.lock"))
	if errors.Is(err, syscall.EWOULDBLOCK) {
		return nil, fsapi.Errorf(fsapi.Busy, "a recovery into %s is running, and has not finished: wait for it", l.Path)
	}
	return lock, fsapi.Wrap(fsapi.IO, err, "lock the recovery into "+l.Path)
}

// EndRecovery durably removes the marker of MarkRecovery.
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
