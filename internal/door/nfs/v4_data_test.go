package nfs

import (
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/local"
	"github.com/strakefs/strake/test/nfs4c"
)

func noise(n int) string {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return string(b)
}

func punching(off, n uint64) nfs4.Args {
	return &nfs4.DeallocateArgs{AllocateArgs: nfs4.AllocateArgs{Offset: off, Length: n}}
}

func TestV4Holes(t *testing.T) {
	const part = 1 << 18
	s := newSite(t)
	c := s.client()
	data := noise(3 * part)
	f := c.file(c.root, "f", data)
	c.do(put(f), punching(part, part), punching(3*part, part))
	same(t, "the content", c.content(f) == data[:part]+string(make([]byte, part))+data[2*part:], true)
	for a, want := range map[nfs4.SeekArgs]nfs4.SeekRes{
		{Offset: 1}: {Offset: 1}, {What: nfs4.ContentHole}: {Offset: part}, {Offset: part}: {Offset: 2 * part},
		{Offset: 2 * part, What: nfs4.ContentHole}: {Offset: 3 * part, EOF: true},
	} {
		same(t, "the place", *nfs4c.Last[nfs4.SeekRes](c.do(put(f), &a)), want)
	}
	c.want(nfs4.ErrNXIO, put(f), &nfs4.SeekArgs{Offset: 3 * part})
	c.want(nfs4.ErrNXIO, put(f), &nfs4.SeekArgs{Offset: math.MaxUint64})
	c.want(nfs4.ErrUnionNotSupp, put(f), &nfs4.SeekArgs{What: 2})

	c.do(put(f), &nfs4.AllocateArgs{Offset: 1, Length: 4*part - 1})
	same(t, "the size", c.attrs(f).Size, 4*part)
	same(t, "the beginning", c.content(f)[:100], data[:100])
	c.want(nfs4.ErrInval, put(f), &nfs4.AllocateArgs{})
	c.want(nfs4.ErrFBig, put(f), &nfs4.AllocateArgs{Offset: math.MaxUint64, Length: math.MaxUint64})
	c.want(nfs4.ErrFBig, put(f), writing(nfs4.StateID{}, math.MaxUint64, "x"))
	c.want(nfs4.ErrIsDir, put(c.root), punching(0, 1))
}

// Linux sends a whole page for a write to a part of it. That needs no more space than was allocated for the part.
func TestV4AllocateCoversPages(t *testing.T) {
	for _, page := range []uint64{4 << 10, 16 << 10, 64 << 10} {
		allocateCoversPages(t, page)
	}
}

func allocateCoversPages(t *testing.T, page uint64) {
	t.Helper()
	s := newSite(t)
	c := s.client()
	for name, was := range map[string]uint64{"empty": 0, "ends in the page": 2*page + 2000, "goes on": 5 * page} {
		f, size := c.file(c.root, name, ""), max(was, 2*page+1)
		c.do(put(f), &nfs4.SetattrArgs{Attrs: withSize(was)})
		c.do(put(f), &nfs4.AllocateArgs{Offset: 2*page - 1, Length: 2})
		same(t, name+": the size", c.attrs(f).Size, size)
		before := c.attrs(f, nfs4.AttrSpaceUsed).SpaceUsed
		c.do(put(f), writing(nfs4.StateID{}, page, noise(int(min(size, 3*page)-page))), &nfs4.CommitArgs{})
		same(t, name+": the space used", c.attrs(f, nfs4.AttrSpaceUsed).SpaceUsed, before)
	}
}

