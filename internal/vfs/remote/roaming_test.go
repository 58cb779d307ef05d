package remote_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nbd"
	"github.com/strakefs/strake/internal/door/nfs"
	"github.com/strakefs/strake/internal/door/roam"
	"github.com/strakefs/strake/internal/door/session"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	nbdwire "github.com/strakefs/strake/internal/transport/wire/nbd"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/remote"
)

// port is a listener without a network.
type port struct {
	conns  chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func newPort() *port { return &port{conns: make(chan net.Conn), closed: make(chan struct{})} }

func (p *port) Addr() net.Addr { return &net.UnixAddr{Name: "port"} }

func (p *port) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (p *port) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *port) dial() net.Conn {
	near, far := net.Pipe()
	p.conns <- far
	return near
}

// doorNode runs the NFS and NBD doors on a session, as a node of a cluster does.
type doorNode struct {
	r        *rig
	fs       vfs.FS
	guests   roam.Table
	nfs, nbd *port
	cut      atomic.Bool // it does not reach the server
}

func (n *doorNode) Numbered(fsapi.VolumeID) (vfs.FS, error) { return n.fs, nil }
func (n *doorNode) Number(string) (fsapi.VolumeID, error)   { return 1, nil }
func (n *doorNode) Volume(string) (vfs.FS, string, error)   { return n.fs, "v", nil }
func (n *doorNode) Names() []string                         { return []string{"v"} }

func (r *rig) doorNode() *doorNode {
	n := &doorNode{r: r, nfs: newPort(), nbd: newPort()}
	n.fs = r.client(func(o *remote.Options) {
		o.Yield = n.guests.Yield
		o.Dial = func(ctx context.Context) (net.Conn, error) {
			if n.cut.Load() {
				return nil, fsapi.NoDevice
			}
			return r.dial(ctx)
		}
	})
	log := slog.New(slog.DiscardHandler)
	files, err := nfs.New(nfs.Options{Volumes: n, Key: []byte("the same on every node"), Writers: &n.guests, Remote: true, Log: log})
	r.ok(err)
	calls := oncrpc.NewServer(oncrpc.Options{Programs: files.Programs(), MaxRecord: 1 << 20, MaxConnections: 8, Log: log})
	calls.Serve(n.nfs)
	disks := nbd.New(nbd.Options{Volumes: n, Writers: &n.guests, Log: log})
	disks.Serve(n.nbd, nil)
	r.Cleanup(func() {
		n.cut.Store(false)
		r.ok(errors.Join(calls.Shutdown(context.Background()), disks.Shutdown(context.Background())))
		_ = files.Close() // it reports what the test had it lose
	})
	return n
}

// cutOff keeps the node from the server until the returned channel is closed.
func (n *doorNode) cutOff(d time.Duration) <-chan struct{} {
	n.cut.Store(true)
	n.r.cut()
	synctest.Wait()
	back := make(chan struct{})
	time.AfterFunc(d, func() { n.cut.Store(false); close(back) })
	return back
}

// nfsConn is an NFS client's connection, with the disk of the tests as its file.
type nfsConn struct {
	net.Conn
	r          *rig
	xid        uint32
	root, disk []byte
}

func (n *doorNode) mount() *nfsConn {
	c := &nfsConn{Conn: n.nfs.dial(), r: n.r}
	c.root = nfs3.ReadHandle(c.must(nfs3.MountProgram, nfs3.ProcMnt, xdr.AppendOpaque(nil, "/")))
	c.disk = c.root
	for _, name := range []string{".nbd", "disk"} {
		c.disk = nfs3.ReadHandle(c.must(nfs3.Program, nfs3.ProcLookup, nfs3.Name{Dir: c.disk, Name: name}.Append(nil)))
	}
	return c
}

// call sends a call with the next XID.
func (c *nfsConn) call(program, procedure uint32, args []byte) (*xdr.Decoder, error) {
	c.xid++
	call := rpcmsg.Call{XID: c.xid, Program: program, Version: 3, Procedure: procedure, Flavor: rpcmsg.AuthSys, Cred: new(rpcmsg.Sys).Append(nil)}
	b := append(call.Append(make([]byte, rpcmsg.MarkSize)), args...)
	rpcmsg.PutMark(b, len(b)-rpcmsg.MarkSize)
	if _, err := c.Write(b); err != nil {
		return nil, err
	}
	n, _, err := rpcmsg.ReadMark(c)
	if b = make([]byte, n); err == nil {
		_, err = io.ReadFull(c, b)
	}
	if err != nil {
		return nil, err
	}
	_, results, err := rpcmsg.ParseReply(b)
	if status := results.Uint32(); err == nil && status != uint32(nfs3.OK) {
		err = fsapi.Errorf(fsapi.Other, "procedure %d: status %d", procedure, status)
	}
	return &results, err
}

