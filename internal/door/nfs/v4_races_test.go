package nfs

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/auth/access"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/door/nfs/compound"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/nfs4c"
	"github.com/strakefs/strake/test/stack"
)

// steered is a volume in whose calls a test can step, once each.
type steered struct {
	*local.FS
	after sync.Map // a func() error by the name of a method; its error replaces the method's
}

func (s *steered) step(method string, err error) error {
	if fn, set := s.after.LoadAndDelete(method); set {
		return fn.(func() error)()
	}
	return err
}

func (s *steered) fail(method string, err error) { s.after.Store(method, func() error { return err }) }

func (s *steered) Getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	a, err := s.FS.Getattr(ctx, ino)
	return a, s.step("Getattr", err)
}

func (s *steered) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	a, err := s.FS.Lookup(ctx, c, dir, name)
	return a, s.step("Lookup", err)
}

func (s *steered) Unlink(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	return s.step("Unlink", s.FS.Unlink(ctx, c, dir, name))
}

func (s *steered) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	if err := s.step("Open", nil); err != nil {
		return nil, err
	}
	return s.FS.Open(ctx, c, ino, flags)
}

// steering is a client of version 4 at a door of a steered volume.
type steering struct {
	*testing.T
	*nfs4c.Client
	fs   *steered
	root nfs4.Args // PUTFH
}

func steer(t *testing.T, exports ...export.Export) *steering {
	t.Helper()
	log := slog.New(slog.DiscardHandler)
	fs := &steered{FS: stack.Start(t, stack.Options{VFSOptions: func(o *local.Options) { o.Linger = time.Hour }}).Local}
	d, err := New(Options{
		Volumes: volumes{mainVolume: fs, otherVolume: fs}, Exports: append(exports, open),
		Key: []byte("the key of the test's server"), Log: log,
		V4: &compound.Options{Lease: time.Hour, Delegations: true, Clock: clock.Real},
	})
	ok(t, err)
	s := &server{
		Door: d, rpc: oncrpc.NewServer(oncrpc.Options{Name: "NFS", Programs: d.Programs(), MaxRecord: MaxTransfer,
			MaxConnections: 8, Log: log}),
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	ok(t, err)
	s.rpc.Serve(l)
	t.Cleanup(func() { ok(t, s.close()) })
	c, err := nfs4c.Mount(t.Context(), nfs4c.Options{Owner: "client", Dial: func(ctx context.Context) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "tcp", l.Addr().String())
	}})
	ok(t, err)
	t.Cleanup(c.Close)
	r := &steering{T: t, Client: c, fs: fs}
	r.root = r.putFH(nfs4.Bare(nfs4.OpPutRootFH))
	return r
}

func (r *steering) want(want error, ops ...nfs4.Args) nfs4.Reply {
	r.Helper()
	reply, err := r.Do(r.Context(), rpcmsg.Sys{}, ops...)
	if !errors.Is(err, want) {
		r.Fatalf("got %v, want %v", err, want)
	}
	return reply
}

// putFH names the file at which some operations end.
func (r *steering) putFH(ops ...nfs4.Args) nfs4.Args {
	r.Helper()
	return &nfs4.PutFHArgs{Handle: nfs4c.Last[nfs4.GetFHRes](r.want(nil, append(ops, nfs4.Bare(nfs4.OpGetFH))...)).Handle}
}

func (r *steering) make(name string, typ fsapi.FileType) {
	r.Helper()
	_, err := r.fs.Mknod(r.Context(), fsapi.Root, fsapi.RootIno, name, vfs.NewNode{Type: typ, Mode: 0o644})
	ok(r, err)
}

func (r *steering) move(from, to string) error {
	return r.fs.Rename(r.Context(), fsapi.Root, fsapi.RootIno, from, fsapi.RootIno, to, 0)
}

// TestNoDelayAfterAChange: after NFS4ERR_DELAY the client would make a new request, and be told that its own change is in the way.
func TestNoDelayAfterAChange(t *testing.T) {
	r := steer(t)
	away := fsapi.Errorf(fsapi.TimedOut, "the leader is away")
	type fault struct {
		method string
		err    error
	}
	repeat := func(op nfs4.Args, faults ...fault) {
		t.Helper()
		q, err := r.Prepare(t.Context(), rpcmsg.Sys{}, r.root, op)
		ok(t, err)
		for _, f := range faults {
			r.fs.fail(f.method, f.err)
			if _, err := q.Send(t.Context()); !errors.Is(err, nfs4c.ErrHungUp) {
				t.Fatalf("with a failure of %s: %v", f.method, err)
			}
			ok(t, r.Connect(t.Context()))
		}
		_, err = q.Send(t.Context())
		ok(t, err)
	}
	r.make("old", fsapi.TypeRegular)
	repeat(&nfs4.RemoveArgs{Name: "old"}, fault{"Unlink", away}, fault{"Getattr", away})
	repeat(&nfs4.OpenArgs{Access: nfs4.ShareBoth, Create: true, Mode: nfs4.Guarded, Name: "new"}, fault{"Open", vfs.ErrRecalling})

	// A refusal, which may last, must not cost all other calls their connection.
	r.fs.fail("Unlink", fsapi.Errorf(fsapi.Busy, "in use"))
	r.want(nfs4.ErrDelay, r.root, &nfs4.RemoveArgs{Name: "missing"})
	r.fs.fail("Open", vfs.ErrRecalling)
	r.want(nfs4.ErrDelay, r.root, &nfs4.OpenArgs{Access: nfs4.ShareWrite, Create: true, Name: "new", Owner: nfs4.Owner{Name: "another"}})
}