func TestV4CloneAndCopy(t *testing.T) {
	s := newSite(t)
	c := s.client()
	data := noise(MaxTransfer)
	from, cloned, copied := c.file(c.root, "from", data), c.file(c.root, "cloned", ""), c.file(c.root, "copied", "")
	before := s.st.Blob.Stats().BytesAdded
	c.do(put(from), saveFH, put(cloned), &nfs4.CloneArgs{From: c.use(from), To: c.use(cloned)})
	res := nfs4c.Last[nfs4.CopyRes](c.do(put(from), saveFH, put(copied),
		&nfs4.CopyArgs{CloneArgs: nfs4.CloneArgs{FromOffset: 7, Count: MaxTransfer}}))
	same(t, "bytes copied", res.Count, MaxTransfer-7)
	same(t, "bytes stored anew", s.st.Blob.Stats().BytesAdded-before, 0)

	c.want(nfs4.ErrInval, put(from), saveFH, put(cloned), &nfs4.CloneArgs{FromOffset: 1, Count: MaxTransfer})
	c.want(nfs4.ErrInval, put(from), saveFH, &nfs4.CloneArgs{ToOffset: 1, Count: 10})
	c.want(nfs4.ErrFBig, put(from), saveFH, put(cloned), &nfs4.CloneArgs{ToOffset: math.MaxUint64})
	c.want(nfs4.ErrNotSupp, put(from), saveFH, put(cloned), &nfs4.CopyArgs{Servers: []string{"another"}})
	c.do(put(from), writing(nfs4.StateID{}, 0, "changed"), &nfs4.SetattrArgs{Attrs: withMode(0o600)})
	c.as(1000).want(nfs4.ErrAccess, put(from), saveFH, put(cloned), &nfs4.CloneArgs{})
	c.do(put(c.root), &nfs4.RemoveArgs{Name: "from"})
	s.powerCut()
	c.recoverSession()
	same(t, "the copies", [2]bool{c.content(cloned) == data, c.content(copied) == data[7:]}, [2]bool{true, true})
}

// Data that is not committed yet is part of what is cloned.
func TestV4CloneOfUnstableWrites(t *testing.T) {
	s := newSite(t)
	c := s.client()
	from, to := c.file(c.root, "from", "old"), c.file(c.root, "to", "")
	c.do(put(from), &nfs4.WriteArgs{Data: []byte("newer")}, saveFH, put(to), &nfs4.CloneArgs{})
	s.powerCut()
	c.recoverSession()
	same(t, "the clone", c.content(to), "newer")
}

func TestV4Quota(t *testing.T) {
	const room = 1 << 16
	s := newSite(t)
	c := s.client()
	data, dir := noise(2*room), c.dir(c.root, "d")
	from, to := c.file(c.root, "from", data), c.file(dir, "to", "")
	ok(t, s.st.Local.SetQuota(t.Context(), fsapi.Root, s.stat("/d").Ino, local.Quota{Bytes: room}))
	for _, op := range []nfs4.Args{&nfs4.CloneArgs{}, &nfs4.CopyArgs{}, &nfs4.AllocateArgs{Length: 2 * room},
		writing(nfs4.StateID{}, 0, data)} {
		c.want(nfs4.ErrDQuot, put(from), saveFH, put(to), op)
	}
	same(t, "the size", c.attrs(to).Size, 0)
	same(t, "what df shows", c.attrs(dir, nfs4.AttrSpaceTotal).SpaceTotal, room)
}

func TestV4Retention(t *testing.T) {
	s := newSite(t)
	c := s.client()
	f, other := c.file(c.root, "f", "content"), c.file(c.root, "other", "other content")
	opened := c.use(f)
	ok(t, s.st.Local.SetRetention(t.Context(), fsapi.Root, s.stat("/f").Ino, policy.Retained{Hold: true}, policy.Override{}))
	before := s.image()
	for _, id := range []nfs4.StateID{{}, opened} {
		for _, op := range []nfs4.Args{
			&nfs4.CloneArgs{To: id}, &nfs4.CopyArgs{CloneArgs: nfs4.CloneArgs{To: id}}, &nfs4.AllocateArgs{State: id, Length: 100},
			&nfs4.DeallocateArgs{AllocateArgs: nfs4.AllocateArgs{State: id, Length: 1}}, writing(id, 0, "x"),
			&nfs4.SetattrArgs{State: id, Attrs: withSize(0)},
		} {
			c.want(nfs4.ErrPerm, put(other), saveFH, put(f), op)
		}
	}
	c.want(nfs4.ErrPerm, put(c.root), &nfs4.RemoveArgs{Name: "f"})
	c.want(nfs4.ErrPerm, put(c.root), saveFH, &nfs4.RenameArgs{From: "other", To: "f"})
	same(t, "the volume", s.image(), before)
	c.do(put(f), saveFH, put(other), &nfs4.CloneArgs{})
}

