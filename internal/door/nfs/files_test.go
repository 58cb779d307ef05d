package nfs

import (
	"context"
	"sync/atomic"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/vfs"
)

// losing is a volume whose files report a loss once, and call wrote after a write of "lost".
type losing struct {
	vfs.FS
	lost  atomic.Bool
	wrote func()
}

type losingFile struct {
	vfs.File
	in *losing
}

func (l *losing) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	f, err := l.FS.Open(ctx, c, ino, flags)
	return losingFile{f, l}, err
}

func (f losingFile) WriteAt(ctx context.Context, p []byte, off int64) (int, error) {
	n, err := f.File.WriteAt(ctx, p, off)
	if string(p) == "lost" {
		f.in.lost.Store(true)
		f.in.wrote()
	}
	return n, err
}

func (f losingFile) Sync(ctx context.Context, dataOnly bool) error {
	if f.in.lost.Swap(false) {
		return fsapi.Lost
	}
	return f.File.Sync(ctx, dataOnly)
}

// TestStableWriteLossReportedToAnotherCall: a stable WRITE is repeated also where another call was told of its loss.
func TestStableWriteLossReportedToAnotherCall(t *testing.T) {
	d := newDisk(t, osfstest.NewMem(osfstest.MemOptions{}))
	fs, err := d.server.o.Volumes.Numbered(mainVolume)
	ok(t, err)
	l := &losing{FS: fs}
	s := serve(t, volumes{mainVolume: l}, open)
	p := s.mount(t, "/")
	f := p.file(p.root, "f", "")
	l.wrote = func() { s.mount(t, "/").commit(f) }
	p.write(f, 0, []byte("first"), nfs3.Unstable)
	if w := p.write(f, 5, []byte("lost"), nfs3.FileSync); w.Status != nfs3.Jukebox {
		t.Errorf("status %d", w.Status)
	}
}
