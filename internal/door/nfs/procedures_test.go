package nfs

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
)

func TestAttributes(t *testing.T) {
	p := serve(t, inMemory(), open).mount(t, "/")
	f := p.file(p.root, "f", "12345")
	status, a := p.getattr(f)
	p.want("getattr", status, nfs3.OK)
	if a.Type != nfs3.Regular || a.Mode != 0o644 || a.Size != 5 || a.Nlink != 1 || a.FSID != uint64(mainVolume) {
		t.Errorf("%+v", a)
	}

	when := nfs3.Time{Sec: 1 << 31, Nsec: 7}
	status, w := p.setattr(f, nfs3.SetAttr{Mode: at(uint32(0o600)), Uid: at(uint32(5)), Size: at(uint64(3)),
		Mtime: nfs3.SetTime{To: &when}}, &a.Ctime)
	p.want("setattr", status, nfs3.OK)
	if n := w.after; n.Mode != 0o600 || n.Uid != 5 || n.Size != 3 || n.Mtime != when {
		t.Errorf("%+v", n)
	}
	status, _ = p.setattr(f, nfs3.SetAttr{Mode: at(uint32(0))}, &a.Ctime)
	p.want("setattr with the ctime of before", status, nfs3.NotSync)
	status, _ = p.as(6, 6).setattr(f, nfs3.SetAttr{Mode: at(uint32(0))}, nil)
	p.want("setattr by another", status, nfs3.Perm)
	status, w = p.as(5, 5).setattr(f, nfs3.SetAttr{Mode: at(uint32(0o400))}, nil)
	p.want("setattr by the owner", status, nfs3.OK)
	if w.before == nil || w.before.Size != 3 {
		t.Errorf("nothing came between: before is %+v", w.before)
	}
	status, _ = p.as(5, 5).setattr(f, nfs3.SetAttr{Size: at(uint64(1))}, nil)
	p.want("truncation by the owner, who may have opened it earlier", status, nfs3.OK)
}

func TestAccess(t *testing.T) {
	p := serve(t, inMemory(), open).mount(t, "/")
	f, d := p.file(p.root, "f", ""), p.dir(p.root, "d")
	const all = 0x3f
	for _, c := range []struct {
		what string
		got  uint32
		want uint32
	}{
		{"a file for root", p.access(f, all), nfs3.AccessRead | nfs3.AccessModify | nfs3.AccessExtend},
		{"a file for others", p.as(1, 1).access(f, all), nfs3.AccessRead},
		{"a directory for root", p.access(d, all), all &^ nfs3.AccessExecute},
		{"a directory for others", p.as(1, 1).access(d, all), nfs3.AccessRead | nfs3.AccessLookup},
		{"what was asked for", p.access(d, nfs3.AccessDelete), nfs3.AccessDelete},
	} {
		if c.got != c.want {
			t.Errorf("%s: %#x, want %#x", c.what, c.got, c.want)
		}
	}
}

func TestLookup(t *testing.T) {
	p := serve(t, inMemory(), open).mount(t, "/")
	d := p.dir(p.root, "d")
	f := p.file(d, "f", "")
	for _, c := range []struct {
		dir  []byte
		name string
		want nfs3.Status
		is   []byte
	}{
		{d, "f", nfs3.OK, f},
		{d, ".", nfs3.OK, d},
		{d, "..", nfs3.OK, p.root},
		{p.root, "..", nfs3.OK, p.root},
		{d, "g", nfs3.NoEnt, nil},
		{f, "x", nfs3.NotDir, nil},
		{d, strings.Repeat("x", 256), nfs3.NameTooLong, nil},
		{d, "a/b", nfs3.Inval, nil},
		{d, "", nfs3.Inval, nil},
	} {
		status, fh, _ := p.lookup(c.dir, c.name)
		if status != c.want || !bytes.Equal(fh, c.is) {
			t.Errorf("%.9q: status %d, want %d", c.name, status, c.want)
		}
	}
}

