package ninep

import (
	"context"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// fullFS cannot sync the files that it creates.
type fullFS struct{ vfs.FS }

type fullFile struct{ vfs.File }

func (fs fullFS) Create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	a, f, err := fs.FS.Create(ctx, c, dir, name, n, flags)
	return a, fullFile{f}, err
}

func (fullFile) Sync(context.Context, bool) error { return fsapi.NoSpace }

func TestClunkSyncsWrites(t *testing.T) {
	p := newRig(t, Options{Volumes: volumes{fullFS{model.New(model.Options{})}, model.New(model.Options{})}}).session(8192)
	p.must(&ninep.Tclunk{Fid: p.create(p.attach("", 0), "unwritten", 0o644)}, &ninep.Rclunk{})
	f := p.create(p.attach("", 0), "f", 0o644)
	p.must(&ninep.Twrite{Fid: f, Data: []byte("x")}, &ninep.Rwrite{})
	p.refused(ninep.ENOSPC, &ninep.Tclunk{Fid: f}, &ninep.Rclunk{})
	p.refused(ninep.EBADF, &ninep.Tclunk{Fid: f}, &ninep.Rclunk{})
}
