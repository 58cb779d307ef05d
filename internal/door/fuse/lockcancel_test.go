//go:build linux

package fuse

import (
	"context"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// cancellingFS cancels the first wait for a lock of each open file.
type cancellingFS struct{ vfs.FS }

func (c cancellingFS) Open(ctx context.Context, by *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	f, err := c.FS.Open(ctx, by, ino, flags)
	return &cancellingFile{File: f}, err
}

type cancellingFile struct {
	vfs.File
	cancelled atomic.Bool
}

func (f *cancellingFile) SetLock(ctx context.Context, l vfs.Lock, wait bool) error {
	if wait && !f.cancelled.Swap(true) {
		return fsapi.Wrap(fsapi.Interrupted, context.Canceled, "wait for a lock")
	}
	return f.File.SetLock(ctx, l, wait)
}

func TestLockWaitOutlastsCancellationByServer(t *testing.T) {
	fs := model.New(model.Options{})
	put(t, fs, "a", "text")
	f, err := os.Open(filepath.Join(mountFS(t, cancellingFS{fs}, nil).Dir(), "a"))
	must(t, err)
	defer f.Close()
	must(t, unix.Flock(int(f.Fd()), unix.LOCK_EX))
}
