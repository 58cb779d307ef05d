//go:build unix && (!linux || clientonly)

package transfer

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"runtime"
	"syscall"
)

func inodeOf(fi fs.FileInfo) (id FileID, nlink uint32) {
	st := fi.Sys().(*syscall.Stat_t)
	return FileID{uint64(st.Dev), st.Ino}, uint32(st.Nlink)
}

// PrepareSync writes a file to the disk, since there is no syncfs(2) to do so later. It leaves the disk's cache to
// Sync: on macOS, File.Sync would issue a slow F_FULLFSYNC for each file.
func PrepareSync(f *os.File) error {
	for {
		if err := syscall.Fsync(int(f.Fd())); !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
}

// Sync implements Tree. The copied files have been synced one by one. On macOS, sync(2) starts to write everything
// else, but need not wait for it, and syncing the root directory then flushes the disk's cache.
func (l *Local) Sync(context.Context) error {
	if runtime.GOOS == "darwin" {
		syscall.Sync() //nolint:errcheck,nolintlint // it has a result only on some systems, and never fails
	}
	d, err := os.Open(l.root)
	if err != nil {
		return l.wrap(err, "sync", "")
	}
	defer d.Close()
	err = d.Sync()
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EINVAL) || errors.Is(err, syscall.ENOTTY) {
		return nil // not every file system can sync a directory
	}
	return l.wrap(err, "sync", "")
}