// TestOpenOfRenamedFile: a client is not left with a file under a name that it has lost.
func TestOpenOfRenamedFile(t *testing.T) {
	r := steer(t)
	delegated := func(name string) bool {
		reply := r.want(nil, r.root, &nfs4.OpenArgs{Access: nfs4.ShareRead, Name: name})
		return nfs4c.Last[nfs4.OpenRes](reply).Delegation.Type == nfs4.DelegateRead
	}
	for _, name := range []string{"still", "log", "old", "new"} {
		r.make(name, fsapi.TypeRegular)
	}
	if !delegated("still") {
		t.Fatal("no delegation of a file that nobody uses")
	}
	r.fs.after.Store("Lookup", func() error { return r.move("log", "log.1") })
	if delegated("log") {
		t.Error("a delegation under a name that has gone")
	}

	old := r.putFH(r.root, &nfs4.LookupArgs{Name: "old"})
	ok(t, r.move("new", "old"))
	r.want(nfs4.ErrStale, old, &nfs4.OpenArgs{Access: nfs4.ShareRead, Claim: nfs4.ClaimFH})

	r.make("fifo", fsapi.TypeFIFO)
	r.want(nfs4.ErrSymlink, r.root, &nfs4.OpenArgs{Access: nfs4.ShareRead, Name: "fifo"})
}

// TestNoMoreThanTheExportGives: the export of / leads neither to a volume that is for others, nor to the rules of buckets.
func TestNoMoreThanTheExportGives(t *testing.T) {
	r := steer(t, export.Export{Path: "/other", Clients: []string{"192.0.2.1"}, AnyPort: true})
	r.want(nfs4.ErrAccess, r.root, &nfs4.LookupArgs{Name: "other"})
	for _, name := range []string{access.PolicyXattr, access.BucketXattr} {
		r.want(nfs4.ErrPerm, r.root, &nfs4.SetXattrArgs{Name: name[len("user."):], Value: []byte("{}")})
		r.want(nfs4.ErrPerm, r.root, &nfs4.RemoveXattrArgs{Name: name[len("user."):]})
	}
}

// TestClientReturnsFromAnotherNode: a client that this door still remembers may reclaim what it has had elsewhere since.
func TestClientReturnsFromAnotherNode(t *testing.T) {
	r := steer(t)
	r.make("f", fsapi.TypeRegular)
	file := r.putFH(r.root, &nfs4.LookupArgs{Name: "f"})
	there := r.Session().Session
	there[10]++ // the door that has made it
	if _, err := r.Raw(t.Context(), rpcmsg.Sys{}, &nfs4.SequenceArgs{Session: there, Sequence: 1}); !errors.Is(err, nfs4.ErrDeadSession) {
		t.Fatal(err)
	}
	ok(t, r.Establish(t.Context()))
	r.want(nil, file, &nfs4.OpenArgs{Access: nfs4.ShareRead, Claim: nfs4.ClaimPrevious})
}

// TestLockOwnerOfAnotherOpen: a lock lasts as long as the open through which it was taken, though its owner's name was used before.
func TestLockOwnerOfAnotherOpen(t *testing.T) {
	r := steer(t)
	r.make("f", fsapi.TypeRegular)
	file := r.putFH(r.root, &nfs4.LookupArgs{Name: "f"})
	lock := func(opener string) (opened, locked nfs4.StateID) {
		reply := r.want(nil, file,
			&nfs4.OpenArgs{Access: nfs4.ShareBoth, Want: nfs4.WantNone, Claim: nfs4.ClaimFH, Owner: nfs4.Owner{Name: opener}},
			&nfs4.LockArgs{Type: nfs4.WriteLock, Length: 1, NewOwner: true, State: nfs4.Current(), Owner: nfs4.Owner{Name: "locker"}})
		return nfs4c.Last[nfs4.OpenRes](reply).State, *nfs4c.Last[nfs4.StateID](reply)
	}
	opened, locked := lock("first")
	r.want(nil, file, &nfs4.LockUArgs{Type: nfs4.WriteLock, Length: 1, State: locked})
	lock("second")
	r.want(nil, file, &nfs4.CloseArgs{State: opened})
	r.want(nfs4.ErrDenied, file, &nfs4.LockTArgs{Type: nfs4.WriteLock, Length: 1, Owner: nfs4.Owner{Name: "another"}})
}
