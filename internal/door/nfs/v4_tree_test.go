package nfs

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/strakefs/strake/internal/door/export"
	"github.com/strakefs/strake/internal/transport/oncrpc"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/test/nfs4c"
)

func same[T any](t testing.TB, what string, got, want T) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Fatalf("%s (-want +got):\n%s", what, diff)
	}
}

func readOnly(e *export.Export) { e.ReadOnly = true }

func elsewhere(e *export.Export) { e.Clients = []string{"192.0.2.1"} }

func TestV4PseudoDirectories(t *testing.T) {
	s := newSite(t)
	c := s.client()
	srv := c.dir(c.root, "srv")
	for _, name := range []string{"a", "b", "hidden", "theirs"} {
		c.dir(srv, name)
	}
	c.dir(c.find("/other"), "deep")
	s.export(with("/srv/a", nil), with("/srv/b", nil), with("/srv/theirs", elsewhere), with("/srv/missing", nil), with("/other/deep", nil))

	c.want(nfs4.ErrStale, put(c.root))
	root, srv, a := c.find("/"), c.find("/srv"), c.find("/srv/a")
	same(t, "/", c.list(root), map[string][]byte{"srv": srv, "other": c.find("/other")})
	same(t, "/srv", c.list(srv), map[string][]byte{"a": a, "b": c.find("/srv/b")})
	same(t, "above an export", c.handle(put(a), lookupP), srv)
	same(t, "above that", c.handle(put(srv), lookupP), root)
	same(t, "above an export of another volume", c.handle(put(c.find("/other/deep")), lookupP), c.find("/other"))
	c.want(nfs4.ErrNoEnt, put(root), lookupP)
	for path, status := range map[string]nfs4.Status{
		"/srv/hidden": nfs4.ErrNoEnt, "/srv/missing": nfs4.ErrNoEnt, "/unknown": nfs4.ErrNoEnt, "/srv/theirs": nfs4.ErrAccess,
		"/srv/a/..": nfs4.ErrBadName,
	} {
		c.want(status, walkTo(path)...)
	}
	for _, op := range []nfs4.Args{mkdir("d"), creating("f"), &nfs4.RemoveArgs{Name: "a"},
		&nfs4.SetattrArgs{Attrs: withMode(0o777)}, &nfs4.SetXattrArgs{Name: "k"}} {
		c.want(nfs4.ErrROFS, put(srv), op)
	}
	if x, y, z := c.attrs(srv).FSID, c.attrs(a).FSID, c.attrs(c.find("/srv/b")).FSID; x == y || y == z {
		t.Errorf("file systems %v, %v and %v", x, y, z)
	}

	was := c.attrs(srv).Change
	s.export(with("/srv/a", nil))
	if c.attrs(srv).Change == was {
		t.Error("clients go on using their listing of /srv")
	}
	s.export(with("/srv/a", elsewhere))
	c.want(nfs4.ErrAccess, put(a))
	c.want(nfs4.ErrAccess, putRoot)
	_, err := nfs4c.Mount(t.Context(), s.options())
	same(t, "a client that no export admits", err, error(nfs4.ErrAccess))
	r, _ := c.Call(t.Context(), c.who, (&nfs4.Compound{Minor: 0, Ops: []nfs4.Args{putRoot}}).Append(nil))
	c.ends(nfs4.ErrAccess, r) // otherwise mount.nfs blames the version
}

// showmount -a names the clients of version 4, too.
func TestV4Showmount(t *testing.T) {
	s := newSite(t)
	c := s.client()
	c.attrs(c.root)
	d, err := oncrpc.Call(t.Context(), "tcp", s.door.addr,
		rpcmsg.Call{Program: nfs3.MountProgram, Version: nfs3.MountVersion, Procedure: nfs3.ProcDump}, nil)
	ok(t, err)
	same(t, "mounts", nfs3.ReadMounts(&d), []nfs3.Mount{{Host: "127.0.0.1", Dir: "/"}})
}