func TestReadAndWrite(t *testing.T) {
	p := serve(t, inMemory(), open).mount(t, "/")
	f := p.file(p.root, "f", "")
	data := bytes.Repeat([]byte("0123456789"), MaxTransfer/10+1)[:MaxTransfer]
	first := p.write(f, 5, data, nfs3.Unstable)
	second := p.write(f, 5+MaxTransfer, data[:3], nfs3.FileSync)
	done := p.commit(f)
	for _, w := range []written{first, second, done} {
		p.want("write or commit", w.Status, nfs3.OK)
		if w.verf != first.verf {
			t.Error("the verifier changes though nothing was lost")
		}
	}
	if first.count != MaxTransfer || second.stable != nfs3.FileSync || done.after.Size != MaxTransfer+8 {
		t.Errorf("%+v %+v %+v", first, second, done)
	}
	for _, c := range []struct {
		off  uint64
		n    uint32
		want []byte
		eof  bool
	}{
		{0, 7, []byte("\x00\x00\x00\x00\x0001"), false},
		{5, MaxTransfer, data, false},
		{5 + MaxTransfer, 3, data[:3], true},
		{6 + MaxTransfer, 100, data[1:3], true},
		{1 << 40, 100, nil, true},
		{1 << 63, 100, nil, true},
		{7, 0, nil, false},
	} {
		status, got, eof := p.read(f, c.off, c.n)
		if status != nfs3.OK || !bytes.Equal(got, c.want) || eof != c.eof {
			t.Errorf("%d bytes at %d: status %d, %d bytes, eof %v", c.n, c.off, status, len(got), eof)
		}
	}
	p.want("write beyond all files", p.write(f, 1<<63, data[:1], nfs3.Unstable).Status, nfs3.FBig)

	d, l := p.dir(p.root, "d"), p.symlink(p.root, "l", "f").fh
	for _, fh := range [][]byte{d, l} {
		status, _, _ := p.read(fh, 0, 1)
		p.want("read of no file", status, nfs3.Inval)
		p.want("write of no file", p.write(fh, 0, data[:1], nfs3.Unstable).Status, nfs3.Inval)
		p.want("commit of no file", p.commit(fh).Status, nfs3.Inval)
	}
}

// TestPermissionsWithoutOpen shows the liberties that the package comment names.
func TestPermissionsWithoutOpen(t *testing.T) {
	s := serve(t, inMemory(), open)
	p := s.mount(t, "/")
	f := p.file(p.root, "f", "text")
	owner, other := p.as(5, 5), p.as(6, 6)
	for _, c := range []struct {
		mode          uint32
		who           *peer
		reads, writes nfs3.Status
	}{
		{0o000, owner, nfs3.OK, nfs3.OK},
		{0o000, other, nfs3.Acces, nfs3.Acces},
		{0o001, other, nfs3.OK, nfs3.Acces},
		{0o002, other, nfs3.Acces, nfs3.OK},
		{0o004, other, nfs3.OK, nfs3.Acces},
	} {
		s.layer.CloseIdle() // files stay open for a while for who opened them
		status, _ := p.setattr(f, nfs3.SetAttr{Mode: &c.mode, Uid: at(uint32(5))}, nil)
		p.want("chmod", status, nfs3.OK)
		status, _, _ = c.who.read(f, 0, 4)
		if w := c.who.write(f, 0, []byte("text"), nfs3.Unstable); status != c.reads || w.Status != c.writes {
			t.Errorf("mode %04o for %d: read %d, write %d", c.mode, c.who.who.Uid, status, w.Status)
		}
		p.want("commit, which everybody may", c.who.commit(f).Status, nfs3.OK)
	}
}