func TestV4Xattrs(t *testing.T) {
	s := newSite(t)
	c := s.client()
	f, large := c.file(c.root, "f", ""), []byte(noise(fsapi.MaxXattr))
	ok(t, s.st.Local.Setxattr(t.Context(), fsapi.Root, s.stat("/f").Ino, "trusted.t", []byte("v"), 0))
	c.do(put(f), &nfs4.SetXattrArgs{Name: "a", Value: large}, &nfs4.SetXattrArgs{Name: "b"})
	stored, err := s.st.Local.Getxattr(t.Context(), fsapi.Root, s.stat("/f").Ino, "user.a")
	ok(t, err)
	same(t, "the value", string(nfs4c.Last[nfs4.GetXattrRes](c.do(put(f), &nfs4.GetXattrArgs{Name: "a"})).Value), string(large))
	same(t, "the value at other doors", string(stored), string(large))

	const oneName = 24 // bytes of a result
	first := nfs4c.Last[nfs4.ListXattrsRes](c.do(put(f), &nfs4.ListXattrsArgs{MaxCount: oneName}))
	last := nfs4c.Last[nfs4.ListXattrsRes](c.do(put(f), &nfs4.ListXattrsArgs{Cookie: first.Cookie, MaxCount: oneName}))
	same(t, "the names", append(first.Names, last.Names...), []string{"a", "b"})
	same(t, "the ends", [2]bool{first.EOF, last.EOF}, [2]bool{false, true})
	for op, status := range map[nfs4.Args]nfs4.Status{
		&nfs4.ListXattrsArgs{MaxCount: oneName - 1}:                       nfs4.ErrTooSmall,
		&nfs4.GetXattrArgs{Name: "trusted.t"}:                             nfs4.ErrNoXattr,
		&nfs4.RemoveXattrArgs{Name: "c"}:                                  nfs4.ErrNoXattr,
		&nfs4.SetXattrArgs{Name: "c", Option: nfs4.XattrReplace}:          nfs4.ErrNoXattr,
		&nfs4.SetXattrArgs{Name: "a", Option: nfs4.XattrCreate}:           nfs4.ErrExist,
		&nfs4.SetXattrArgs{Name: "c", Value: append(large, 0)}:            nfs4.ErrXattr2Big,
		&nfs4.SetXattrArgs{Name: strings.Repeat("n", fsapi.MaxXattrName)}: nfs4.ErrNameTooLong,
	} {
		c.want(status, put(f), op)
	}
}

// cp -a must not make a copy that nobody can delete.
func TestV4RetentionIsNotListed(t *testing.T) {
	c := newSite(t).client()
	f, until := c.file(c.root, "f", ""), "mode=compliance until=2100-01-01T00:00:00Z"
	c.do(put(f), &nfs4.SetXattrArgs{Name: "note"}, &nfs4.SetXattrArgs{Name: "strake.retention", Value: []byte(until)})
	same(t, "the names", nfs4c.Last[nfs4.ListXattrsRes](c.do(put(f), &nfs4.ListXattrsArgs{MaxCount: 4096})).Names, []string{"note"})
	same(t, "the value", string(nfs4c.Last[nfs4.GetXattrRes](c.do(put(f), &nfs4.GetXattrArgs{Name: "strake.retention"})).Value), until)
}

func TestV4ACLs(t *testing.T) {
	const readWrite = nfs4.ACEReadData | nfs4.ACEWriteData | nfs4.ACEAppendData
	const inherited = nfs4.ACEFileInherit | nfs4.ACEDirectoryInherit
	s := newSite(t)
	c := s.client()
	setting := func(list ...nfs4.ACE) nfs4.Args {
		return &nfs4.SetattrArgs{Attrs: fattr(nfs4.Attrs{ACL: list}, nfs4.AttrACL)}
	}
	acl := func(fh []byte) []nfs4.ACE { return c.attrs(fh, nfs4.AttrACL).ACL }
	f, g := c.file(c.root, "f", ""), c.file(c.root, "g", "")
	c.do(put(f), setting(nfs4.ACE{Mask: readWrite, Who: nfs4.ACEOwner}, nfs4.ACE{Mask: nfs4.ACEReadData, Who: "1000"}))
	c.do(put(g), setting(acl(f)...)) // as cp -p does
	same(t, "the copy", acl(g), acl(f))
	same(t, "its mode", c.attrs(g).Mode, 0o640)
	c.as(1000).do(put(g), opening(nfs4.ShareRead, 0))
	c.as(1000).want(nfs4.ErrAccess, put(g), opening(nfs4.ShareWrite, 0))
	c.as(1001).want(nfs4.ErrAccess, put(g), opening(nfs4.ShareRead, 0))
	_, err := s.st.Local.Open(t.Context(), &fsapi.Cred{Uid: 1001, Gid: 1001}, s.stat("/g").Ino, vfs.OpenRead)
	same(t, "another door", fsapi.KindOf(err), fsapi.Access)

	before := s.image()
	c.want(nfs4.ErrAttrNotSupp, put(f), setting(nfs4.ACE{Type: nfs4.ACEAudit, Mask: readWrite, Who: nfs4.ACEOwner}))
	c.want(nfs4.ErrBadOwner, put(f), setting(nfs4.ACE{Mask: readWrite, Who: "alice@example.org"}))
	same(t, "the volume", s.image(), before)

	// An inherited ACL takes the place of the umask.
	dir := c.dir(c.root, "d")
	all := readWrite | nfs4.ACEExecute | nfs4.ACEDeleteChild
	c.do(put(dir), setting(nfs4.ACE{Flags: inherited, Mask: all, Who: nfs4.ACEOwner}, nfs4.ACE{Flags: inherited, Mask: all, Who: "1000"}))
	masked := creating("masked")
	masked.Attrs = fattr(nfs4.Attrs{Mode: 0o666, Umask: 0o077}, nfs4.AttrModeUmask)
	c.as(1000).use(c.handle(put(dir), masked))
	same(t, "the mode without one", c.attrs(c.handle(put(c.root), masked)).Mode, 0o600)
}