func TestV4NestedExports(t *testing.T) {
	s := newSite(t)
	c := s.client()
	top := c.dir(c.root, "top")
	c.file(c.dir(top, "ro"), "f", "")
	c.dir(c.dir(top, "beside"), "ro")
	s.export(open, with("/top/ro", readOnly))

	inner := c.find("/top/ro")
	same(t, "the export in a listing", c.list(top)["ro"], inner)
	same(t, "above it", c.handle(put(inner), lookupP), top)
	c.want(nfs4.ErrROFS, put(inner), mkdir("d"))
	c.dir(c.find("/top/beside/ro"), "d")
	f := c.find("/top/ro/f")
	c.want(nfs4.ErrXDev, put(f), saveFH, put(top), &nfs4.LinkArgs{Name: "writable"})
	c.want(nfs4.ErrROFS, put(inner), saveFH, put(top), &nfs4.RenameArgs{From: "f", To: "f"})

	s.export(with("/", readOnly), with("/top/ro", nil))
	c.want(nfs4.ErrROFS, put(top), mkdir("d"))
	c.dir(inner, "d")
}

func TestV4VolumesByName(t *testing.T) {
	s := newSite(t)
	c := s.client()
	other := c.find("/other")
	f := c.file(other, "f", "text")
	same(t, "above a volume", c.handle(put(other), lookupP), c.root)
	c.want(nfs4.ErrNoEnt, walkTo("/other/other")...)
	c.want(nfs4.ErrNoEnt, put(c.root), &nfs4.RemoveArgs{Name: "other"})
	c.want(nfs4.ErrXDev, put(other), saveFH, put(c.root), &nfs4.RenameArgs{From: "f", To: "f"})
	c.want(nfs4.ErrXDev, put(f), saveFH, put(c.file(c.root, "g", "")), &nfs4.CloneArgs{})
	same(t, "a name hides a volume", c.dir(c.root, "other"), c.find("/other"))
	same(t, "the hidden volume's file", c.content(f), "text")
}

// Under an export of /, a volume is a listed link, so that programs which copy to the root or empty it stay out of the volume.
func TestV4VolumesAreLinks(t *testing.T) {
	s := newSite(t)
	c := s.client()
	want := map[string][]byte{}
	for _, name := range []string{"a", "b", "c", "d"} { // more than a page
		want[name] = c.dir(c.root, name)
	}
	before := c.attrs(c.root)
	s.names = []string{"other"}
	if c.attrs(c.root).Change == before.Change {
		t.Error("clients go on using their listing from before the volume")
	}
	other := &nfs4.LookupArgs{Name: "other"}
	link := c.handle(put(c.root), other)
	want["other"] = link
	same(t, "the root", c.list(c.root), want)
	same(t, "the type", c.attrs(link).Type, nfs4.Symlink)
	same(t, "the file system", c.attrs(link).FSID, before.FSID)
	c.want(nfs4.ErrSymlink, put(link), creating("f"))
	c.want(nfs4.ErrSymlink, put(c.root), &nfs4.OpenArgs{Access: nfs4.ShareRead, Name: "other"})
	c.want(nfs4.ErrPerm, put(c.root), &nfs4.RemoveArgs{Name: "other"})
	c.want(nfs4.ErrPerm, put(c.root), saveFH, &nfs4.RenameArgs{From: "other", To: "moved"})
	target := nfs4c.Last[nfs4.ReadlinkRes](c.do(put(link), nfs4.Bare(nfs4.OpReadlink))).Target
	volume := c.find("/other")
	same(t, "where it leads", c.find(target), volume)
	dir := c.find("/.strake/volumes")
	same(t, "the volumes", c.list(dir), map[string][]byte{"other": volume})
	same(t, "their directory", c.list(c.handle(put(dir), lookupP))["volumes"], dir)
	same(t, "the change of the root", nfs4c.Last[nfs4.CreateRes](c.do(put(c.root), mkdir("e"))).Dir.After, c.attrs(c.root).Change)

	s.export(open, with("/other", readOnly))
	same(t, "with an export of its own", c.list(c.root)["other"], c.handle(put(c.root), other))
	c.want(nfs4.ErrROFS, append(walkTo(target), mkdir("d"))...)
	s.export(open, with("/other", elsewhere))
	same(t, "a volume of others", c.list(c.root)["other"], nil)
	c.want(nfs4.ErrAccess, walkTo(target)...)
	c.want(nfs4.ErrStale, put(link))
	s.export(with("/a", nil))
	c.want(nfs4.ErrStale, put(dir))
	c.want(nfs4.ErrNoEnt, walkTo(target)...)

	s.export(open)
	hides := c.dir(c.root, "other")
	same(t, "a name hides a volume", c.list(c.root)["other"], hides)
	same(t, "also here", c.list(dir), map[string][]byte{})
}