func TestCreate(t *testing.T) {
	p := serve(t, inMemory(), open).mount(t, "/")
	mode := nfs3.SetAttr{
		Mode: at(uint32(0o640)), Uid: at(uint32(3)), Gid: at(uint32(4)), Size: at(uint64(7)), Mtime: nfs3.SetTime{To: &nfs3.Time{Sec: 9}},
	}
	m := p.create(p.root, "f", nfs3.Guarded, mode)
	p.want("create", m.Status, nfs3.OK)
	if a := m.attr; a.Mode != 0o640 || a.Uid != 3 || a.Gid != 4 || a.Size != 7 {
		t.Errorf("%+v", a)
	}
	p.want("create with a guard", p.create(p.root, "f", nfs3.Guarded, mode).Status, nfs3.Exist)
	again := p.create(p.root, "f", nfs3.Unchecked, nfs3.SetAttr{Size: at(uint64(0)), Mode: at(uint32(0o777))})
	p.want("create of what exists", again.Status, nfs3.OK)
	if !bytes.Equal(again.fh, m.fh) || again.attr.Size != 0 || again.attr.Mode != 0o640 {
		t.Errorf("%+v", again.attr)
	}
	p.dir(p.root, "d")
	p.want("create over a directory", p.create(p.root, "d", nfs3.Unchecked, nfs3.SetAttr{}).Status, nfs3.IsDir)
	p.want("create by who may not", p.as(1, 1).create(p.root, "g", nfs3.Unchecked, nfs3.SetAttr{}).Status, nfs3.Acces)
	setid := p.create(p.root, "s", nfs3.Guarded, nfs3.SetAttr{Mode: at(uint32(0o6755)), Uid: at(uint32(3))})
	if a := setid.attr; a.Mode != 0o6755 || a.Uid != 3 {
		t.Errorf("%+v", a)
	}
}

func TestExclusiveCreate(t *testing.T) {
	p := serve(t, inMemory(), open).mount(t, "/")
	verf := nfs3.Verf{0xff, 2, 3, 4, 5, 6, 7, 8}
	m := p.exclusive(p.root, "f", verf)
	p.want("create", m.Status, nfs3.OK)
	if again := p.exclusive(p.root, "f", verf); again.Status != nfs3.OK || !bytes.Equal(again.fh, m.fh) {
		t.Errorf("the same call again: status %d", again.Status)
	}
	verf[7]++
	p.want("create by another", p.exclusive(p.root, "f", verf).Status, nfs3.Exist)
	p.dir(p.root, "d")
	p.want("create over a directory", p.exclusive(p.root, "d", verf).Status, nfs3.Exist)
}

func TestCreateNonRegular(t *testing.T) {
	p := serve(t, inMemory(), open).mount(t, "/")
	p.want("mkdir", p.mkdir(p.root, "d", nfs3.SetAttr{}).Status, nfs3.OK)
	p.want("mkdir again", p.mkdir(p.root, "d", nfs3.SetAttr{}).Status, nfs3.Exist)

	l := p.symlink(p.root, "l", "to/here")
	p.want("symlink", l.Status, nfs3.OK)
	if status, target := p.readlink(l.fh); status != nfs3.OK || target != "to/here" {
		t.Errorf("readlink: status %d, %q", status, target)
	}
	status, _ := p.readlink(p.root)
	p.want("readlink of a directory", status, nfs3.Inval)

	for _, typ := range []nfs3.Type{nfs3.CharDevice, nfs3.BlockDevice, nfs3.FIFO, nfs3.Socket} {
		m := p.mknod(p.root, fmt.Sprint("n", typ), typ, 259, 70000)
		p.want("mknod", m.Status, nfs3.OK)
		if device := typ == nfs3.CharDevice || typ == nfs3.BlockDevice; m.attr.Type != typ ||
			device && (m.attr.Major != 259 || m.attr.Minor != 70000) {
			t.Errorf("type %d: %+v", typ, m.attr)
		}
	}
	p.want("mknod of a directory", p.mknod(p.root, "x", nfs3.Directory, 0, 0).Status, nfs3.BadType)
	p.want("mknod of a device by a user", p.as(1, 1).mknod(p.root, "x", nfs3.CharDevice, 1, 3).Status, nfs3.Acces)
}

