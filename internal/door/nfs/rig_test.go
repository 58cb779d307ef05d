package nfs

import (
	"context"
	"log/slog"
	"net"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
)

// volumes are those of a test, by their numbers. The first is the default one.
type volumes map[fsapi.VolumeID]vfs.FS

const (
	mainVolume  fsapi.VolumeID = 1
	otherVolume fsapi.VolumeID = 2
)

func (v volumes) Numbered(id fsapi.VolumeID) (vfs.FS, error) {
	if fs := v[id]; fs != nil {
		return fs, nil
	}
	return nil, fsapi.Errorf(fsapi.NotExist, "no volume %d", id)
}

func (v volumes) Number(name string) (fsapi.VolumeID, error) {
	switch name {
	case "":
		return mainVolume, nil
	case "other":
		return otherVolume, nil
	}
	return 0, fsapi.Errorf(fsapi.NotExist, "no volume %q", name)
}

// server is a door that listens.
type server struct {
	*Door
	rpc  *oncrpc.Server
	addr string
}

// open is what everybody may do everything with.
var open = export.Export{Path: "/", Clients: []string{"127.0.0.1"}, Squash: export.SquashNone, AnyPort: true}

// serve opens a door to volumes. The end of the test closes it.
func serve(t testing.TB, v export.Volumes, exports ...export.Export) *server {
	t.Helper()
	return serveGroups(t, v, nil, exports...)
}

// serveGroups is serve for a server that knows the groups of users.
func serveGroups(t testing.TB, v export.Volumes, groups *export.Groups, exports ...export.Export) *server {
	t.Helper()
	d, err := New(Options{Volumes: v, Exports: exports, Groups: groups, Key: []byte("the key of the test's server"),
		Log: slog.New(slog.DiscardHandler)})
	ok(t, err)
	s := &server{Door: d, rpc: oncrpc.NewServer(oncrpc.Options{
		Name: "NFS", Programs: d.Programs(), MaxRecord: MaxTransfer + 64<<10, MaxConnections: 64, Log: slog.New(slog.DiscardHandler),
	})}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	ok(t, err)
	s.rpc.Serve(l)
	s.addr = l.Addr().String()
	t.Cleanup(func() { ok(t, s.close()) })
	return s
}

// close ends the server, once.
func (s *server) close() error {
	if s.rpc == nil {
		return nil
	}
	err := s.rpc.Shutdown(context.Background())
	s.rpc = nil
	if cerr := s.Close(); err == nil {
		err = cerr
	}
	return err
}

