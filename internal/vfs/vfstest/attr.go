package vfstest

import (
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

func attrTests() []test {
	return []test{
		{"setattr/mode", setattrMode},
		{"setattr/owner", setattrOwner},
		{"setattr/size", setattrSize},
		{"setattr/size of what is no file", setattrSizeOther},
		{"setattr/times", setattrTimes},
		{"setattr/times before 1970 and far off", setattrTimesFar},
		{"setattr/all or nothing", setattrAtomic},
		{"setattr/several at once", setattrSeveral},
		{"setattr/change numbers grow", setattrChange},
		{"setattr/the content version follows the content alone", setattrContentVersion},
	}
}

func (e *env) setattr(c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) error {
	_, err := e.fs.Setattr(e.ctx, c, ino, s)
	return err
}

func setattrMode(e *env) {
	f := e.file(root, "f", 0o644)
	for _, mode := range []uint32{0, 0o777, 0o7777, 0o1000, 0o4755} {
		a, err := e.fs.Setattr(e.ctx, fsapi.Root, f, vfs.SetAttr{Mode: &mode})
		e.ok(err)
		e.equal("mode", a.Mode, mode)
		e.equal("mode", e.attr(f).Mode, mode)
	}
	e.equal("mode of the root", func() uint32 {
		e.ok(e.chmod(fsapi.Root, root, 0o1777))
		return e.attr(root).Mode
	}(), uint32(0o1777))
}

func setattrOwner(e *env) {
	f := e.file(root, "f", 0o644)
	e.ok(e.chown(fsapi.Root, f, 1<<32-2, 1<<32-2))
	a := e.attr(f)
	e.equal("owner", []uint32{a.Uid, a.Gid}, []uint32{1<<32 - 2, 1<<32 - 2})
	e.ok(e.setattr(fsapi.Root, f, vfs.SetAttr{Uid: new(uint32(7))}))
	a = e.attr(f)
	e.equal("owner", []uint32{a.Uid, a.Gid}, []uint32{7, 1<<32 - 2})
}

func setattrSize(e *env) {
	f := e.file(root, "f", 0o644)
	e.put(f, []byte("0123456789"))
	e.ok(e.truncate(fsapi.Root, f, 4))
	e.wantContent(f, []byte("0123"))
	e.ok(e.truncate(fsapi.Root, f, 6))
	e.wantContent(f, []byte("0123\x00\x00"))
	e.fails(fsapi.Invalid, e.truncate(fsapi.Root, f, -1))
	e.fails(fsapi.FileTooBig, e.truncate(fsapi.Root, f, fsapi.MaxFileSize+1))
	e.fails(fsapi.Access, e.truncate(alice(), f, 0))
	e.wantContent(f, []byte("0123\x00\x00"))
}

func setattrSizeOther(e *env) {
	e.fails(fsapi.IsDir, e.truncate(fsapi.Root, e.dir(root, "d", 0o755), 0))
	fifo := e.mknod(fsapi.Root, root, "p", vfs.NewNode{Type: fsapi.TypeFIFO, Mode: 0o600}).Ino
	e.fails(fsapi.Invalid, e.truncate(fsapi.Root, fifo, 0))
	e.fails(fsapi.Invalid, e.truncate(fsapi.Root, e.symlink(root, "l", "x"), 0))
}

func setattrTimes(e *env) {
	f := e.file(root, "f", 0o644)
	at, mt := time.Unix(1234567890, 123456789), time.Unix(987654321, 1)
	ctime := e.attr(f).Ctime
	e.tick()
	e.ok(e.setattr(fsapi.Root, f, vfs.SetAttr{Atime: &at, Mtime: &mt}))
	a := e.attr(f)
	if !a.Atime.Equal(at) || !a.Mtime.Equal(mt) || !a.Ctime.After(ctime) {
		e.Fatalf("times are %v %v %v", a.Atime, a.Mtime, a.Ctime)
	}
	ct := time.Unix(1500000000, 5)
	e.ok(e.setattr(fsapi.Root, f, vfs.SetAttr{Mtime: &at, Ctime: &ct}))
	a = e.attr(f)
	if !a.Atime.Equal(at) || !a.Mtime.Equal(at) || !a.Ctime.Equal(ct) {
		e.Fatalf("times are %v %v %v", a.Atime, a.Mtime, a.Ctime)
	}
	e.tick()
	e.ok(e.setattr(fsapi.Root, f, vfs.SetAttr{TouchAtime: true}))
	if got := e.attr(f); !got.Atime.After(ctime) || !got.Mtime.Equal(at) {
		e.Fatalf("times are %v %v", got.Atime, got.Mtime)
	}
}

func setattrTimesFar(e *env) {
	f := e.file(root, "f", 0o644)
	for _, when := range []time.Time{
		time.Unix(0, 0), time.Unix(-1, 999999999), time.Unix(-2208988800, 0), time.Unix(1<<31, 7), time.Unix(1<<33, 999999999),
	} {
		e.ok(e.setattr(fsapi.Root, f, vfs.SetAttr{Atime: &when, Mtime: &when}))
		if a := e.attr(f); !a.Atime.Equal(when) || !a.Mtime.Equal(when) {
			e.Fatalf("times are %v %v, want %v", a.Atime, a.Mtime, when)
		}
	}
}

func setattrAtomic(e *env) {
	d := e.dir(root, "d", 0o777)
	f := e.fileAs(alice(), d, "f", 0o644)
	e.put(f, []byte("data"))
	before := e.attr(f)
	e.fails(fsapi.NotPermitted, e.setattr(alice(), f, vfs.SetAttr{Mode: new(uint32(0o600)), Uid: new(uint32(7)), Size: new(int64(0))}))
	e.equal("attributes", e.attr(f), before)
	e.wantContent(f, []byte("data"))
}

func setattrSeveral(e *env) {
	f := e.file(root, "f", 0o644)
	mt := time.Unix(42, 0)
	a, err := e.fs.Setattr(e.ctx, fsapi.Root, f, vfs.SetAttr{
		Mode: new(uint32(0o600)), Uid: new(uint32(1)), Gid: new(uint32(2)), Size: new(int64(3)), Mtime: &mt,
	})
	e.ok(err)
	e.equal("attributes", []any{a.Mode, a.Uid, a.Gid, a.Size, a.Mtime.Equal(mt)}, []any{uint32(0o600), uint32(1), uint32(2), int64(3), true})
}

func setattrChange(e *env) {
	f := e.file(root, "f", 0o644)
	last := e.attr(f).Change
	h := e.open(f, rw)
	for i, step := range []func(){
		func() { e.write(h, []byte("x"), 0) },
		func() { e.write(h, []byte("x"), 0) },
		func() { e.ok(e.chmod(fsapi.Root, f, 0o600)) },
		func() { e.ok(e.truncate(fsapi.Root, f, 0)) },
		func() { e.ok(e.fs.Setxattr(e.ctx, fsapi.Root, f, "user.a", nil, 0)) },
		func() { e.link(f, root, "g") },
		func() { e.unlink(root, "g") },
		func() { e.ok(e.rename(root, "f", root, "h", 0)) },
	} {
		step()
		now := e.attr(f).Change
		if now <= last {
			e.Fatalf("step %d: change number went from %d to %d", i, last, now)
		}
		last = now
	}
}

func setattrContentVersion(e *env) {
	f := e.file(root, "f", 0o644)
	h := e.open(f, rw)
	then := time.Unix(1e9, 0)
	keep := vfs.SetAttr{Mtime: &then}
	version := func() fsapi.ContentVersion {
		a := e.attr(f)
		e.equal("device number", a.Rdev, uint32(0))
		return a.ContentVersion()
	}
	seen := map[fsapi.ContentVersion]bool{}
	for i, change := range []func(){
		func() { e.write(h, []byte("one"), 0) },
		func() { e.write(h, []byte("two"), 0) },
		func() { e.ok(e.truncate(fsapi.Root, f, 1)) },
		func() { e.ok(h.Allocate(e.ctx, vfs.AllocPunch|vfs.AllocKeepSize, 0, 1)) },
		func() { f = e.batch(put("f", "new"))[0].Ino },
		func() {
			e.batch(vfs.Op{Kind: vfs.OpSetattr, Path: "f", Set: vfs.SetAttr{Size: new(int64(2)), Mtime: &then}})
		},
	} {
		change()
		v := version()
		if seen[v] {
			e.Fatalf("change %d left a content version that was seen before", i)
		}
		seen[v] = true
		e.ok(e.setattr(fsapi.Root, f, vfs.SetAttr{TouchMtime: true}))
		e.ok(e.chmod(fsapi.Root, f, 0o600))
		e.ok(e.fs.Setxattr(e.ctx, fsapi.Root, f, "user.a", nil, 0))
		e.ok(h.Sync(e.ctx, false))
		e.batch(
			vfs.Op{Kind: vfs.OpSetattr, Path: "f", Set: keep},
			vfs.Op{Kind: vfs.OpRename, Path: "f", To: "g"},
			vfs.Op{Kind: vfs.OpRename, Path: "g", To: "f"},
		)
		e.equal("content version after changes of attributes", version(), v)
	}
}

func statTests() []test {
	return []test{
		{"statfs/adds up", statfsSum},
		{"statfs/counts inodes", statfsInodes},
	}
}

func (e *env) statfs() fsapi.StatFS {
	e.Helper()
	s, err := e.fs.Statfs(e.ctx, root)
	e.ok(err)
	if s.Used+s.Free != s.Total || s.Avail > s.Free || s.Used < 0 || s.Avail < 0 || s.Inodes < 1 || s.InodesFree < 0 {
		e.Fatalf("does not add up: %+v", s)
	}
	return s
}

func statfsSum(e *env) {
	before := e.statfs()
	f := e.file(root, "f", 0o644)
	e.put(f, pattern(1<<20, 1))
	e.ok(e.fs.Syncfs(e.ctx))
	after := e.statfs()
	if after.Used <= before.Used {
		e.Fatalf("used stays at %d after writing a MiB", after.Used)
	}
}

func statfsInodes(e *env) {
	before := e.statfs()
	e.fill(e.dir(root, "d", 0o755), "f", 10)
	e.equal("inodes", e.statfs().Inodes-before.Inodes, int64(11))
	e.unlink(e.lookup(root, "d"), "f0003")
	e.equal("inodes", e.statfs().Inodes-before.Inodes, int64(10))
}
