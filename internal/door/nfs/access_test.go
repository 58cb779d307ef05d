package nfs

import (
	"context"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// failingAccess is a volume whose permission checks return err.
type failingAccess struct {
	vfs.FS
	err error
}

func (fs failingAccess) Access(context.Context, *fsapi.Cred, fsapi.Ino, uint32) error { return fs.err }

// A client caches the result of ACCESS, so an outage must not look like a refusal.
func TestAccessDuringAnOutage(t *testing.T) {
	for err, want := range map[error]nfs3.Status{
		fsapi.Access: nfs3.OK, fsapi.ReadOnly: nfs3.OK, fsapi.TimedOut: nfs3.Jukebox, fsapi.Closed: nfs3.Jukebox, vfs.ErrAway: nfs3.IO,
	} {
		p := serve(t, volumes{mainVolume: failingAccess{model.New(model.Options{}), err}}, open).mount(t, "/")
		args := nfs3.AccessArgs{Handle: p.root, Want: nfs3.AccessRead}
		got, _ := p.call(nfs3.ProcAccess, args.Append(nil))
		same(t, err.Error(), got, want)
	}
	s := newSite(t)
	s.wrap = func(fs vfs.FS) vfs.FS { return failingAccess{fs, fsapi.Busy} }
	s.restart()
	c := s.client()
	c.want(nfs4.ErrDelay, put(c.root), &nfs4.AccessArgs{})
}
