package vfstest

import (
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

func modeTests() []test {
	return []test{
		{"setid/write clears", setidWrite},
		{"setid/write by root keeps", setidWriteRoot},
		{"setid/chown clears", setidChown},
		{"setid/truncate clears", setidTruncate},
		{"setid/changes clear capabilities", capabilityCleared},
		{"setid/writers remove capabilities", capabilityRemoved},
		{"setgid/mandatory locking bit stays", setgidNoExec},
		{"setgid/directories pass on their group", setgidInherit},
		{"setgid/chmod outside of the group", setgidChmod},
		{"setgid/create outside of the group", setgidCreate},
	}
}

// setidFile creates a file that alice owns. It sets the mode last, because chown clears the set-ID bits.
func (e *env) setidFile(name string, mode uint32) fsapi.Ino {
	e.Helper()
	f := e.file(root, name, 0o666)
	e.ok(e.chown(fsapi.Root, f, 1000, 1000))
	e.ok(e.chmod(fsapi.Root, f, mode))
	return f
}

func setidWrite(e *env) {
	f := e.setidFile("f", 0o6777)
	e.write(e.openAs(bob(), f, rw), []byte("x"), 0)
	e.equal("mode", e.attr(f).Mode, uint32(0o777))
	f = e.setidFile("g", 0o6777)
	e.write(e.openAs(alice(), f, rw), []byte("x"), 0)
	e.equal("mode after the owner's write", e.attr(f).Mode, uint32(0o777))
}

func setidWriteRoot(e *env) {
	f := e.setidFile("f", 0o6777)
	e.write(e.open(f, rw), []byte("x"), 0)
	e.equal("mode", e.attr(f).Mode, uint32(0o6777))
}

func setidChown(e *env) {
	f := e.setidFile("f", 0o6777)
	e.ok(e.chown(alice(), f, 1000, staff))
	e.equal("mode", e.attr(f).Mode, uint32(0o777))
	d := e.dir(root, "d", 0o777)
	e.ok(e.chmod(fsapi.Root, d, 0o6777))
	e.ok(e.chown(fsapi.Root, d, 1, 1))
	e.equal("mode of a directory", e.attr(d).Mode, uint32(0o6777))
}

func setidTruncate(e *env) {
	f := e.setidFile("f", 0o6777)
	e.put(f, []byte("data"))
	e.ok(e.truncate(bob(), f, 1))
	e.equal("mode", e.attr(f).Mode, uint32(0o777))
}

func capabilityCleared(e *env) {
	src := e.open(e.file(root, "source", 0o644), rw)
	e.write(src, []byte("other"), 0)
	for name, change := range map[string]func(h vfs.File) error{
		"write":    func(h vfs.File) error { return errorOf(h.WriteAt(e.ctx, []byte("x"), 0)) },
		"truncate": func(h vfs.File) error { return h.Truncate(e.ctx, 1) },
		"allocate": func(h vfs.File) error { return h.Allocate(e.ctx, 0, 0, 4096) },
		"copy":     func(h vfs.File) error { return errorOf(src.CopyRange(e.ctx, 0, h, 0, 5)) },
		"chown":    func(h vfs.File) error { return e.chown(fsapi.Root, h.Ino(), 7, 7) },
		"batch":    func(vfs.File) error { return errorOf(e.fs.Batch(e.ctx, bob(), []vfs.Op{put("batch", "x")})) },
	} {
		f := e.setidFile(name, 0o777)
		e.ok(e.fs.Setxattr(e.ctx, fsapi.Root, f, "user.a", []byte("b"), 0))
		h := e.openAs(bob(), f, rw)
		e.write(h, []byte("before it has any"), 0)
		e.ok(e.fs.Setxattr(e.ctx, fsapi.Root, f, vfs.CapabilityXattr, []byte("caps"), 0))
		e.ok(change(h))
		names, err := e.fs.Listxattr(e.ctx, fsapi.Root, e.lookup(root, name))
		e.ok(err)
		e.equal("attributes after "+name, names, []string{"user.a"})
	}
}

func capabilityRemoved(e *env) {
	f := e.setidFile("f", 0o755)
	e.ok(e.fs.Setxattr(e.ctx, fsapi.Root, f, vfs.CapabilityXattr, []byte("caps"), 0))
	e.fails(fsapi.NotPermitted, e.fs.Removexattr(e.ctx, bob(), f, vfs.CapabilityXattr))
	e.ok(e.fs.Removexattr(e.ctx, alice(), f, vfs.CapabilityXattr))
	e.fails(fsapi.NotPermitted, e.fs.Setxattr(e.ctx, alice(), f, vfs.CapabilityXattr, []byte("caps"), 0))
}

func setgidNoExec(e *env) {
	f := e.setidFile("f", 0o2767)
	e.write(e.openAs(alice(), f, rw), []byte("x"), 0)
	e.equal("mode", e.attr(f).Mode, uint32(0o2767))
}

func setgidInherit(e *env) {
	d := e.dir(root, "d", 0o777)
	e.ok(e.chown(fsapi.Root, d, 0, staff))
	e.ok(e.chmod(fsapi.Root, d, 0o2777))
	f := e.attr(e.fileAs(alice(), d, "f", 0o644))
	e.equal("file", []uint32{f.Gid, f.Mode}, []uint32{staff, 0o644})
	sub := e.attr(e.dirAs(alice(), d, "sub", 0o755))
	e.equal("directory", []uint32{sub.Gid, sub.Mode}, []uint32{staff, 0o2755})
	l := e.mknod(alice(), d, "l", vfs.NewNode{Type: fsapi.TypeSymlink, Target: "x"})
	e.equal("symlink", l.Gid, uint32(staff))
	plain := e.attr(e.fileAs(alice(), e.dir(root, "p", 0o777), "f", 0o644))
	e.equal("elsewhere", plain.Gid, uint32(1000))
}

func setgidChmod(e *env) {
	f := e.file(root, "f", 0o644)
	e.ok(e.chown(fsapi.Root, f, 1000, 7))
	e.ok(e.chmod(alice(), f, 0o2755))
	e.equal("mode set by a non-member", e.attr(f).Mode, uint32(0o755))
	e.ok(e.chown(fsapi.Root, f, 1000, staff))
	e.ok(e.chmod(alice(), f, 0o2755))
	e.equal("mode set by a member", e.attr(f).Mode, uint32(0o2755))
}

func setgidCreate(e *env) {
	d := e.dir(root, "d", 0o777)
	e.ok(e.chown(fsapi.Root, d, 0, 7))
	e.ok(e.chmod(fsapi.Root, d, 0o2777))
	a := e.attr(e.fileAs(alice(), d, "f", 0o2775))
	e.equal("mode set by a non-member", a.Mode, uint32(0o775))
	a = e.attr(e.fileAs(bob(), d, "g", 0o2775))
	e.equal("mode set by a member", a.Mode, uint32(0o2775))
}
