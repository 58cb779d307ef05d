//go:build linux

package fuse

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// slowToAppend opens no file for appending until back is closed, as a server that is away.
type slowToAppend struct {
	vfs.FS
	asked, back chan struct{}
}

func (s *slowToAppend) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	if flags&vfs.OpenAppend != 0 {
		close(s.asked)
		<-s.back
	}
	return s.FS.Open(ctx, c, ino, flags)
}

// TestCloseWhileAppending closes a descriptor of a file that another thread appends to, which waits. execve(2) does so in each
// program that is started.
func TestCloseWhileAppending(t *testing.T) {
	fs := &slowToAppend{FS: model.New(model.Options{}), asked: make(chan struct{}), back: make(chan struct{})}
	s := mountFS(t, fs, nil)
	f, err := os.OpenFile(filepath.Join(s.Dir(), "log"), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	must(t, err)
	written := make(chan error, 1)
	go func() {
		_, err := f.WriteString("line\n")
		written <- err
	}()
	<-fs.asked
	closed := make(chan error, 1)
	go func() {
		other, err := unix.Dup(int(f.Fd()))
		if err == nil {
			err = unix.Close(other)
		}
		closed <- err
	}()
	select {
	case err := <-closed:
		must(t, err)
	case <-time.After(20 * time.Second):
		t.Error("it waits for the other thread")
	}
	close(fs.back)
	must(t, <-written)
	must(t, f.Close())
}
