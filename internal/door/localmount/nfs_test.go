package localmount

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/mountinfo"
	"github.com/strakefs/strake/internal/door/fuse"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs/model"
)

// fakeKernel mounts by calling the door, and keeps a table as macOS does.
type fakeKernel struct {
	mu     sync.Mutex
	mounts []mountinfo.Mount
	root   []byte // the filehandle of the last mount
	inUse  bool
	forced int
	refuse bool
	synced []string // the directories of writeBack
}

func (k *fakeKernel) writeBack(_ context.Context, dir string) error {
	k.synced = append(k.synced, dir)
	return nil
}

func (k *fakeKernel) table() ([]mountinfo.Mount, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Clone(k.mounts), nil
}

func (k *fakeKernel) run(ctx context.Context, program string, args ...string) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	dir := args[len(args)-1]
	switch {
	case program == mountProgram && k.refuse:
		return errors.New("Operation not permitted")
	case program == mountProgram:
		m := mountinfo.Mount{At: dir, Source: args[2]}
		d, err := call(ctx, m.Socket(), 0, nfs3.MountProgram, nfs3.ProcMnt, xdr.AppendOpaque(nil, "/"))
		if err != nil || d.Uint32() != 0 {
			return errors.Join(errors.New("the door refuses"), err)
		}
		k.mounts, k.root = append(k.mounts, m), nfs3.ReadHandle(&d)
		return nil
	case args[0] == "-f":
		k.forced++
	case k.inUse:
		return errors.New("Resource busy")
	}
	k.mounts = slices.DeleteFunc(k.mounts, func(m mountinfo.Mount) bool { return m.At == dir })
	return nil
}

func call(ctx context.Context, socket string, uid, program, proc uint32, args []byte) (xdr.Decoder, error) {
	who := rpcmsg.Sys{Uid: uid, Gid: uid}
	return oncrpc.Call(ctx, "unix", socket, rpcmsg.Call{Program: program, Version: 3, Procedure: proc, Flavor: rpcmsg.AuthSys, Cred: who.Append(nil)}, args)
}

func options(t *testing.T) *Options {
	return &Options{Options: fuse.Options{FS: model.New(model.Options{}), Dir: filepath.Join(t.TempDir(), "new"), Log: slog.New(slog.DiscardHandler)}}
}

func mounted(t *testing.T, o *Options, k kernel) *nfsMount {
	t.Helper()
	s, err := mountNFS(o, k)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Unmount(t.Context()); err != nil {
			t.Error(err)
		}
	})
	return s.(*nfsMount)
}

func status(t *testing.T, m *nfsMount, uid, proc uint32, args []byte) nfs3.Status {
	t.Helper()
	d, err := call(t.Context(), m.door.socket, uid, nfs3.Program, proc, args)
	if err != nil {
		t.Fatal(err)
	}
	return nfs3.Status(d.Uint32())
}

func TestMountArgs(t *testing.T) {
	o := &Options{}
	if err := o.Set("ro,noexec"); err != nil {
		t.Fatal(err)
	}
	const want = "-o vers=3,proto=ticotsord,mountport=/s,noresvport,hard,intr,locallocks,nfc,rsize=1048576,wsize=1048576,noquota,actimeo=1,retrycnt=0,nosuid,nodev,noexec,rdonly </s>:/ /d"
	if got := strings.Join(mountArgs(o, "/s", "/d"), " "); got != want {
		t.Errorf("%s\nwant %s", got, want)
	}
}

func TestLifeOfAMount(t *testing.T) {
	o, k := options(t), &fakeKernel{inUse: true}
	m := mounted(t, o, k)
	mkdir := nfs3.MkdirArgs{Name: nfs3.Name{Dir: k.root, Name: "d"}}
	if s := status(t, m, 0, nfs3.ProcMkdir, mkdir.Append(nil)); s != nfs3.OK {
		t.Fatalf("mkdir: status %d", s)
	}
	if _, err := o.FS.Lookup(t.Context(), fsapi.Root, fsapi.RootIno, "d"); err != nil {
		t.Error(err)
	}
	if fi, err := os.Stat(filepath.Dir(m.door.socket)); err != nil || fi.Mode().Perm() != 0o700 {
		t.Errorf("other users reach the socket: %v, %v", fi, err)
	}
	if _, err := mountNFS(o, k); !errors.Is(err, fsapi.Busy) {
		t.Errorf("a second mount: %v", err)
	}
	if err := m.Sync(t.Context()); err != nil || !slices.Equal(k.synced, []string{m.dir}) {
		t.Errorf("Sync wrote back %q: %v", k.synced, err)
	}
	if m.Expire() || !m.Attached() {
		t.Error("a mount in use has ended")
	}
	late, cancel := context.WithCancel(t.Context())
	cancel()
	if err := m.Unmount(late); err != nil || k.forced != 1 || m.Attached() {
		t.Errorf("unmount: %v, forced %d times", err, k.forced)
	}
	if _, err := os.Stat(filepath.Dir(m.door.socket)); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the socket is left: %v", err)
	}
}

func TestWhoMayUseAMount(t *testing.T) {
	const stranger = 4242
	owner := uint32(501)
	for name, c := range map[string]struct {
		owner      *uint32
		allowOther bool
		uid        uint32
		want       nfs3.Status
	}{
		"who mounted":                  {uid: uint32(os.Geteuid()), want: nfs3.OK},
		"another user":                 {uid: stranger, want: nfs3.Acces},
		"another user, allowed":        {uid: stranger, allowOther: true, want: nfs3.OK},
		"the owner of a session":       {uid: owner, owner: &owner, want: nfs3.OK},
		"another user, with a session": {uid: stranger, owner: &owner, allowOther: true, want: nfs3.Acces},
	} {
		o, k := options(t), &fakeKernel{}
		o.Owner, o.AllowOther = c.owner, c.allowOther
		m := mounted(t, o, k)
		args := nfs3.AccessArgs{Handle: k.root, Want: nfs3.AccessRead}
		if got := status(t, m, c.uid, nfs3.ProcAccess, args.Append(nil)); got != c.want {
			t.Errorf("%s: status %d, want %d", name, got, c.want)
		}
	}
}

func TestAfterACrash(t *testing.T) {
	o, k := options(t), &fakeKernel{}
	dead := mounted(t, o, k)
	if err := dead.door.server.Shutdown(t.Context()); err != nil {
		t.Fatal(err)
	}
	if m := mounted(t, o, k); k.forced != 1 || len(k.mounts) != 1 || !m.Attached() {
		t.Errorf("forced %d times, and left %v", k.forced, k.mounts)
	}
}

func TestEjected(t *testing.T) {
	k := &fakeKernel{}
	m := mounted(t, options(t), k)
	if err := k.run(t.Context(), umountProgram, m.dir); err != nil {
		t.Fatal(err)
	}
	<-m.Done()
}

func TestRefusedMount(t *testing.T) {
	if _, err := mountNFS(options(t), &fakeKernel{refuse: true}); err == nil || !strings.Contains(err.Error(), "not permitted") {
		t.Errorf("the error is %v", err)
	}
}