// A handle is the same for both versions and at all doors, and so is the scope in which clients may reclaim.
func TestV4HandlesEverywhere(t *testing.T) {
	s := newSite(t)
	c := s.client()
	c.dir(c.root, "pub")
	s.export(open, with("/pub", nil))
	s.up(1)
	d := s.client()
	for _, path := range []string{"/", "/pub", "/other"} {
		p := s.door.mount(t, path)
		same(t, path, c.find(path), p.root)
		same(t, "a file in "+path, p.file(p.root, "f", ""), d.find(path+"/f"))
	}
	if x, y := c.Session().Exchanged, d.Session().Exchanged; x.Scope != y.Scope || x.MajorID == y.MajorID {
		t.Errorf("two doors are %+v and %+v", x, y)
	}
}

// change is a request that changes something in what furnish has made.
type change struct {
	what string
	once bool // it cannot be carried out twice
	ops  []nfs4.Args
}

// furnish makes files in a directory, and returns all kinds of changes. Each can be made, in this order.
func (c *client4) furnish(dir []byte) []change {
	c.Helper()
	f, g := c.file(dir, "f", "content"), c.file(dir, "g", "other content")
	c.file(dir, "file", "")
	c.dir(dir, "dir")
	c.do(put(f), &nfs4.SetXattrArgs{Name: "old", Value: []byte("v")})
	exclusive, truncating := creating("exclusive"), creating("g")
	exclusive.Mode, exclusive.Verifier = nfs4.Exclusive41, 7
	truncating.Mode, truncating.Attrs, truncating.Want = nfs4.Unchecked, withSize(0), nfs4.WantNone
	acl := []nfs4.ACE{{Mask: nfs4.ACEReadData | nfs4.ACEWriteData | nfs4.ACEAppendData, Who: nfs4.ACEOwner}}
	on := func(fh []byte, ops ...nfs4.Args) []nfs4.Args { return append([]nfs4.Args{put(fh)}, ops...) }
	return []change{
		{"create", true, on(dir, creating("new"), getFH)},
		{"exclusive create", true, on(dir, exclusive, getFH)},
		{"mkdir", true, on(dir, mkdir("made"), getFH)},
		{"symlink", true, on(dir, &nfs4.CreateArgs{Type: nfs4.Symlink, Name: "symlink", Target: "f"}, getFH)},
		{"mkfifo", true, on(dir, &nfs4.CreateArgs{Type: nfs4.FIFO, Name: "fifo"}, getFH)},
		{"link", true, on(f, saveFH, put(dir), &nfs4.LinkArgs{Name: "link"})},
		{"rename", true, on(dir, saveFH, &nfs4.RenameArgs{From: "link", To: "renamed"})},
		{"unlink", true, on(dir, &nfs4.RemoveArgs{Name: "file"})},
		{"rmdir", true, on(dir, &nfs4.RemoveArgs{Name: "dir"})},
		{"setxattr", true, on(f, &nfs4.SetXattrArgs{Option: nfs4.XattrCreate, Name: "new", Value: []byte("v")})},
		{"removexattr", true, on(f, &nfs4.RemoveXattrArgs{Name: "old"})},
		{"write", false, on(f, writing(nfs4.StateID{}, 0, "CON"))},
		{"truncate", false, on(f, &nfs4.SetattrArgs{Attrs: withSize(5)})},
		{"allocate", false, on(f, &nfs4.AllocateArgs{Length: 100})},
		{"deallocate", false, on(f, &nfs4.DeallocateArgs{AllocateArgs: nfs4.AllocateArgs{Length: 1}})},
		{"clone", false, on(g, saveFH, put(f), &nfs4.CloneArgs{})},
		{"copy", false, on(g, saveFH, put(f), &nfs4.CopyArgs{CloneArgs: nfs4.CloneArgs{ToOffset: 200}})},
		{"open that truncates", false, on(dir, truncating)},
		{"utimes", false, on(f, &nfs4.SetattrArgs{Attrs: fattr(nfs4.Attrs{TimeModifySet: nfs4.SetTime{Given: true}},
			nfs4.AttrTimeModifySet)})},
		{"setfacl", false, on(f, &nfs4.SetattrArgs{Attrs: fattr(nfs4.Attrs{ACL: acl}, nfs4.AttrACL)})},
		{"chmod", true, on(f, &nfs4.SetattrArgs{Attrs: withMode(0o604)})},
		{"chown", true, on(f, &nfs4.SetattrArgs{Attrs: fattr(nfs4.Attrs{Owner: "7"}, nfs4.AttrOwner)})},
	}
}

