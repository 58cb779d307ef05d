package nfs

import (
	"bytes"
	"errors"
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

// with is an export for this machine's tests.
func with(path string, change func(*export.Export)) export.Export {
	e := open
	e.Path = path
	if change != nil {
		change(&e)
	}
	return e
}

// TestForgedHandles: nobody can make a handle.
func TestForgedHandles(t *testing.T) {
	v := inMemory()
	s := serve(t, v, open)
	p := s.mount(t, "/")
	f := p.file(p.root, "f", "")
	bad := map[string][]byte{"empty": nil, "cut": f[:len(f)-1], "longer": append(slices.Clone(f), 0)}
	for i := range f {
		b := slices.Clone(f)
		b[i] ^= 1
		bad["with another byte "+string(rune('A'+i))] = b
	}
	other, err := New(Options{Volumes: v, Exports: []export.Export{open}, Key: []byte("the key of another server"), Log: p.log()})
	ok(t, err)
	defer other.Close()
	h, _, err := s.layer.Resolve(t.Context(), netip.AddrPort{}, f)
	ok(t, err)
	bad["of another server"] = other.layer.EncodeHandle(h)
	for what, fh := range bad {
		status, _ := p.getattr(fh)
		p.want("a handle "+what, status, nfs3.BadHandle)
	}
}

// TestMounts tries what can be mounted by which export.
func TestMounts(t *testing.T) {
	v := inMemory()
	p := serve(t, v, open).mount(t, "/")
	pub := p.dir(p.root, "pub")
	p.dir(pub, "in")
	p.file(pub, "file", "")
	p.dir(p.root, "secret")
	p.symlink(pub, "escape", "/secret")
	p.symlink(pub, "up", "..")
	p.symlink(p.root, "published", "/pub")
	o := serve(t, v, open).mount(t, "/other")
	o.dir(o.root, "deep")

	s := serve(t, v, with("/pub", nil), with("/published", nil), with("/other/deep", nil), with("/later", nil))
	q := &peer{TB: t, addr: s.addr}
	for _, c := range []struct {
		path string
		want nfs3.Status
	}{
		{"/pub", nfs3.OK},
		{"//pub/./in/", nfs3.OK},
		{"/published/in", nfs3.OK},
		{"/other/deep", nfs3.OK},
		{"/", nfs3.Acces},
		{"/secret", nfs3.Acces},
		{"/public", nfs3.Acces},
		{"/pub/../secret", nfs3.Acces},
		{"/other", nfs3.Acces},
		{"/pub/escape", nfs3.NotDir},
		{"/pub/up", nfs3.NotDir},
		{"/pub/up/secret", nfs3.NotDir},
		{"/pub/file", nfs3.NotDir},
		{"/pub/no", nfs3.NoEnt},
		{"/later", nfs3.NoEnt},
	} {
		status, _ := q.mnt(c.path)
		q.want("mount "+c.path, status, c.want)
	}
}

// TestNothingAboveAMount: a client sees nothing above what it mounted, not even after a
// directory was moved out of that.
func TestNothingAboveAMount(t *testing.T) {
	v := inMemory()
	p := serve(t, v, open).mount(t, "/")
	pub, secret := p.dir(p.root, "pub"), p.dir(p.root, "secret")
	p.dir(p.dir(pub, "a"), "b")

	q := serve(t, v, with("/pub", nil)).mount(t, "/pub")
	_, a, _ := q.lookup(q.root, "a")
	_, b, _ := q.lookup(a, "b")
	above := func(of, want []byte) {
		t.Helper()
		status, fh, _ := q.lookup(of, "..")
		q.want("lookup ..", status, nfs3.OK)
		_, is := q.getattr(want)
		_, got := q.getattr(fh)
		i := slices.IndexFunc(q.list(of, 4096, true), func(e entry) bool { return e.name == ".." })
		e := q.list(of, 4096, true)[i]
		if got.FileID != is.FileID || e.id != is.FileID || e.attr.FileID != is.FileID || !bytes.Equal(e.fh, fh) {
			t.Errorf("above it is %d, listed as %d, want %d", got.FileID, e.id, is.FileID)
		}
	}
	above(q.root, q.root)
	above(a, q.root)
	above(b, a)
	status, _, _ := p.rename(pub, "a", secret, "a")
	p.want("rename", status, nfs3.OK)
	for _, moved := range [][]byte{a, b} {
		status, _, _ = q.lookup(moved, "..")
		q.want("lookup .. outside", status, nfs3.Stale)
	}
}

func TestSquash(t *testing.T) {
	v := inMemory()
	root := serve(t, v, open).mount(t, "/")
	status, _ := root.setattr(root.root, nfs3.SetAttr{Mode: at(uint32(0o777))}, nil)
	root.want("chmod", status, nfs3.OK)
	for _, c := range []struct {
		squash           export.Squash
		uid, gid         uint32
		wantUid, wantGid uint32
	}{
		{export.SquashNone, 0, 0, 0, 0},
		{export.SquashRoot, 0, 0, 77, 88},
		{export.SquashRoot, 5, 0, 5, 88},
		{export.SquashRoot, 5, 6, 5, 6},
		{export.SquashAll, 5, 6, 77, 88},
		{"", 0, 0, 77, 88},
	} {
		p := serve(t, v, with("/", func(e *export.Export) { e.Squash, e.Uid, e.Gid = c.squash, 77, 88 })).mount(t, "/")
		m := p.as(c.uid, c.gid).create(p.root, "f", nfs3.Guarded, nfs3.SetAttr{})
		p.want("create", m.Status, nfs3.OK)
		if m.attr.Uid != c.wantUid || m.attr.Gid != c.wantGid {
			t.Errorf("squash=%s makes %d:%d of %d:%d, want %d:%d", c.squash, m.attr.Uid, m.attr.Gid, c.uid, c.gid, c.wantUid, c.wantGid)
		}
		status, _ = root.take(nfs3.ProcRemove, root.root, "f")
		root.want("remove", status, nfs3.OK)
	}
}

func TestReadOnly(t *testing.T) {
	v := inMemory()
	rw := serve(t, v, open).mount(t, "/")
	rw.file(rw.root, "f", "text")
	p := serve(t, v, with("/", func(e *export.Export) { e.ReadOnly = true })).mount(t, "/")
	_, f, _ := p.lookup(p.root, "f")
	status, data, _ := p.read(f, 0, 10)
	if status != nfs3.OK || string(data) != "text" {
		t.Errorf("read: status %d, %q", status, data)
	}
	if may := p.access(p.root, 0x3f); may != nfs3.AccessRead|nfs3.AccessLookup {
		t.Errorf("access %#x", may)
	}
	set, _ := p.setattr(f, nfs3.SetAttr{Size: at(uint64(0))}, nil)
	removed, _ := p.take(nfs3.ProcRemove, p.root, "f")
	renamed, _, _ := p.rename(p.root, "f", p.root, "g")
	linked, _, _ := p.link(f, p.root, "g")
	for what, status := range map[string]nfs3.Status{
		"setattr": set, "remove": removed, "rename": renamed, "link": linked, "write": p.write(f, 0, []byte("x"), nfs3.Unstable).Status,
		"create": p.create(p.root, "g", nfs3.Unchecked, nfs3.SetAttr{}).Status, "mkdir": p.mkdir(p.root, "g", nfs3.SetAttr{}).Status,
		"symlink": p.symlink(p.root, "g", "f").Status, "mknod": p.mknod(p.root, "g", nfs3.FIFO, 0, 0).Status,
	} {
		p.want(what, status, nfs3.ROFS)
	}
}

// TestClients: an export is for the clients it names, and a handle of it is, too.
func TestClients(t *testing.T) {
	addr := netip.MustParseAddrPort
	for _, c := range []struct {
		clients []string
		anyPort bool
		from    netip.AddrPort
		want    bool
	}{
		{nil, false, addr("127.0.0.1:700"), true},
		{nil, false, addr("[::1]:700"), true},
		{nil, false, addr("192.0.2.1:700"), false},
		{nil, false, addr("127.0.0.1:1024"), false},
		{nil, true, addr("127.0.0.1:1024"), true},
		{nil, false, netip.AddrPort{}, true}, // by a socket in the file system
		{[]string{"192.0.2.1"}, false, addr("192.0.2.1:1023"), true},
		{[]string{"192.0.2.1"}, false, addr("192.0.2.2:1023"), false},
		{[]string{"192.0.2.1"}, false, addr("127.0.0.1:1023"), false},
		{[]string{"198.51.100.0/24", "192.0.2.77/25"}, false, addr("192.0.2.1:1"), true},
		{[]string{"198.51.100.0/24", "192.0.2.77/25"}, false, addr("192.0.2.200:1"), false},
		{[]string{"2001:db8::/32"}, false, addr("[2001:db8::5%eth0]:1"), true},
		{[]string{"*"}, false, addr("[2001:db8::5]:1"), true},
		{[]string{"*"}, false, addr("192.0.2.1:1"), true},
		{[]string{"localhost"}, false, addr("127.0.0.1:1"), true},
		{[]string{"localhost"}, false, addr("192.0.2.1:1"), false},
	} {
		rules, err := export.Check([]export.Export{{Path: "/", Clients: c.clients, AnyPort: c.anyPort}})
		ok(t, err)
		for range 2 {
			if got := rules[0].Admits(t.Context(), c.from); got != c.want {
				t.Errorf("clients %q, any port %v: %v is admitted: %v", c.clients, c.anyPort, c.from, got)
			}
		}
	}

	v := inMemory()
	fh := serve(t, v, open).mount(t, "/").root
	for what, e := range map[string]export.Export{
		"another client": with("/", func(e *export.Export) { e.Clients = []string{"192.0.2.1"} }),
		"another port":   with("/", func(e *export.Export) { e.AnyPort = false }),
	} {
		p := &peer{TB: t, addr: serve(t, v, e).addr}
		status, _ := p.mnt("/")
		p.want("mount for "+what, status, nfs3.Acces)
		status, _ = p.getattr(fh)
		p.want("a handle for "+what, status, nfs3.Acces)
	}
	p := &peer{TB: t, addr: serve(t, v, with("/pub", nil)).addr}
	status, _ := p.getattr(fh)
	p.want("a handle of what is not exported any more", status, nfs3.Stale)
}

func TestInvalidExports(t *testing.T) {
	for what, list := range map[string][]export.Export{
		"squash":       {{Path: "/", Squash: "some"}},
		"empty client": {{Path: "/", Clients: []string{""}}},
		"pattern":      {{Path: "/", Clients: []string{"*.example.org"}}},
		"netmask":      {{Path: "/", Clients: []string{"10.0.0.0/255.0.0.0"}}},
		"twice":        {{Path: "/a"}, {Path: "/b/../a/"}},
	} {
		if _, err := New(Options{Exports: list}); !errors.Is(err, fsapi.Invalid) {
			t.Errorf("%s: %v", what, err)
		}
	}
}

// TestShowmount is what showmount(8) asks for.
func TestShowmount(t *testing.T) {
	p := serve(t, inMemory(), open, with("/other", func(e *export.Export) {
		e.Clients = []string{"127.0.0.0/8", "10.0.0.1"}
	})).mount(t, "/")
	p.mnt("/other")
	mounts := func() []nfs3.Mount {
		d, err := p.rpc(nfs3.MountProgram, nfs3.ProcDump, nil)
		ok(t, err)
		list := nfs3.ReadMounts(&d)
		p.end(&d)
		return list
	}
	for _, c := range []struct {
		proc uint32
		args []byte
		want []nfs3.Mount
	}{
		{0, nil, []nfs3.Mount{{Host: "127.0.0.1", Dir: "/"}, {Host: "127.0.0.1", Dir: "/other"}}},
		{nfs3.ProcUmnt, xdr.AppendOpaque(nil, "/"), []nfs3.Mount{{Host: "127.0.0.1", Dir: "/other"}}},
		{nfs3.ProcUmntall, nil, nil},
	} {
		_, err := p.rpc(nfs3.MountProgram, c.proc, c.args)
		ok(t, err)
		if diff := cmp.Diff(c.want, mounts()); diff != "" {
			t.Errorf("after procedure %d (-want +got):\n%s", c.proc, diff)
		}
	}
	d, err := p.rpc(nfs3.MountProgram, nfs3.ProcExport, nil)
	ok(t, err)
	want := []nfs3.Export{{Dir: "/", Groups: []string{"127.0.0.1"}}, {Dir: "/other", Groups: []string{"127.0.0.0/8", "10.0.0.1"}}}
	if diff := cmp.Diff(want, nfs3.ReadExports(&d)); diff != "" {
		t.Errorf("exports (-want +got):\n%s", diff)
	}
}