func ok(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// peer is a client of one user.
type peer struct {
	testing.TB
	addr string
	who  rpcmsg.Sys
	root []byte // of what it mounted
}

// mount is a client of the superuser that has mounted a path.
func (s *server) mount(t testing.TB, path string) *peer {
	t.Helper()
	p := &peer{TB: t, addr: s.addr}
	status, fh := p.mnt(path)
	if status != nfs3.OK {
		t.Fatalf("mount %s: status %d", path, status)
	}
	p.root = fh
	return p
}

// as is the same client for another user.
func (p *peer) as(uid, gid uint32, gids ...uint32) *peer {
	q := *p
	q.who = rpcmsg.Sys{Uid: uid, Gid: gid, Gids: gids}
	return &q
}

// rpc calls a procedure, and returns what the server says of that it cannot answer.
func (p *peer) rpc(program, proc uint32, args []byte) (xdr.Decoder, error) {
	c := rpcmsg.Call{Program: program, Version: 3, Procedure: proc, Flavor: rpcmsg.AuthSys, Cred: p.who.Append(nil)}
	return oncrpc.Call(context.Background(), "tcp", p.addr, c, args)
}

// call calls a procedure of NFS that has results.
func (p *peer) call(proc uint32, args []byte) (nfs3.Status, *xdr.Decoder) {
	p.Helper()
	d, err := p.rpc(nfs3.Program, proc, args)
	ok(p, err)
	return nfs3.Status(d.Uint32()), &d
}

// end wants results to be read to their end.
func (p *peer) end(d *xdr.Decoder) {
	p.Helper()
	ok(p, d.End())
}

func (p *peer) mnt(path string) (nfs3.Status, []byte) {
	p.Helper()
	d, err := p.rpc(nfs3.MountProgram, nfs3.ProcMnt, xdr.AppendOpaque(nil, path))
	ok(p, err)
	status := nfs3.Status(d.Uint32())
	if status != nfs3.OK {
		p.end(&d)
		return status, nil
	}
	fh := nfs3.ReadHandle(&d)
	if n := d.Uint32(); n != 1 || d.Uint32() != rpcmsg.AuthSys {
		p.Fatalf("%d flavors", n)
	}
	p.end(&d)
	return status, fh
}

// wcc is what a reply says of a directory or file before and after a call.
type wcc struct {
	before *nfs3.WccAttr
	after  *nfs3.Attr
}

func readWcc(d *xdr.Decoder) wcc {
	before, after := nfs3.ReadWcc(d)
	return wcc{before, after}
}

func (p *peer) getattr(fh []byte) (nfs3.Status, nfs3.Attr) {
	p.Helper()
	status, d := p.call(nfs3.ProcGetattr, xdr.AppendOpaque(nil, fh))
	var a nfs3.Attr
	if status == nfs3.OK {
		a = nfs3.ReadAttr(d)
	}
	p.end(d)
	return status, a
}

func (p *peer) setattr(fh []byte, set nfs3.SetAttr, guard *nfs3.Time) (nfs3.Status, wcc) {
	p.Helper()
	a := nfs3.SetattrArgs{Handle: fh, Set: set, Guard: guard}
	status, d := p.call(nfs3.ProcSetattr, a.Append(nil))
	w := readWcc(d)
	p.end(d)
	return status, w
}

func (p *peer) lookup(dir []byte, name string) (status nfs3.Status, fh []byte, a *nfs3.Attr) {
	p.Helper()
	status, d := p.call(nfs3.ProcLookup, nfs3.Name{Dir: dir, Name: name}.Append(nil))
	if status == nfs3.OK {
		fh, a = nfs3.ReadHandle(d), nfs3.ReadPost(d)
	}
	nfs3.ReadPost(d)
	p.end(d)
	return status, fh, a
}

func (p *peer) access(fh []byte, want uint32) (may uint32) {
	p.Helper()
	a := nfs3.AccessArgs{Handle: fh, Want: want}
	status, d := p.call(nfs3.ProcAccess, a.Append(nil))
	nfs3.ReadPost(d)
	if status == nfs3.OK {
		may = d.Uint32()
	}
	p.end(d)
	return may
}

func (p *peer) readlink(fh []byte) (status nfs3.Status, target string) {
	p.Helper()
	status, d := p.call(nfs3.ProcReadlink, xdr.AppendOpaque(nil, fh))
	nfs3.ReadPost(d)
	if status == nfs3.OK {
		target = d.String(nfs3.MaxPath)
	}
	p.end(d)
	return status, target
}

func (p *peer) read(fh []byte, off uint64, n uint32) (status nfs3.Status, data []byte, eof bool) {
	p.Helper()
	a := nfs3.ReadArgs{Handle: fh, Offset: off, Count: n}
	status, d := p.call(nfs3.ProcRead, a.Append(nil))
	nfs3.ReadPost(d)
	if status == nfs3.OK {
		count := d.Uint32()
		eof = d.Bool()
		if data = d.Opaque(int(n)); len(data) != int(count) {
			p.Fatalf("%d bytes, and a count of %d", len(data), count)
		}
	}
	p.end(d)
	return status, data, eof
}

// written is what a WRITE or COMMIT says.
type written struct {
	nfs3.Status
	wcc
	count  uint32
	stable nfs3.Stable
	verf   uint64
}

func (p *peer) write(fh []byte, off uint64, data []byte, stable nfs3.Stable) (w written) {
	p.Helper()
	a := nfs3.WriteArgs{Handle: fh, Offset: off, Stable: stable, Data: data}
	status, d := p.call(nfs3.ProcWrite, a.Append(nil))
	w.Status, w.wcc = status, readWcc(d)
	if status == nfs3.OK {
		w.count, w.stable, w.verf = d.Uint32(), nfs3.Stable(d.Uint32()), d.Uint64()
	}
	p.end(d)
	return w
}

func (p *peer) commit(fh []byte) (w written) {
	p.Helper()
	a := nfs3.ReadArgs{Handle: fh}
	status, d := p.call(nfs3.ProcCommit, a.Append(nil))
	w.Status, w.wcc = status, readWcc(d)
	if status == nfs3.OK {
		w.verf = d.Uint64()
	}
	p.end(d)
	return w
}

// made is what a call says that makes something.
type made struct {
	nfs3.Status
	fh   []byte
	attr *nfs3.Attr
	wcc
}

func (p *peer) make(proc uint32, args []byte) (m made) {
	p.Helper()
	status, d := p.call(proc, args)
	m.Status = status
	if status == nfs3.OK {
		if !d.Bool() {
			p.Fatal("no handle of what was made")
		}
		m.fh, m.attr = nfs3.ReadHandle(d), nfs3.ReadPost(d)
	}
	m.wcc = readWcc(d)
	p.end(d)
	return m
}

func (p *peer) create(dir []byte, name string, mode nfs3.CreateMode, set nfs3.SetAttr) made {
	p.Helper()
	a := nfs3.CreateArgs{Name: nfs3.Name{Dir: dir, Name: name}, Mode: mode, Set: set}
	return p.make(nfs3.ProcCreate, a.Append(nil))
}

func (p *peer) exclusive(dir []byte, name string, verf nfs3.Verf) made {
	p.Helper()
	a := nfs3.CreateArgs{Name: nfs3.Name{Dir: dir, Name: name}, Mode: nfs3.Exclusive, Verf: verf}
	return p.make(nfs3.ProcCreate, a.Append(nil))
}

func (p *peer) mkdir(dir []byte, name string, set nfs3.SetAttr) made {
	p.Helper()
	a := nfs3.MkdirArgs{Name: nfs3.Name{Dir: dir, Name: name}, Set: set}
	return p.make(nfs3.ProcMkdir, a.Append(nil))
}

func (p *peer) symlink(dir []byte, name, target string) made {
	p.Helper()
	a := nfs3.SymlinkArgs{Name: nfs3.Name{Dir: dir, Name: name}, Target: target}
	return p.make(nfs3.ProcSymlink, a.Append(nil))
}

func (p *peer) mknod(dir []byte, name string, typ nfs3.Type, major, minor uint32) made {
	p.Helper()
	a := nfs3.MknodArgs{Name: nfs3.Name{Dir: dir, Name: name}, Type: typ, Major: major, Minor: minor}
	return p.make(nfs3.ProcMknod, a.Append(nil))
}

// take calls REMOVE or RMDIR.
func (p *peer) take(proc uint32, dir []byte, name string) (nfs3.Status, wcc) {
	p.Helper()
	status, d := p.call(proc, nfs3.Name{Dir: dir, Name: name}.Append(nil))
	w := readWcc(d)
	p.end(d)
	return status, w
}

func (p *peer) rename(from []byte, name string, to []byte, as string) (status nfs3.Status, f, t wcc) {
	p.Helper()
	a := nfs3.RenameArgs{From: nfs3.Name{Dir: from, Name: name}, To: nfs3.Name{Dir: to, Name: as}}
	status, d := p.call(nfs3.ProcRename, a.Append(nil))
	f, t = readWcc(d), readWcc(d)
	p.end(d)
	return status, f, t
}

func (p *peer) link(fh, dir []byte, name string) (nfs3.Status, *nfs3.Attr, wcc) {
	p.Helper()
	a := nfs3.LinkArgs{Handle: fh, To: nfs3.Name{Dir: dir, Name: name}}
	status, d := p.call(nfs3.ProcLink, a.Append(nil))
	attr, w := nfs3.ReadPost(d), readWcc(d)
	p.end(d)
	return status, attr, w
}

// entry is one of a directory.
type entry struct {
	id     uint64
	name   string
	cookie uint64
	attr   *nfs3.Attr // of READDIRPLUS
	fh     []byte     // the same
}

func (p *peer) readdir(dir []byte, cookie uint64, most uint32, plus bool) (status nfs3.Status, list []entry, eof bool) {
	p.Helper()
	a := nfs3.ReaddirArgs{Dir: dir, Cookie: cookie, DirCount: most, MaxCount: most}
	proc := nfs3.ProcReaddir
	if plus {
		proc = nfs3.ProcReaddirplus
	}
	status, d := p.call(proc, a.Append(nil, plus))
	if size := len(d.Rest()); status == nfs3.OK && size+4 > int(most) {
		p.Fatalf("%d bytes where there is room for %d", size+4, most)
	}
	nfs3.ReadPost(d)
	if status != nfs3.OK {
		p.end(d)
		return status, nil, false
	}
	d.Fixed(nfs3.VerfSize)
	for d.Bool() {
		e := entry{id: d.Uint64(), name: d.String(nfs3.MaxName), cookie: d.Uint64()}
		if plus {
			e.attr = nfs3.ReadPost(d)
			if d.Bool() {
				e.fh = nfs3.ReadHandle(d)
			}
		}
		list = append(list, e)
	}
	eof = d.Bool()
	p.end(d)
	return status, list, eof
}

// list is all of a directory, read by pages.
func (p *peer) list(dir []byte, page uint32, plus bool) (all []entry) {
	p.Helper()
	for cookie, eof := uint64(0), false; !eof; {
		var status nfs3.Status
		var some []entry
		status, some, eof = p.readdir(dir, cookie, page, plus)
		if status != nfs3.OK {
			p.Fatalf("READDIR after %d: status %d", cookie, status)
		}
		if len(some) > 0 {
			cookie = some[len(some)-1].cookie
		}
		all = append(all, some...)
	}
	return all
}

// file makes a regular file with some content.
func (p *peer) file(dir []byte, name, content string) []byte {
	p.Helper()
	m := p.create(dir, name, nfs3.Guarded, nfs3.SetAttr{Mode: at(uint32(0o644))})
	p.want("create "+name, m.Status, nfs3.OK)
	if content != "" {
		p.want("write "+name, p.write(m.fh, 0, []byte(content), nfs3.FileSync).Status, nfs3.OK)
	}
	return m.fh
}

func (p *peer) dir(dir []byte, name string) []byte {
	p.Helper()
	m := p.mkdir(dir, name, nfs3.SetAttr{Mode: at(uint32(0o755))})
	p.want("mkdir "+name, m.Status, nfs3.OK)
	return m.fh
}

// want compares the state in which a call ended.
func (p *peer) want(what string, got, want nfs3.Status) {
	p.Helper()
	if got != want {
		p.Fatalf("%s: status %d, want %d", what, got, want)
	}
}

func at[T any](v T) *T { return &v }

// inMemory is a pair of volumes that end with the test.
func inMemory() volumes {
	return volumes{mainVolume: model.New(model.Options{}), otherVolume: model.New(model.Options{Volume: otherVolume})}
}