func (c *nfsConn) must(program, procedure uint32, args []byte) *xdr.Decoder {
	c.r.Helper()
	results, err := c.call(program, procedure, args)
	c.r.ok(err)
	return results
}

func (c *nfsConn) write(text string) error {
	_, err := c.call(nfs3.Program, nfs3.ProcWrite, (&nfs3.WriteArgs{Handle: c.disk, Data: []byte(text)}).Append(nil))
	return err
}

func (c *nfsConn) flush() error {
	_, err := c.call(nfs3.Program, nfs3.ProcCommit, (&nfs3.ReadArgs{Handle: c.disk}).Append(nil))
	return err
}

// verifier commits.
func (c *nfsConn) verifier() uint64 {
	results := c.must(nfs3.Program, nfs3.ProcCommit, (&nfs3.ReadArgs{Handle: c.disk}).Append(nil))
	nfs3.ReadWcc(results)
	return results.Uint64()
}

// nbdConn is an NBD client's connection to the disk of the tests.
type nbdConn struct{ net.Conn }

func (n *doorNode) attach() nbdConn {
	n.r.Helper()
	c := n.nbd.dial()
	_, err := io.ReadFull(c, make([]byte, nbdwire.GreetingSize))
	n.r.ok(err)
	_, err = c.Write(nbdwire.AppendOption(nbdwire.AppendClientFlags(nil, nbdwire.FixedNewstyle|nbdwire.NoZeroes), nbdwire.OptExportName, []byte("disk")))
	n.r.ok(err)
	_, err = io.ReadFull(c, make([]byte, 8+2)) // its size and flags
	n.r.ok(err)
	return nbdConn{c}
}

func (c nbdConn) do(command nbdwire.Command, data string) error {
	q := nbdwire.Request{Command: command, Length: uint32(len(data))}
	if _, err := c.Write(append(q.Append(nil), data...)); err != nil {
		return err
	}
	reply := make([]byte, nbdwire.SimpleSize)
	if _, err := io.ReadFull(c, reply); err != nil {
		return err
	}
	_, errno, err := nbdwire.ParseSimple(reply)
	if errno != 0 {
		return fsapi.Errorf(fsapi.Other, "command %d: error %d", command, errno)
	}
	return err
}

func (c nbdConn) write(text string) error { return c.do(nbdwire.CmdWrite, text) }
func (c nbdConn) flush() error            { return c.do(nbdwire.CmdFlush, "") }

// twoNodes serve a volume that has a disk.
func twoNodes(t *testing.T) (r *rig, a, b *doorNode) {
	r = newRig(t)
	r.ok(nbd.Create(t.Context(), r.local, "disk", 1<<20, false))
	return r, r.doorNode(), r.doorNode()
}

// diskHas checks the first bytes of the disk.
func (r *rig) diskHas(want string) {
	r.Helper()
	fs := r.client(nil)
	a, err := vfs.Walk(r.Context(), fs, fsapi.Root, ".nbd/disk", false)
	r.ok(err)
	f, err := fs.Open(r.Context(), fsapi.Root, a.Ino, vfs.OpenRead)
	r.ok(err)
	got := make([]byte, len(want))
	_, err = f.ReadAt(r.Context(), got, 0)
	if r.ok(errors.Join(err, f.Close())); string(got) != want {
		r.Errorf("the disk has %q, want %q", got, want)
	}
}

// writer is a client of either door.
type writer interface {
	write(text string) error
	flush() error
}