func TestRemoveRenameLink(t *testing.T) {
	s := serve(t, inMemory(), open)
	p := s.mount(t, "/")
	d := p.dir(p.root, "d")
	f := p.file(d, "f", "")

	status, _ := p.take(nfs3.ProcRmdir, p.root, "d")
	p.want("rmdir of a full directory", status, nfs3.NotEmpty)
	status, _ = p.take(nfs3.ProcRemove, p.root, "d")
	p.want("remove of a directory", status, nfs3.IsDir)
	status, _ = p.take(nfs3.ProcRmdir, d, "f")
	p.want("rmdir of a file", status, nfs3.NotDir)
	status, _ = p.take(nfs3.ProcRemove, d, "no")
	p.want("remove of nothing", status, nfs3.NoEnt)

	status, a, _ := p.link(f, p.root, "g")
	p.want("link", status, nfs3.OK)
	if a.Nlink != 2 {
		t.Errorf("%d links", a.Nlink)
	}
	status, _, _ = p.link(d, p.root, "e")
	p.want("link of a directory", status, nfs3.Perm)

	status, _, _ = p.rename(p.root, "d", d, "d")
	p.want("rename into itself", status, nfs3.Inval)
	status, _, _ = p.rename(d, "f", p.root, "h")
	p.want("rename", status, nfs3.OK)
	if status, fh, _ := p.lookup(p.root, "h"); status != nfs3.OK || !bytes.Equal(fh, f) {
		t.Error("a renamed file has another handle")
	}

	other := s.mount(t, "/other")
	status, _, _ = p.rename(p.root, "h", other.root, "h")
	p.want("rename to another volume", status, nfs3.XDev)
	status, _, _ = p.link(f, other.root, "h")
	p.want("link to another volume", status, nfs3.XDev)
}

func TestFileSystem(t *testing.T) {
	p := serve(t, inMemory(), open).mount(t, "/")
	root := xdr.AppendOpaque(nil, p.root)

	status, d := p.call(nfs3.ProcFsstat, root)
	p.want("fsstat", status, nfs3.OK)
	nfs3.ReadPost(d)
	if total, free, avail := d.Uint64(), d.Uint64(), d.Uint64(); total != 1<<40 || free > total || avail > free {
		t.Errorf("%d bytes, %d free, %d to be used", total, free, avail)
	}
	d.Fixed(3*8 + 4)
	p.end(d)

	status, d = p.call(nfs3.ProcFsinfo, root)
	p.want("fsinfo", status, nfs3.OK)
	nfs3.ReadPost(d)
	if most := d.Uint32(); most != MaxTransfer {
		t.Errorf("reads of %d bytes", most)
	}
	d.Fixed(6 * 4)
	if size := d.Uint64(); size != uint64(fsapi.MaxFileSize) {
		t.Errorf("files of %d bytes", size)
	}
	if delta, props := d.Uint64(), d.Uint32(); delta != 1 || props != 0x1b {
		t.Errorf("times to %d ns, properties %#x", delta, props)
	}
	p.end(d)

	status, d = p.call(nfs3.ProcPathconf, root)
	p.want("pathconf", status, nfs3.OK)
	nfs3.ReadPost(d)
	d.Uint32()
	if name := d.Uint32(); name != 255 {
		t.Errorf("names of %d bytes", name)
	}
	d.Fixed(4 * 4)
	p.end(d)
}

