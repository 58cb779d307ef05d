package nfs

import (
	"io"
	"log/slog"
	"net"
	"testing"

	"github.com/strakefs/strake/internal/core/osfs/osfstest"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
)

func (p *peer) log() *slog.Logger { return slog.New(slog.DiscardHandler) }

// send sends a call with a number of the test's, on a connection of its own, and returns the
// state in which it ended.
func (p *peer) send(xid, proc uint32, args []byte) nfs3.Status {
	p.Helper()
	conn, err := net.Dial("tcp", p.addr)
	ok(p, err)
	defer conn.Close()
	c := rpcmsg.Call{
		XID: xid, Program: nfs3.Program, Version: nfs3.Version, Procedure: proc, Flavor: rpcmsg.AuthSys, Cred: p.who.Append(nil),
	}
	b := append(c.Append(make([]byte, rpcmsg.MarkSize)), args...)
	rpcmsg.PutMark(b, len(b)-rpcmsg.MarkSize)
	_, err = conn.Write(b)
	ok(p, err)
	n, _, err := rpcmsg.ReadMark(conn)
	ok(p, err)
	reply := make([]byte, n)
	_, err = io.ReadFull(conn, reply)
	ok(p, err)
	got, d, err := rpcmsg.ParseReply(reply)
	if err != nil || got != xid {
		p.Fatalf("reply %d to call %d: %v", got, xid, err)
	}
	return nfs3.Status(d.Uint32())
}

// TestRetransmittedCalls: a client that heard no reply calls again, by a new connection, maybe
// after a power cut. What it asks for happens once, and it hears that it did.
func TestRetransmittedCalls(t *testing.T) {
	d := newDisk(t, osfstest.NewMem(osfstest.MemOptions{}))
	p := d.peer
	f := p.file(p.root, "f", "")
	_, a := p.getattr(f)
	name := func(n string) nfs3.Name { return nfs3.Name{Dir: p.root, Name: n} }
	for i, c := range []struct {
		what  string
		proc  uint32
		args  []byte
		again nfs3.Status // for another call that asks for the same
	}{
		{"mkdir", nfs3.ProcMkdir, (&nfs3.MkdirArgs{Name: name("d")}).Append(nil), nfs3.Exist},
		{"rmdir", nfs3.ProcRmdir, name("d").Append(nil), nfs3.NoEnt},
		{"create", nfs3.ProcCreate, (&nfs3.CreateArgs{Name: name("g"), Mode: nfs3.Guarded}).Append(nil), nfs3.Exist},
		{"link", nfs3.ProcLink, (&nfs3.LinkArgs{Handle: f, To: name("h")}).Append(nil), nfs3.Exist},
		{"rename", nfs3.ProcRename, (&nfs3.RenameArgs{From: name("g"), To: name("i")}).Append(nil), nfs3.NoEnt},
		{"remove", nfs3.ProcRemove, name("i").Append(nil), nfs3.NoEnt},
		{"symlink", nfs3.ProcSymlink, (&nfs3.SymlinkArgs{Name: name("l"), Target: "t"}).Append(nil), nfs3.Exist},
		{"mknod", nfs3.ProcMknod, (&nfs3.MknodArgs{Name: name("p"), Type: nfs3.FIFO}).Append(nil), nfs3.Exist},
		{"setattr", nfs3.ProcSetattr, (&nfs3.SetattrArgs{Handle: f, Set: nfs3.SetAttr{Mode: at(uint32(0))},
			Guard: &a.Ctime}).Append(nil), nfs3.NotSync},
		{"truncate", nfs3.ProcSetattr, nil, nfs3.NotSync},
	} {
		if c.what == "truncate" {
			_, a = p.getattr(f)
			c.args = (&nfs3.SetattrArgs{Handle: f, Set: nfs3.SetAttr{Size: at(uint64(7))}, Guard: &a.Ctime}).Append(nil)
		}
		if c.what == "setattr" { // the link has changed ctime
			_, a = p.getattr(f)
			c.args = (&nfs3.SetattrArgs{Handle: f, Set: nfs3.SetAttr{Mode: at(uint32(0))}, Guard: &a.Ctime}).Append(nil)
		}
		xid := uint32(100 + 2*i)
		p.want(c.what, p.send(xid, c.proc, c.args), nfs3.OK)
		p.want(c.what+", sent again", p.send(xid, c.proc, c.args), nfs3.OK)
		p.want(c.what+", another call", p.send(xid+1, c.proc, c.args), c.again)
		d = d.cut()
		p.addr = d.addr
		p.want(c.what+", sent again to another server", p.send(xid, c.proc, c.args), nfs3.OK)
		p.want(c.what+", another call to another server", p.send(xid+1, c.proc, c.args), c.again)
	}
}

// TestRepeatedCreateKeepsData: a CREATE that asks for an empty file, and comes again at another door, leaves what was written since.
func TestRepeatedCreateKeepsData(t *testing.T) {
	d := newDisk(t, osfstest.NewMem(osfstest.MemOptions{}))
	args := (&nfs3.CreateArgs{Name: nfs3.Name{Dir: d.root, Name: "f"}, Mode: nfs3.Unchecked,
		Set: nfs3.SetAttr{Size: at(uint64(0))}}).Append(nil)
	d.want("create", d.send(1, nfs3.ProcCreate, args), nfs3.OK)
	_, f, _ := d.lookup(d.root, "f")
	d.want("write", d.write(f, 0, []byte("text"), nfs3.FileSync).Status, nfs3.OK)
	d = d.cut()
	d.want("create, sent again", d.send(1, nfs3.ProcCreate, args), nfs3.OK)
	if _, data, _ := d.read(f, 0, 10); string(data) != "text" {
		t.Errorf("the file has %q", data)
	}
}

// TestReplyCacheEviction: their number has a bound.
func TestReplyCacheEviction(t *testing.T) {
	s := serve(t, inMemory(), open)
	p := s.mount(t, "/")
	for i := range 50 {
		p.send(uint32(i), nfs3.ProcRemove, nfs3.Name{Dir: p.root, Name: "no"}.Append(nil))
	}
	rs := s.replies
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if len(rs.entries) != 50 || len(rs.order) != 50 {
		t.Fatalf("%d replies are kept, in an order of %d", len(rs.entries), len(rs.order))
	}
	for _, r := range rs.entries {
		r.at = r.at.Add(-2 * replyAge)
	}
	if rs.evictLocked(); len(rs.entries) != 0 || len(rs.order) != 0 {
		t.Errorf("%d old replies are kept", len(rs.entries))
	}
}
