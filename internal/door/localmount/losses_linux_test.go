package localmount

import (
	"context"
	"os"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/host"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/offline"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// The kernel would repeat the rename after NFS3ERR_JUKEBOX, until it succeeds or for ever (D33).
func TestRenameOfADamagedFileFails(t *testing.T) {
	_, line := serveAnna(t)
	ctx, uid := t.Context(), uint32(os.Geteuid())
	fs, err := offline.Open(ctx, offline.Disk{}, remote.Options{Dial: line.dial, SinceBoot: host.Uptime})
	must(t, err)
	t.Cleanup(func() { must(t, fs.Close(context.Background())) })
	o, k := options(t), &fakeKernel{}
	o.FS, o.Shared = fs, true
	m := mounted(t, o, k)
	handle := k.root
	for _, name := range []string{"home", "anna"} {
		d, err := call(ctx, m.door.socket, uid, nfs3.Program, nfs3.ProcLookup, xdr.AppendOpaque(xdr.AppendOpaque(nil, handle), name))
		if must(t, err); d.Uint32() != 0 {
			t.Fatalf("the door does not find %s", name)
		}
		handle = nfs3.ReadHandle(&d)
	}
	home, err := vfs.Walk(ctx, fs, fsapi.Root, "/home/anna", true)
	must(t, err)
	for name, lasting := range map[string]bool{"once": false, "lasting": true} {
		a, err := fs.Mknod(ctx, fsapi.Root, home.Ino, name, vfs.NewNode{Type: fsapi.TypeRegular, Mode: 0o600})
		must(t, err)
		fs.Session().Losses.Record(remote.Loss{Ino: a.Ino, Err: fsapi.Errorf(fsapi.Lost, "it lacks writes"), Content: true, Lasting: lasting, Kept: true})
		from := xdr.AppendOpaque(xdr.AppendOpaque(nil, handle), name)
		if got := status(t, m, uid, nfs3.ProcRename, xdr.AppendOpaque(xdr.AppendOpaque(from, handle), "good")); got != nfs3.IO {
			t.Errorf("%s: the status is %v", name, got)
		}
	}
}