// TestWeakCacheConsistency: what was before is told only if nobody else changed the directory,
// since clients keep what they know of it then.
func TestWeakCacheConsistency(t *testing.T) {
	p := serve(t, inMemory(), open).mount(t, "/")
	d, e := p.dir(p.root, "d"), p.dir(p.root, "e")
	_, last := p.getattr(d)
	same := func(what string, w wcc, changed bool) {
		t.Helper()
		if w.before == nil || w.before.Ctime != last.Ctime || w.before.Mtime != last.Mtime {
			t.Errorf("%s: before is %+v, want %+v", what, w.before, last)
		}
		if (w.after.Ctime != last.Ctime) != changed {
			t.Errorf("%s: whether the directory changed is wrong", what)
		}
		last = *w.after
	}
	same("create", p.create(d, "f", nfs3.Unchecked, nfs3.SetAttr{}).wcc, true)
	same("create of what exists", p.create(d, "f", nfs3.Unchecked, nfs3.SetAttr{}).wcc, false)
	same("create that fails", p.create(d, "f", nfs3.Guarded, nfs3.SetAttr{}).wcc, false)
	same("mkdir", p.mkdir(d, "s", nfs3.SetAttr{}).wcc, true)
	_, from, to := p.rename(d, "f", d, "g")
	same("rename", from, true)
	if to.before == nil || *to.after != last {
		t.Error("both directories of a rename are one, and differ")
	}
	_, from, _ = p.rename(d, "g", d, "g")
	same("rename to the same name", from, false)
	_, from, to = p.rename(d, "g", e, "g")
	same("rename to another directory", from, true)
	if to.before == nil {
		t.Error("rename to another directory: nothing is known of that")
	}
	_, fh, _ := p.lookup(e, "g")
	_, _, w := p.link(fh, d, "h")
	same("link", w, true)
	_, w = p.take(nfs3.ProcRemove, d, "h")
	same("remove", w, true)
	_, w = p.take(nfs3.ProcRmdir, d, "s")
	same("rmdir", w, true)
}

func TestReaddir(t *testing.T) {
	p := serve(t, inMemory(), open).mount(t, "/")
	d := p.dir(p.root, "d")
	var want []string
	for i := range 300 {
		want = append(want, fmt.Sprintf("%0*d", 1+i%200, i))
		p.file(d, want[i], "")
	}
	want = append(want, ".", "..")
	slices.Sort(want)
	for _, plus := range []bool{false, true} {
		for _, page := range []uint32{600, 4096, 1 << 20} {
			var got []string
			for _, e := range p.list(d, page, plus) {
				got = append(got, e.name)
				_, fh, a := p.lookup(d, e.name)
				if e.id != a.FileID || plus && (!bytes.Equal(e.fh, fh) || e.attr.FileID != a.FileID) {
					t.Fatalf("%s is listed as %+v, and found as %+v", e.name, e, a)
				}
			}
			slices.Sort(got)
			if !slices.Equal(got, want) {
				t.Errorf("by pages of %d bytes there are %d names, want %d", page, len(got), len(want))
			}
		}
		status, _, _ := p.readdir(d, 0, 120, plus)
		p.want("readdir without room for a name", status, nfs3.TooSmall)
	}
	status, _, _ := p.readdir(p.file(p.root, "f", ""), 0, 4096, false)
	p.want("readdir of a file", status, nfs3.NotDir)
	status, _, _ = p.as(1, 1).readdir(p.mkdir(p.root, "x", nfs3.SetAttr{Mode: at(uint32(0o700))}).fh, 0, 4096, false)
	p.want("readdir by who may not", status, nfs3.Acces)
}

