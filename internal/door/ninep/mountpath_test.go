package ninep

import (
	"context"
	"testing"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/test/stack"
)

// batch changes the main volume as another door would.
func (r *rig) batch(ops ...vfs.Op) {
	r.Helper()
	_, err := r.main.Batch(r.Context(), fsapi.Root, ops)
	r.ok(err)
}

func putFile(at string) vfs.Op { return vfs.Op{Kind: vfs.OpPut, Path: at, Mode: 0o666, Parents: true} }

func chown(at string, uid, gid, mode uint32) vfs.Op {
	return vfs.Op{Kind: vfs.OpSetattr, Path: at, Set: vfs.SetAttr{Uid: &uid, Gid: &gid, Mode: &mode}}
}

func (p *peer) cannotAttach(aname string, uid uint32) {
	p.Helper()
	p.refused(ninep.EACCES, &ninep.Tattach{Fid: p.fid(), Afid: ninep.NoFid, Aname: aname, NUname: uid}, &ninep.Rattach{})
}

func (p *peer) cannotEnter(dir uint32) {
	p.Helper()
	p.refused(ninep.EACCES, &ninep.Twalk{Fid: dir, NewFid: p.fid(), Names: []string{"f"}}, &ninep.Rwalk{})
	p.refused(ninep.EACCES, &ninep.Tlopen{Fid: p.walk(dir)}, &ninep.Rlopen{})
}

func TestAttachBelowPrivateDirectory(t *testing.T) {
	const at = "/private/in"
	r := newRig(t, Options{
		Exports: []export.Export{{Path: "/", AnyPort: true, Uid: export.Nobody, Gid: export.Nobody}},
		Groups: &export.Groups{
			Own:   func(uid uint32) []uint32 { return map[uint32][]uint32{1002: {50}}[uid] },
			Host:  func(context.Context, uint32) ([]uint32, error) { return nil, nil },
			Clock: clock.Real,
		},
	})
	r.batch(putFile("private/in/f"), chown("private", 1001, 50, 0o750))
	p := r.dial("tcp", r.tcp).begin(8192)
	mounted := p.attach(at, ninep.NoUid)
	p.must(&ninep.Tgetattr{Fid: mounted}, &ninep.Rgetattr{})
	p.cannotEnter(mounted)
	p.cannotEnter(p.attach(at, 0))
	p.cannotAttach(at, 1000)
	p.open(p.attach(at, 1001), ninep.OpenReadOnly, "f")
	member := p.attach(at, 1002)
	p.open(member, ninep.OpenReadOnly, "f")
	r.batch(chown("private", 1001, 50, 0o700))
	p.cannotEnter(member)

	// A root that is not squashed lends out what it mounts.
	p = r.session(8192)
	p.cannotAttach(at, 1000)
	p.attach(at, ninep.NoUid)
	p.open(p.attach(at, 1000), ninep.OpenReadOnly, "f")
}

func TestNestedExportIsRenamed(t *testing.T) {
	r := newRig(t, Options{
		Volumes: volumes{main: stack.Start(t, stack.Options{}).Local}, // it knows all names of a file
		Exports: []export.Export{{Path: "/", AnyPort: true, Squash: export.SquashNone}, {Path: "/a/ro", AnyPort: true, ReadOnly: true}},
	})
	r.batch(putFile("a/ro/f"), putFile("a/ro/linked"), vfs.Op{Kind: vfs.OpLink, Path: "a/ro/linked", To: "out"})
	p := r.dial("tcp", r.tcp).begin(8192)
	root := p.attach("/", 0)
	p.refused(ninep.EPERM, &ninep.Trenameat{OldDir: root, OldName: "a", NewDir: root, NewName: "b"}, &ninep.Rrenameat{})
	p.refused(ninep.EPERM, &ninep.Tunlinkat{Fid: p.walk(root, "a"), Name: "ro", Flags: ninep.RemoveDir}, &ninep.Runlinkat{})
	r.batch(vfs.Op{Kind: vfs.OpRename, Path: "a", To: "b"})
	for _, dir := range []uint32{p.walk(root, "b", "ro"), p.attach("/b/ro", 0), p.attach("/main/b/ro", 0)} {
		p.refused(ninep.EROFS, &ninep.Tlopen{Fid: p.walk(dir, "f"), Flags: ninep.OpenWriteOnly}, &ninep.Rlopen{})
		p.refused(ninep.EROFS, &ninep.Tlink{Dir: root, Fid: p.walk(dir, "f"), Name: "link"}, &ninep.Rlink{})
		p.refused(ninep.EROFS, &ninep.Trenameat{OldDir: dir, OldName: "f", NewDir: root, NewName: "f"}, &ninep.Rrenameat{})
		p.open(dir, ninep.OpenReadOnly, "f")
	}
	p.refused(ninep.EROFS, &ninep.Tlcreate{Fid: p.walk(root), Name: "out", Flags: ninep.OpenWriteOnly | ninep.OpenTrunc}, &ninep.Rlcreate{})
	marks, err := r.main.Listxattr(t.Context(), fsapi.Root, fsapi.RootIno)
	if err != nil || len(marks) != 1 {
		t.Fatalf("the marks are %q: %v", marks, err)
	}
	p.refused(ninep.EPERM, &ninep.Txattrcreate{Fid: p.walk(root), Name: marks[0], Flags: uint32(vfs.XattrReplace)}, &ninep.Rxattrcreate{})
	r.ok(r.main.Removexattr(t.Context(), fsapi.Root, fsapi.RootIno, marks[0]))
	p.open(root, ninep.OpenWriteOnly, "b", "ro", "f")
}