func TestV4ReadOnlyExport(t *testing.T) {
	s := newSite(t)
	c := s.client()
	changes, f := c.furnish(c.root), c.find("/f")
	opened, before := c.use(f), s.image()
	s.export(with("/", readOnly))
	for _, ch := range changes {
		same(t, ch.what, c.try(ch.ops...).Status, nfs4.ErrROFS)
	}
	c.want(nfs4.ErrROFS, put(f), opening(nfs4.ShareWrite, 0))
	c.want(nfs4.ErrROFS, put(f), writing(opened, 0, "through an earlier open"))
	same(t, "the right to write", nfs4c.Last[nfs4.AccessRes](c.do(put(f), &nfs4.AccessArgs{Want: 0x1c | nfs4.AccessXAWrite})).Allowed, 0)
	same(t, "the content", c.content(f), "content")
	same(t, "the volume", s.image(), before)
}

func TestV4Squashing(t *testing.T) {
	for squash, uid := range map[export.Squash]uint32{export.SquashRoot: 0, export.SquashAll: 1000} {
		t.Run(string(squash), func(t *testing.T) {
			s := newSite(t)
			c := s.client()
			dir := c.dir(c.root, "theirs")
			c = c.as(uid)
			changes, public := c.furnish(dir), c.as(0).dir(c.root, "public")
			f := c.find("/theirs/f")
			c.do(put(f), saveFH, put(dir), &nfs4.LinkArgs{Name: "link"})
			c.as(0).do(put(dir), &nfs4.SetattrArgs{Attrs: withMode(0o755)})
			for _, fh := range [][]byte{f, c.find("/theirs/g")} {
				c.do(put(fh), &nfs4.SetattrArgs{Attrs: withMode(0o644)})
			}
			changes[5].ops[3] = &nfs4.LinkArgs{Name: "second link"}
			opened, before := c.use(f), s.image()

			s.export(with("/", func(e *export.Export) { e.Squash, e.Uid, e.Gid = squash, 500, 501 }))
			for _, ch := range changes {
				if got := c.try(ch.ops...).Status; got != nfs4.ErrAccess && got != nfs4.ErrPerm {
					t.Errorf("%s: status %d", ch.what, got)
				}
			}
			c.want(nfs4.ErrAccess, put(f), opening(nfs4.ShareWrite, 0))
			c.do(put(f), &nfs4.CloseArgs{State: opened})
			same(t, "the volume", s.image(), before)
			for _, fh := range [][]byte{c.file(public, "f", ""), c.dir(public, "d")} {
				a := c.attrs(fh)
				same(t, "the owner", a.Owner+":"+a.OwnerGroup, "500:501")
			}
		})
	}
}