func TestV4RefusedSetattrKeepsData(t *testing.T) {
	s := newSite(t)
	c := s.client()
	f, user := c.file(c.root, "f", "content"), c.as(1000)
	opened, before := user.use(f), s.image()
	values := nfs4.Attrs{Mode: 0o600, Owner: "1000", OwnerGroup: "1000", TimeModifySet: nfs4.SetTime{Given: true}}
	for _, refused := range []nfs4.Attr{nfs4.AttrMode, nfs4.AttrOwner, nfs4.AttrOwnerGroup, nfs4.AttrTimeModifySet} {
		user.want(nfs4.ErrPerm, put(f), &nfs4.SetattrArgs{State: opened, Attrs: fattr(values, nfs4.AttrSize, refused)})
	}
	same(t, "the volume", s.image(), before)
	values.Size = 3
	c.do(put(f), &nfs4.SetattrArgs{Attrs: fattr(values, nfs4.AttrSize, nfs4.AttrMode, nfs4.AttrTimeModifySet)})
	s.powerCut()
	a := s.stat("/f")
	same(t, "size, mode and time", [3]int64{a.Size, int64(a.Mode), a.Mtime.Unix()}, [3]int64{3, 0o600, 0})
}

// Clients trust their caches for as long as the change attribute stays.
func TestV4ChangeAttribute(t *testing.T) {
	s := newSite(t)
	c := s.client()
	changes := c.furnish(c.root)
	files := [][]byte{c.root, c.find("/f"), c.find("/g")}
	for _, ch := range changes {
		var sum [2]uint64
		for i := range sum {
			for _, fh := range files {
				sum[i] += c.attrs(fh).Change
			}
			if i == 0 {
				c.do(ch.ops...)
			}
		}
		if sum[1] <= sum[0] {
			t.Errorf("%s: %d, then %d", ch.what, sum[0], sum[1])
		}
	}
	r := c.do(put(files[1]), writing(nfs4.StateID{}, 1000, "x"), &nfs4.GetattrArgs{Want: usual()})
	after, err := nfs4c.Last[nfs4.Fattr](r).Attrs()
	ok(t, err)
	same(t, "attributes in the compound of a write", after, c.attrs(files[1]))
}

// A user who may write a file, but does not own it, must not cut it with a SETATTR that is refused.
func TestV4RefusedSetattrKeepsTheSize(t *testing.T) {
	c := newSite(t).client()
	f := c.file(c.root, "f", "content")
	c.do(put(f), &nfs4.SetattrArgs{Attrs: withMode(0o666)})
	attrs := nfs4.Attrs{Size: 3, Mode: 0o600, Owner: "1000", TimeModifySet: nfs4.SetTime{Given: true},
		ACL: []nfs4.ACE{{Mask: nfs4.ACEReadData, Who: nfs4.ACEOwner}}}
	for _, also := range []nfs4.Attr{nfs4.AttrMode, nfs4.AttrOwner, nfs4.AttrTimeModifySet, nfs4.AttrACL} {
		c.as(1000).want(nfs4.ErrPerm, put(f), &nfs4.SetattrArgs{Attrs: fattr(attrs, nfs4.AttrSize, also)})
		same(t, "the content", c.content(f), "content")
	}
	c.do(put(f), &nfs4.SetattrArgs{Attrs: fattr(attrs, nfs4.AttrSize, nfs4.AttrACL)})
	same(t, "what the owner has cut", c.content(f), "con")
	same(t, "the mode of the ACL", c.attrs(f).Mode, 0o400)
}