// TestRefused sends what is no call of NFS.
func TestRefused(t *testing.T) {
	p := serve(t, inMemory(), open).mount(t, "/")
	root := xdr.AppendOpaque(nil, p.root)
	for _, c := range []struct {
		what          string
		program, proc uint32
		args          []byte
		want          rpcmsg.AcceptStat
	}{
		{"a procedure that is not there", nfs3.Program, 22, nil, rpcmsg.ProcUnavail},
		{"a procedure of MOUNT that is not there", nfs3.MountProgram, 6, nil, rpcmsg.ProcUnavail},
		{"no arguments", nfs3.Program, nfs3.ProcGetattr, nil, rpcmsg.GarbageArgs},
		{"more arguments", nfs3.Program, nfs3.ProcGetattr, append(root, 0, 0, 0, 0), rpcmsg.GarbageArgs},
		{"more arguments of what changes something", nfs3.Program, nfs3.ProcMkdir,
			append((&nfs3.MkdirArgs{Name: nfs3.Name{Dir: p.root, Name: "garbage"}}).Append(nil), 0, 0, 0, 0), rpcmsg.GarbageArgs},
		{"a handle that is too long", nfs3.Program, nfs3.ProcGetattr, xdr.AppendOpaque(nil, make([]byte, 65)), rpcmsg.GarbageArgs},
		{"a path that is too long", nfs3.MountProgram, nfs3.ProcMnt, xdr.AppendOpaque(nil, make([]byte, 5000)), rpcmsg.GarbageArgs},
	} {
		_, err := p.rpc(c.program, c.proc, c.args)
		var why *rpcmsg.ReplyError
		if !errors.As(err, &why) || why.Denied || rpcmsg.AcceptStat(why.Stat) != c.want {
			t.Errorf("%s: %v", c.what, err)
		}
	}
	if status, _, _ := p.lookup(p.root, "garbage"); status != nfs3.NoEnt {
		t.Error("a malformed call was carried out")
	}
}

// TestGarbage sends each procedure the arguments of all others.
func TestGarbage(t *testing.T) {
	p := serve(t, inMemory(), open).mount(t, "/")
	name := nfs3.Name{Dir: p.root, Name: "name"}
	args := [][]byte{
		nil, {1}, xdr.AppendOpaque(nil, p.root), name.Append(nil), bytes.Repeat([]byte{0xff}, 200), make([]byte, 200),
		(&nfs3.CreateArgs{Name: name}).Append(nil), (&nfs3.MkdirArgs{Name: name}).Append(nil), (&nfs3.SymlinkArgs{Name: name}).Append(nil),
		(&nfs3.RenameArgs{From: name, To: name}).Append(nil), (&nfs3.WriteArgs{Handle: p.root, Data: []byte("x")}).Append(nil),
		(&nfs3.ReadArgs{Handle: p.root, Offset: 1<<64 - 1, Count: 1<<32 - 1}).Append(nil),
		(&nfs3.ReaddirArgs{Dir: p.root, Cookie: 1<<64 - 1, MaxCount: 1<<32 - 1}).Append(nil, true),
		(&nfs3.SetattrArgs{Handle: p.root, Set: nfs3.SetAttr{Size: at(uint64(1<<64 - 1))}}).Append(nil),
	}
	for _, program := range []uint32{nfs3.Program, nfs3.MountProgram} {
		for proc := range nfs3.ProcCommit + 2 {
			for _, a := range args {
				var why *rpcmsg.ReplyError
				if _, err := p.rpc(program, proc, a); err != nil && !errors.As(err, &why) {
					t.Fatalf("program %d, procedure %d, arguments %x: %v", program, proc, a, err)
				}
			}
		}
	}
	if status, _ := p.getattr(p.root); status != nfs3.OK {
		t.Error("the server does not answer any more")
	}
}

// Reply buffers have sizes that are powers of two. A READ that just fills one must keep its header.
func TestReadFillsReplyBuffer(t *testing.T) {
	p := serve(t, inMemory(), open).mount(t, "/")
	data := bytes.Repeat([]byte("0123456789"), 500)
	f := p.file(p.root, "f", string(data))
	for n := uint32(4096 - 2*readHeader); n <= 4096; n++ {
		if status, got, eof := p.read(f, 0, n); status != nfs3.OK || eof || !bytes.Equal(got, data[:n]) {
			t.Errorf("READ of %d bytes: status %d, %d bytes, eof %v", n, status, len(got), eof)
		}
	}
}
