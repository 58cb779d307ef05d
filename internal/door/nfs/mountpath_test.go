package nfs

import (
	"context"
	"path"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// The tests of what the directories above a file decide.

func squashed(e *export.Export) {
	e.Squash, e.Uid, e.Gid = export.SquashRoot, export.Nobody, export.Nobody
}

// batch changes the main volume as another door would.
func (s *site) batch(ops ...vfs.Op) {
	s.Helper()
	_, err := s.st.Local.Batch(context.Background(), fsapi.Root, ops)
	ok(s, err)
}

func putFile(at string) vfs.Op {
	return vfs.Op{Kind: vfs.OpPut, Path: at, Data: []byte("text"), Mode: 0o666, Parents: true}
}

func chown(at string, uid, gid, mode uint32) vfs.Op {
	return vfs.Op{Kind: vfs.OpSetattr, Path: at, Set: vfs.SetAttr{Uid: &uid, Gid: &gid, Mode: &mode}}
}

// reach looks a path up from what the client has mounted.
func (p *peer) reach(at string) (status nfs3.Status, fh []byte) {
	p.Helper()
	fh = p.root
	for name := range strings.SplitSeq(at, "/") {
		if status, fh, _ = p.lookup(fh, name); status != nfs3.OK {
			break
		}
	}
	return status, fh
}

func (p *peer) must(at string) []byte {
	p.Helper()
	status, fh := p.reach(at)
	p.want("look up "+at, status, nfs3.OK)
	return fh
}

func (p *peer) reads(at string) nfs3.Status {
	p.Helper()
	status, fh := p.reach(at)
	if status == nfs3.OK {
		status, _, _ = p.read(fh, 0, 4)
	}
	return status
}

func (p *peer) writes(at string) nfs3.Status {
	p.Helper()
	return p.write(p.must(at), 0, []byte("x"), nfs3.FileSync).Status
}

// A squashed root mounts a directory inside a private one for its owner alone.
func TestMountBelowPrivateDirectory(t *testing.T) {
	s := newSite(t)
	c := s.client()
	s.batch(putFile("home/ann/in/f"), chown("home/ann", 1001, 1001, 0o700), putFile("home/root/in/f"), chown("home/root", 0, 0, 0o700))
	_, err := s.st.Local.CreateSnapshot(t.Context(), fsapi.Root, vfs.Snapshot{Name: "s"})
	ok(t, err)
	for _, top := range []string{"/", "/home", "/home/ann", "/.strake/snapshots/s/home"} {
		s.export(with(top, squashed))
		homes := map[string][]string{"/": {"/home", "/.strake/snapshots/s/home"}, "/home/ann": {"/home"}}[top]
		if homes == nil {
			homes = []string{top}
		}
		for _, home := range homes {
			at := home + "/ann/in"
			p := s.door.mount(t, at)
			status, _ := p.getattr(p.root)
			p.want("root's getattr of "+at, status, nfs3.OK)
			owner, other := p.as(1001, 1001), p.as(1000, 1000)
			p.want("the owner in "+at, owner.reads("f"), nfs3.OK)
			p.want("another in "+at, other.reads("f"), nfs3.Acces)
			p.want("root in "+at, p.reads("f"), nfs3.Acces)
			status, _, _ = other.read(owner.must("f"), 0, 4)
			p.want("another with the owner's handle", status, nfs3.Acces)
			status, _, _ = other.readdir(p.root, 0, 4096, true)
			p.want("another's listing", status, nfs3.Acces)
			same(t, "another's rights", other.access(p.root, 0x3f), 0)
			c.as(1000).want(nfs4.ErrAccess, put(p.root), &nfs4.LookupArgs{Name: "f"})
			c.as(1000).want(nfs4.ErrAccess, walkTo(at)...)
			for _, name := range []string{"in", "missing"} {
				status, _ = other.mnt(home + "/ann/" + name)
				p.want("another's mount", status, nfs3.Acces)
				status, _ = p.mnt(home + "/root/" + name)
				p.want("a mount that nobody could use", status, nfs3.Acces)
			}
		}
	}

	s.export(with("/", squashed))
	other := s.door.mount(t, "/home/ann/in").as(1000, 1000)
	for _, step := range []struct {
		mode uint32
		want nfs3.Status
	}{{0o711, nfs3.OK}, {0o700, nfs3.Acces}} {
		s.batch(chown("home/ann", 1001, 1001, step.mode))
		other.want("after a chmod", other.reads("f"), step.want)
	}
}

// The administrator, a root that is not squashed, and the CSI driver may lend out a directory inside a private one.
func TestMountsThatPassPrivateDirectories(t *testing.T) {
	s := newSite(t)
	const claim = "/csi/volumes/pvc/data"
	s.batch(putFile("private/in/f"), chown("private", 0, 0, 0o700), putFile(claim[1:]+"/f"), chown("csi", 0, 0, 0o700))
	for _, c := range []struct {
		export export.Export
		mount  string
	}{{with("/private/in", squashed), "/private/in"}, {open, "/private/in"}, {with("/", squashed), claim}} {
		s.export(c.export)
		user := s.door.mount(t, c.mount).as(1000, 1000)
		user.want(c.mount+" by the export "+c.export.Path, user.reads("f"), nfs3.OK)
	}
	p := &peer{TB: t, addr: s.door.addr}
	status, _ := p.mnt(path.Dir(claim))
	p.want("above a claim", status, nfs3.Acces)
	s.export(open)
	status, _ = p.as(1000, 1000).mnt("/private/in")
	p.want("a user's own mount", status, nfs3.Acces)

	// A user's link at the path of an export leads no further than the user gets.
	s.batch(vfs.Op{Kind: vfs.OpMkdir, Path: "tmp", Mode: 0o777})
	root := s.door.mount(t, "/tmp")
	root.want("symlink", root.as(1000, 1000).symlink(root.root, "pub", "/private/in").Status, nfs3.OK)
	s.export(with("/tmp/pub", nil))
	status, _ = p.mnt("/tmp/pub")
	p.want("an export that is a user's link", status, nfs3.Acces)
}

// A nested export keeps its options wherever the server moves it, and clients cannot move it.
func TestNestedExportIsRenamed(t *testing.T) {
	eachServerFailure(t, func(s *site, lose func()) {
		s.batch(putFile("a/ro/f"), putFile("a/ro/in/f"), putFile("a/ro/up/f"), putFile("a/beside"), putFile("a/guest/f"),
			chown("a/guest/f", 0, 0, 0o600),
			vfs.Op{Kind: vfs.OpLink, Path: "a/beside", To: "a/ro/link"}, putFile("free/f"))
		s.export(open, with("/a/ro", readOnly), with("/a/ro/up", nil), with("/a/guest", squashed))
		p, c := s.door.mount(s, "/"), s.client()
		p.want("a writable export inside", p.writes("a/ro/up/f"), nfs3.OK)
		for _, at := range []string{"a", "a/ro"} {
			dir, name := path.Split(at)
			from := p.must(dir + ".")
			status, _, _ := p.rename(from, name, from, "moved")
			p.want("rename "+at, status, nfs3.Perm)
			status, _, _ = p.rename(p.root, "free", from, name)
			p.want("replace "+at, status, nfs3.Perm)
			status, _ = p.take(nfs3.ProcRmdir, from, name)
			p.want("remove "+at, status, nfs3.Perm)
			c.want(nfs4.ErrPerm, put(from), saveFH, &nfs4.RenameArgs{From: name, To: "moved"})
			c.want(nfs4.ErrPerm, put(from), &nfs4.RemoveArgs{Name: name})
		}

		s.batch(vfs.Op{Kind: vfs.OpRename, Path: "a", To: "b"}, putFile("a/ro/f"),
			vfs.Op{Kind: vfs.OpRename, Path: "b/ro", To: "b/renamed"})
		_, err := s.st.Local.CreateSnapshot(context.Background(), fsapi.Root, vfs.Snapshot{Name: "s"})
		ok(s, err)
		ok(s, s.st.Local.Syncfs(context.Background()))
		lose()
		p, c = s.door.mount(s, "/"), s.client()
		for _, at := range []string{"a/ro/f", "b/renamed/f", "b/renamed/in/f", "b/renamed/link", "b/beside"} {
			p.want("write "+at, p.writes(at), nfs3.ROFS)
			c.want(nfs4.ErrROFS, append(walkTo(at), &nfs4.SetattrArgs{Attrs: withSize(0)})...)
			c.want(nfs4.ErrROFS, append(walkTo(path.Dir(at)), &nfs4.OpenArgs{Access: nfs4.ShareWrite, Name: path.Base(at)})...)
		}
		p.want("write in a mount of it", s.door.mount(s, "/b/renamed/in").writes("f"), nfs3.ROFS)
		p.want("truncate by another name", p.create(p.must("b"), "beside", nfs3.Unchecked,
			nfs3.SetAttr{Size: at(uint64(0))}).Status, nfs3.ROFS)
		status, _, _ := p.link(p.must("b/renamed/f"), p.root, "out")
		p.want("link out of it", status, nfs3.ROFS)
		c.want(nfs4.ErrXDev, put(p.must("b/renamed/f")), saveFH, put(p.root), &nfs4.LinkArgs{Name: "out"})
		status, _, _ = p.rename(p.must("b/renamed"), "f", p.root, "out")
		p.want("rename out of it", status, nfs3.ROFS)
		p.want("root in an export that squashes", p.reads("b/guest/f"), nfs3.Acces)
		p.want("and in its snapshot", p.reads(".strake/snapshots/s/b/guest/f"), nfs3.Acces)
		status, _, _ = p.rename(p.must("free"), "f", p.must("b/guest"), "f")
		p.want("rename into that", status, nfs3.XDev)
		p.want("write elsewhere", p.writes("free/f"), nfs3.OK)

		s.export(open, with("/a/ro", func(e *export.Export) { readOnly(e); elsewhere(e) }))
		p.want("write where the export is for others", p.writes("b/renamed/f"), nfs3.OK)
	})
}

// A mount of the inner export alone is enough for the server to know its directory.
func TestMountMarksExport(t *testing.T) {
	s := newSite(t)
	s.export(open, with("/a/ro", readOnly))
	s.batch(putFile("a/ro/f"))
	s.door.mount(t, "/a/ro")
	s.batch(vfs.Op{Kind: vfs.OpRename, Path: "a", To: "b"})
	p := s.door.mount(t, "/")
	p.want("write", p.writes("b/ro/f"), nfs3.ROFS)
}

// renamed are volumes of which "other" has got another name.
type renamed struct{ volumes }

func (v renamed) Number(name string) (fsapi.VolumeID, error) {
	return v.volumes.Number(map[string]string{"other": "gone", "new": "other"}[name])
}

func TestExportedVolumeIsRenamed(t *testing.T) {
	v, exports := inMemory(), []export.Export{open, with("/other", readOnly)}
	rules, err := export.Check(exports)
	ok(t, err)
	ok(t, export.NewChecker(v, nil).Mark(t.Context(), rules))
	s := serve(t, renamed{v}, exports...)
	for at, want := range map[string]nfs3.Status{"/new": nfs3.ROFS, "/": nfs3.OK} {
		p := s.mount(t, at)
		p.want("mkdir in "+at, p.mkdir(p.root, "d", nfs3.SetAttr{}).Status, want)
	}
}

func TestManageGIDs(t *testing.T) {
	v := inMemory()
	_, err := v[mainVolume].Batch(t.Context(), fsapi.Root,
		[]vfs.Op{putFile("team"), chown("team", 0, 5020, 0o640), putFile("root"), chown("root", 0, 0, 0o640)})
	ok(t, err)
	groups := &export.Groups{
		Own:   func(uid uint32) []uint32 { return map[uint32][]uint32{1000: {0, 5020}, 1001: {1001}}[uid] },
		Host:  func(context.Context, uint32) ([]uint32, error) { return nil, nil },
		Clock: clock.Real,
	}
	p := serveGroups(t, v, groups, with("/", func(e *export.Export) { squashed(e); e.ManageGIDs = true })).mount(t, "/")
	p.want("a member", p.as(1000, 1000).reads("team"), nfs3.OK)
	p.want("a member of root's group", p.as(1000, 1000).reads("root"), nfs3.Acces)
	p.want("a member only on the client", p.as(1001, 1001, 5020).reads("team"), nfs3.Acces)
	p.want("a user whom only the client knows", p.as(1002, 1002, 5020).reads("team"), nfs3.OK)
	p = serveGroups(t, v, groups, open).mount(t, "/")
	p.want("without the option", p.as(1000, 1000).reads("team"), nfs3.Acces)
}
