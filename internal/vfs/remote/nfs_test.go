package remote_test

import (
	"log/slog"
	"net"
	"path/filepath"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// exported implements export.Volumes.
type exported struct{ fs vfs.FS }

func (e exported) Numbered(fsapi.VolumeID) (vfs.FS, error) { return e.fs, nil }
func (e exported) Number(string) (fsapi.VolumeID, error)   { return 1, nil }

// A Mac mounts a user's session through an NFS door, which asks the session what a FUSE kernel decides itself.
func TestUserBehindNFS(t *testing.T) {
	f, log := newFamily(t), slog.New(slog.DiscardHandler)
	ann := f.mountAs(f.annsKey(), &remote.LocalUser{Uid: 501, Gid: 20, Private: true})
	door, err := nfs.New(nfs.Options{Volumes: exported{ann.FS}, Key: make([]byte, 16), Remote: true, Log: log})
	f.ok(err)
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	f.ok(err)
	server := oncrpc.NewServer(oncrpc.Options{Programs: door.Programs(), MaxRecord: 1 << 20, MaxConnections: 16, Log: log})
	server.Serve(l)
	defer func() { f.ok(server.Shutdown(t.Context())); f.ok(door.Close()) }()

	who := rpcmsg.Sys{Uid: 501, Gid: 20}
	call := func(program, proc uint32, args []byte, want nfs3.Status) *xdr.Decoder {
		t.Helper()
		c := rpcmsg.Call{Program: program, Version: 3, Procedure: proc, Flavor: rpcmsg.AuthSys, Cred: who.Append(nil)}
		d, err := oncrpc.Call(t.Context(), "unix", l.Addr().String(), c, args)
		f.ok(err)
		if got := nfs3.Status(d.Uint32()); got != want {
			t.Fatalf("procedure %d: status %d, want %d", proc, got, want)
		}
		return &d
	}
	ask := func(proc uint32, args []byte) *xdr.Decoder {
		t.Helper()
		return call(nfs3.Program, proc, args, nfs3.OK)
	}
	may := func(fh []byte, want uint32) {
		t.Helper()
		d := ask(nfs3.ProcAccess, (&nfs3.AccessArgs{Handle: fh, Want: want}).Append(nil))
		if nfs3.ReadPost(d); d.Uint32() != want {
			t.Errorf("access %#x is refused", want)
		}
	}

	at := nfs3.ReadHandle(call(nfs3.MountProgram, nfs3.ProcMnt, xdr.AppendOpaque(nil, "/"), nfs3.OK))
	for _, proc := range []uint32{nfs3.ProcGetattr, nfs3.ProcFsinfo, nfs3.ProcFsstat, nfs3.ProcPathconf} {
		ask(proc, xdr.AppendOpaque(nil, at))
	}
	may(at, nfs3.AccessRead|nfs3.AccessLookup)
	home := nfs3.ReadHandle(ask(nfs3.ProcLookup, nfs3.Name{Dir: at, Name: "home"}.Append(nil)))
	may(home, nfs3.AccessRead|nfs3.AccessLookup)
	at = nfs3.ReadHandle(ask(nfs3.ProcLookup, nfs3.Name{Dir: home, Name: "ann"}.Append(nil)))
	may(at, nfs3.AccessRead|nfs3.AccessLookup|nfs3.AccessModify|nfs3.AccessExtend|nfs3.AccessDelete)

	ask(nfs3.ProcMkdir, (&nfs3.MkdirArgs{Name: nfs3.Name{Dir: at, Name: "d"}}).Append(nil))
	d := ask(nfs3.ProcCreate, (&nfs3.CreateArgs{Name: nfs3.Name{Dir: at, Name: "new"}, Mode: nfs3.Exclusive}).Append(nil))
	d.Bool()
	file := nfs3.ReadHandle(d)
	if a := nfs3.ReadPost(d); a.Uid != 501 {
		t.Errorf("the file is shown as uid %d's", a.Uid)
	}
	mode := uint32(0o644)
	ask(nfs3.ProcSetattr, (&nfs3.SetattrArgs{Handle: file, Set: nfs3.SetAttr{Mode: &mode, Uid: &who.Uid, Gid: &who.Gid}}).Append(nil))
	ask(nfs3.ProcWrite, (&nfs3.WriteArgs{Handle: file, Data: []byte("text")}).Append(nil))
	ask(nfs3.ProcCommit, (&nfs3.ReadArgs{Handle: file}).Append(nil))
	ask(nfs3.ProcRead, (&nfs3.ReadArgs{Handle: file, Count: 4}).Append(nil))
	if a, err := f.settled().Lookup(t.Context(), fsapi.Root, f.ann, "new"); err != nil || a.Uid != 1001 || a.Size != 4 {
		t.Errorf("the server has %+v, %v", a, err)
	}
	call(nfs3.Program, nfs3.ProcMkdir, (&nfs3.MkdirArgs{Name: nfs3.Name{Dir: home, Name: "d"}}).Append(nil), nfs3.Acces)
}