// TestLateWrite: a node is cut off with a write that it has not answered. The client goes on at another node, and overwrites
// that. Its later write stays, whether or not the first node is back in time to keep its session.
func TestLateWrite(t *testing.T) {
	for door, connect := range map[string]func(*doorNode) writer{
		"nfs": func(n *doorNode) writer { return n.mount() },
		"nbd": func(n *doorNode) writer { return n.attach() },
	} {
		for _, outage := range []time.Duration{session.LockLease / 10, session.LockLease / 2, 2 * session.LockLease} {
			t.Run(door+"/"+outage.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r, a, b := twoNodes(t)
					first := connect(a)
					r.ok(first.write("one"))
					back := a.cutOff(outage)
					late := make(chan error)
					go func() { late <- first.write("old") }()
					synctest.Wait()
					second := connect(b)
					r.ok(errors.Join(second.write("old"), second.write("new")))
					// An NBD client does not repeat "one", which may have ended with the node's session.
					if door == "nbd" && outage > session.LockLease && second.flush() == nil {
						t.Error("the flush hides that a write may be lost")
					}
					r.ok(second.flush())
					<-back
					if err := <-late; (err == nil) != (outage < session.LockLease) {
						t.Errorf("the late write: %v", err)
					}
					r.diskHas("new")
					r.ok(connect(a).write("two")) // the node serves again
					r.diskHas("two")
				})
			})
		}
	}
}

// TestVerifiers: that of a node outlasts a failover, which loses nothing. It changes when the node loses its session, and no
// other node has it.
func TestVerifiers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, b := twoNodes(t)
		c := a.mount()
		was := c.verifier()
		if b.mount().verifier() == was {
			t.Error("two nodes have one verifier")
		}
		r.ok(c.write("one"))
		r.crash()
		r.start()
		if c.verifier() != was {
			t.Error("a failover has changed the verifier")
		}
		r.diskHas("one")
		r.ok(c.write("two"))
		back := a.cutOff(2 * session.LockLease)
		r.crash()
		r.start()
		<-back
		if c.verifier() == was {
			t.Error("a write is lost, and the verifier is the same")
		}
	})
}

// TestRepeatedAtAnotherNode: a change of names whose reply was lost succeeds when it is sent again, and is not made twice,
// though the leader has changed too.
func TestRepeatedAtAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, a, b := twoNodes(t)
		first, second := a.mount(), b.mount()
		name := func(n string) nfs3.Name { return nfs3.Name{Dir: first.root, Name: n} }
		for _, change := range []struct {
			procedure uint32
			args      []byte
		}{
			{nfs3.ProcMkdir, (&nfs3.MkdirArgs{Name: name("d")}).Append(nil)},
			{nfs3.ProcRmdir, name("d").Append(nil)},
			{nfs3.ProcCreate, (&nfs3.CreateArgs{Name: name("f"), Mode: nfs3.Guarded}).Append(nil)},
			{nfs3.ProcLink, (&nfs3.LinkArgs{Handle: first.disk, To: name("l")}).Append(nil)},
			{nfs3.ProcRename, (&nfs3.RenameArgs{From: name("f"), To: name("g")}).Append(nil)},
			{nfs3.ProcRemove, name("g").Append(nil)},
		} {
			second.xid = first.xid
			first.must(nfs3.Program, change.procedure, change.args)
			if change.procedure == nfs3.ProcRemove {
				_, err := r.settled().Mknod(t.Context(), fsapi.Root, fsapi.RootIno, "g", vfs.NewNode{Type: fsapi.TypeRegular})
				r.ok(err)
			}
			r.crash()
			r.start()
			second.must(nfs3.Program, change.procedure, change.args)
		}
		second.must(nfs3.Program, nfs3.ProcLookup, name("g").Append(nil))
		if _, err := second.call(nfs3.Program, nfs3.ProcRmdir, name("d").Append(nil)); err == nil {
			t.Error("a new call is taken for an old one")
		}
	})
}

// TestFlushAtAnotherNode: a flush covers what was written through another node, even if that dies with the server.
func TestFlushAtAnotherNode(t *testing.T) {
	for _, before := range []bool{true, false} { // the second connection is made
		synctest.Test(t, func(t *testing.T) {
			r, a, b := twoNodes(t)
			first := a.attach()
			if before {
				r.ok(first.write("one"))
			}
			second := b.attach()
			if !before {
				r.ok(first.write("one"))
			}
			back := a.cutOff(2 * session.LockLease)
			r.crash()
			r.start()
			r.ok(second.flush())
			r.diskHas("one")
			<-back
		})
	}
}
