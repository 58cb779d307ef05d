package nfs

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/vfstest"
	"github.com/strakefs/strake/test/nfs4c"
)

// mounted4 is a volume as a client of version 4 sees it that caches nothing.
type mounted4 struct {
	c       *client4
	handles sync.Map      // by fsapi.Ino, of what was seen
	owners  atomic.Uint64 // each open has its own
}

func (m *mounted4) lacks(what string) error {
	m.c.Skipf("NFS version 4 has no %s", what)
	return nil
}

func (m *mounted4) put(ino fsapi.Ino) nfs4.Args {
	known, _ := m.handles.Load(ino)
	fh, _ := known.([]byte)
	return put(fh)
}

// on makes a compound that begins at a file. Its status becomes the error that a kernel makes of it.
func (m *mounted4) on(who *fsapi.Cred, ino fsapi.Ino, ops ...nfs4.Args) (nfs4.Reply, error) {
	r, err := m.c.Do(context.Background(), rpcmsg.Sys{Uid: who.Uid, Gid: who.Gid, Gids: who.Groups},
		append([]nfs4.Args{m.put(ino)}, ops...)...)
	if r.Status == nfs4.OK {
		return r, err
	}
	kind, own := map[nfs4.Status]fsapi.Kind{
		nfs4.ErrBadName: fsapi.Invalid, nfs4.ErrSymlink: fsapi.Loop, nfs4.ErrWrongType: fsapi.Invalid, nfs4.ErrOpenMode: fsapi.BadHandle,
		nfs4.ErrBadStateID: fsapi.BadHandle, nfs4.ErrNoXattr: fsapi.NoAttr, nfs4.ErrXattr2Big: fsapi.TooBig,
	}[r.Status]
	if !own {
		return r, errorOf(nfs3.Status(r.Status))
	}
	return r, fsapi.Wrap(kind, err, "")
}

func (m *mounted4) do(who *fsapi.Cred, ino fsapi.Ino, ops ...nfs4.Args) error {
	_, err := m.on(who, ino, ops...)
	return err
}

// stat is on, and then the attributes of the current file.
func (m *mounted4) stat(who *fsapi.Cred, ino fsapi.Ino, ops ...nfs4.Args) (fsapi.Attr, error) {
	r, err := m.on(who, ino, append(ops, &nfs4.GetattrArgs{Want: usual()})...)
	if err != nil {
		return fsapi.Attr{}, err
	}
	return m.attr(nfs4c.Last[nfs4.Fattr](r)), nil
}

func (m *mounted4) attr(f *nfs4.Fattr) fsapi.Attr {
	a, err := f.Attrs()
	ok(m.c, err)
	when := func(t nfs4.Time) time.Time { return time.Unix(t.Sec, int64(t.Nsec)) }
	id := func(owner string) uint32 { n, _ := strconv.ParseUint(owner, 10, 32); return uint32(n) }
	out := fsapi.Attr{
		Ino: fsapi.Ino(a.FileID), Mode: a.Mode, Uid: id(a.Owner), Gid: id(a.OwnerGroup), Nlink: a.NumLinks,
		Rdev: fsal.JoinDev(a.RawDev.Major, a.RawDev.Minor),
		Size: int64(a.Size), Used: int64(a.SpaceUsed), Change: a.Change,
		Atime: when(a.TimeAccess), Mtime: when(a.TimeModify), Ctime: when(a.TimeMetadata), Btime: when(a.TimeCreate),
	}
	out.Type, _ = fsal.FileTypeOf(nfs3.Type(a.Type))
	m.handles.Store(out.Ino, a.Filehandle)
	return out
}

func (m *mounted4) Lookup(_ context.Context, who *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	switch {
	case name == ".." && dir != fsapi.RootIno:
		return m.stat(who, dir, lookupP)
	case name == "." || name == "..":
		return m.stat(who, dir)
	}
	return m.stat(who, dir, &nfs4.LookupArgs{Name: name})
}

func (m *mounted4) Getattr(_ context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	return m.stat(fsapi.Root, ino)
}

// wish4 is a change of attributes, with those of a.
func wish4(a nfs4.Attrs, s vfs.SetAttr) nfs4.Fattr {
	add := func(n nfs4.Attr) { a.Mask = a.Mask.Or(nfs4.BitmapOf(n)) }
	if s.Mode != nil {
		a.Mode = *s.Mode
		add(nfs4.AttrMode)
	}
	if s.Size != nil {
		a.Size = uint64(*s.Size)
		add(nfs4.AttrSize)
	}
	owner := func(n nfs4.Attr, id *uint32) string {
		if id == nil {
			return ""
		}
		add(n)
		return fmt.Sprint(*id)
	}
	when := func(n nfs4.Attr, t *time.Time, now bool) (set nfs4.SetTime) {
		if t != nil {
			set = nfs4.SetTime{Given: true, Time: nfs4.Time{Sec: t.Unix(), Nsec: uint32(t.Nanosecond())}}
		}
		if t != nil || now {
			add(n)
		}
		return set
	}
	a.Owner, a.OwnerGroup = owner(nfs4.AttrOwner, s.Uid), owner(nfs4.AttrOwnerGroup, s.Gid)
	a.TimeAccessSet, a.TimeModifySet = when(nfs4.AttrTimeAccessSet, s.Atime, s.TouchAtime), when(nfs4.AttrTimeModifySet, s.Mtime,
		s.TouchMtime)
	return a.Fattr()
}

func (m *mounted4) Setattr(ctx context.Context, who *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (fsapi.Attr, error) {
	if s.Size != nil {
		if err := m.Access(ctx, who, ino, 2); err != nil { // as a kernel does
			return fsapi.Attr{}, err
		}
	}
	return m.stat(who, ino, &nfs4.SetattrArgs{Attrs: wish4(nfs4.Attrs{}, s)})
}

func (m *mounted4) Access(_ context.Context, who *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	if want > 7 {
		return fsapi.Errorf(fsapi.Invalid, "access to %#o", want)
	}
	r, err := m.on(who, ino, &nfs4.AccessArgs{Want: 0x3f})
	if err != nil {
		return err
	}
	for bit, rights := range map[uint32]fsal.Access{4: fsal.AccessRead, 2: fsal.AccessModify, 1: fsal.AccessLookup | fsal.AccessExecute} {
		if want&bit != 0 && nfs4c.Last[nfs4.AccessRes](r).Allowed&uint32(rights) == 0 {
			return fsapi.Errorf(fsapi.Access, "no access %d", bit)
		}
	}
	return nil
}

func (m *mounted4) Readlink(_ context.Context, ino fsapi.Ino) (string, error) {
	r, err := m.on(fsapi.Root, ino, nfs4.Bare(nfs4.OpReadlink))
	if err != nil {
		return "", err
	}
	return nfs4c.Last[nfs4.ReadlinkRes](r).Target, nil
}

func newAttrs4(n vfs.NewNode) nfs4.Fattr {
	return wish4(nfs4.Attrs{Mask: nfs4.BitmapOf(nfs4.AttrModeUmask), Mode: n.Mode, Umask: n.Umask},
		vfs.SetAttr{Atime: n.Atime, Mtime: n.Mtime})
}

func (m *mounted4) Mknod(ctx context.Context, who *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) (fsapi.Attr, error) {
	if n.Type == fsapi.TypeRegular {
		a, f, err := m.Create(ctx, who, dir, name, n, vfs.OpenRead|vfs.OpenExcl)
		if err != nil {
			return a, err
		}
		return a, f.Close()
	}
	a := &nfs4.CreateArgs{Type: nfs4.Type(fsal.TypeOf(n.Type)), Name: name, Target: n.Target, Attrs: newAttrs4(n)}
	a.Device.Major, a.Device.Minor = fsal.SplitDev(n.Rdev)
	return m.stat(who, dir, a)
}

func (m *mounted4) open(who *fsapi.Cred, at fsapi.Ino, a *nfs4.OpenArgs, flags vfs.OpenFlags) (fsapi.Attr, vfs.File, error) {
	a.Access, a.Want, a.Owner.Name = max(nfs4.Share(flags)&nfs4.ShareBoth, nfs4.ShareRead), nfs4.WantNone, fmt.Sprint(m.owners.Add(1))
	ops := []nfs4.Args{a, &nfs4.GetattrArgs{Want: usual()}}
	if flags&vfs.OpenTrunc != 0 {
		ops = []nfs4.Args{a, &nfs4.SetattrArgs{Attrs: withSize(0)}, ops[1]}
	}
	r, err := m.on(who, at, ops...)
	if err != nil {
		return fsapi.Attr{}, nil, err
	}
	attr := m.attr(nfs4c.Last[nfs4.Fattr](r))
	return attr, &file4{m: m, who: who, ino: attr.Ino, flags: flags, id: nfs4c.Last[nfs4.OpenRes](r).State}, nil
}

func (m *mounted4) Create(
	_ context.Context, who *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags,
) (fsapi.Attr, vfs.File, error) {
	a := &nfs4.OpenArgs{Create: true, Name: name, Attrs: newAttrs4(n)}
	if flags&vfs.OpenExcl != 0 {
		a.Mode = nfs4.Guarded
	}
	return m.open(who, dir, a, flags)
}

func (m *mounted4) Open(ctx context.Context, who *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	// The server cannot tell reading from executing, so kernels ask.
	if err := m.Access(ctx, who, ino, map[vfs.OpenFlags]uint32{vfs.OpenRead: 4,
		vfs.OpenExec: 1}[flags&(vfs.OpenRead|vfs.OpenExec)]); err != nil {
		return nil, err
	}
	_, f, err := m.open(who, ino, &nfs4.OpenArgs{Claim: nfs4.ClaimFH}, flags)
	return f, err
}

func (m *mounted4) Link(ctx context.Context, who *fsapi.Cred, ino, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	if err := m.do(who, ino, saveFH, m.put(dir), &nfs4.LinkArgs{Name: name}); err != nil {
		return fsapi.Attr{}, err
	}
	return m.Getattr(ctx, ino)
}

// remove checks the type as a kernel does: REMOVE takes any.
func (m *mounted4) remove(who *fsapi.Cred, dir fsapi.Ino, name string, wantDir bool) error {
	switch a, err := m.stat(who, dir, &nfs4.LookupArgs{Name: name}); {
	case err == nil && wantDir && a.Type != fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.NotDir, "rmdir")
	case err == nil && !wantDir && a.Type == fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.IsDir, "unlink")
	}
	return m.do(who, dir, &nfs4.RemoveArgs{Name: name})
}

func (m *mounted4) Unlink(_ context.Context, who *fsapi.Cred, dir fsapi.Ino, name string) error {
	return m.remove(who, dir, name, false)
}

func (m *mounted4) Rmdir(_ context.Context, who *fsapi.Cred, dir fsapi.Ino, name string) error {
	return m.remove(who, dir, name, true)
}

func (m *mounted4) Rename(
	_ context.Context, who *fsapi.Cred, from fsapi.Ino, name string, to fsapi.Ino, as string, flags vfs.RenameFlags,
) error {
	if flags != 0 {
		return m.lacks("flags of rename")
	}
	return m.do(who, from, saveFH, m.put(to), &nfs4.RenameArgs{From: name, To: as})
}

func (m *mounted4) Statfs(_ context.Context, ino fsapi.Ino) (fsapi.StatFS, error) {
	a := m.c.attrs(m.c.handle(m.put(ino)), nfs4.AttrSpaceTotal, nfs4.AttrSpaceFree, nfs4.AttrSpaceAvail, nfs4.AttrFilesTotal,
		nfs4.AttrFilesFree)
	return fsapi.StatFS{
		Total: int64(a.SpaceTotal), Free: int64(a.SpaceFree), Avail: int64(a.SpaceAvail), Used: int64(a.SpaceTotal - a.SpaceFree),
		Inodes: int64(a.FilesTotal - a.FilesFree), InodesFree: int64(a.FilesFree),
	}, nil
}

func (m *mounted4) xattr(name string) string {
	name, user := strings.CutPrefix(name, "user.")
	if !user {
		_ = m.lacks("other extended attributes than those of users")
	}
	return name
}

func (m *mounted4) Getxattr(_ context.Context, who *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	r, err := m.on(who, ino, &nfs4.GetXattrArgs{Name: m.xattr(name)})
	if err != nil {
		return nil, err
	}
	return nfs4c.Last[nfs4.GetXattrRes](r).Value, nil
}

func (m *mounted4) Setxattr(_ context.Context, who *fsapi.Cred, ino fsapi.Ino, name string, value []byte, flags vfs.XattrFlags) error {
	return m.do(who, ino, &nfs4.SetXattrArgs{Option: nfs4.XattrOption(flags), Name: m.xattr(name), Value: value})
}

func (m *mounted4) Removexattr(_ context.Context, who *fsapi.Cred, ino fsapi.Ino, name string) error {
	return m.do(who, ino, &nfs4.RemoveXattrArgs{Name: m.xattr(name)})
}

func (m *mounted4) Listxattr(_ context.Context, who *fsapi.Cred, ino fsapi.Ino) (names []string, err error) {
	r, err := m.on(who, ino, &nfs4.ListXattrsArgs{MaxCount: MaxTransfer})
	if err != nil {
		return nil, err
	}
	for _, name := range nfs4c.Last[nfs4.ListXattrsRes](r).Names {
		names = append(names, "user."+name)
	}
	return names, nil
}

func (m *mounted4) Batch(context.Context, *fsapi.Cred, []vfs.Op) ([]fsapi.Attr, error) {
	return nil, m.lacks("batches")
}

func (m *mounted4) CachedResult(context.Context, fsapi.RequestID) (fsapi.Attr, error) {
	return fsapi.Attr{}, vfs.ErrNotExecuted
}

func (m *mounted4) Syncfs(context.Context) error { return nil }

func (m *mounted4) Watch(func(fsapi.Change)) (stop func()) {
	_ = m.lacks("notification of changes")
	return nil
}

func (m *mounted4) Parent(context.Context, fsapi.Ino) (fsapi.Ino, string, error) {
	return 0, "", m.lacks("way to ask for the name of a file")
}

func (m *mounted4) OpenDir(_ context.Context, who *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	return &dir4{m: m, who: who, ino: ino}, m.do(who, ino, &nfs4.ReaddirArgs{MaxCount: 4000})
}

// dir4 is an open directory.
type dir4 struct {
	m      *mounted4
	who    *fsapi.Cred
	ino    fsapi.Ino
	closed bool
}

func (d *dir4) Read(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	if d.closed {
		return fsapi.Errorf(fsapi.BadHandle, "closed")
	}
	give := func(name string, a fsapi.Attr) bool {
		e := fsapi.Dirent{Name: name, Ino: a.Ino, Type: a.Type, Cookie: cookie}
		if attrs {
			e.Attr = a
		}
		return fn(e)
	}
	for cookie < fsal.AfterDots { // the client makes these up
		cookie++
		if a, err := d.m.Lookup(ctx, fsapi.Root, d.ino, ".."[:cookie]); err != nil || !give(".."[:cookie], a) {
			return err
		}
	}
	if cookie == fsal.AfterDots {
		cookie = 0
	}
	for eof := false; !eof; {
		r, err := d.m.on(d.who, d.ino, &nfs4.ReaddirArgs{Cookie: cookie, MaxCount: 4000, Want: usual()})
		if err != nil {
			return err
		}
		page := nfs4c.Last[nfs4.ReaddirRes](r)
		for _, e := range page.Entries {
			if cookie = e.Cookie; !give(e.Name, d.m.attr(&e.Attrs)) {
				return nil
			}
		}
		eof = page.EOF
	}
	return nil
}

func (d *dir4) ReadNames(context.Context, string, string, func(fsapi.Dirent, []byte) bool) error {
	return d.m.lacks("listing by name")
}

func (d *dir4) Sync(context.Context) error { return nil }

func (d *dir4) Close() error {
	if d.closed {
		return fsapi.Errorf(fsapi.BadHandle, "closed")
	}
	d.closed = true
	return nil
}

// file4 is an open file.
type file4 struct {
	m     *mounted4
	who   *fsapi.Cred
	ino   fsapi.Ino
	flags vfs.OpenFlags
	id    nfs4.StateID
}

func (f *file4) Ino() fsapi.Ino { return f.ino }

// on is mounted4.on, after the check that kernels make of offsets and lengths.
func (f *file4) on(least int64, ops ...nfs4.Args) (nfs4.Reply, error) {
	if least < 0 {
		return nfs4.Reply{}, fsapi.Errorf(fsapi.Invalid, "%d is negative", least)
	}
	return f.m.on(f.who, f.ino, ops...)
}

func (f *file4) Attr(context.Context) (fsapi.Attr, error) { return f.m.stat(f.who, f.ino) }

func (f *file4) ReadAt(_ context.Context, b []byte, off int64) (n int, err error) {
	if f.flags&(vfs.OpenRead|vfs.OpenExec) == 0 {
		return 0, fsapi.Errorf(fsapi.BadHandle, "not open for reading")
	}
	for eof := false; n < len(b) && !eof; {
		r, err := f.on(off, &nfs4.ReadArgs{State: f.id, Offset: uint64(off) + uint64(n), Count: uint32(min(len(b)-n, step))})
		if err != nil {
			return n, err
		}
		res := nfs4c.Last[nfs4.ReadRes](r)
		n, eof = n+copy(b[n:], res.Data), res.EOF
	}
	return n, nil
}

func (f *file4) WriteAt(ctx context.Context, b []byte, off int64) (n int, err error) {
	if f.flags&vfs.OpenAppend != 0 {
		a, err := f.Attr(ctx)
		if err != nil {
			return 0, err
		}
		off = a.Size
	}
	for ; n < len(b); n = min(len(b), n+step) {
		if _, err := f.on(off, &nfs4.WriteArgs{State: f.id, Offset: uint64(off) + uint64(n), Data: b[n:min(len(b), n+step)]}); err != nil {
			return n, err
		}
	}
	return n, nil
}

func (f *file4) Truncate(_ context.Context, size int64) error {
	_, err := f.on(size, &nfs4.SetattrArgs{State: f.id, Attrs: withSize(uint64(size))})
	return err
}

func (f *file4) Allocate(_ context.Context, mode vfs.AllocMode, off, n int64) (err error) {
	switch a := (nfs4.AllocateArgs{State: f.id, Offset: uint64(off), Length: uint64(n)}); mode {
	case 0:
		_, err = f.on(min(off, n), &a)
	case vfs.AllocPunch | vfs.AllocKeepSize:
		_, err = f.on(min(off, n), &nfs4.DeallocateArgs{AllocateArgs: a})
	default:
		err = f.m.lacks("such allocation")
	}
	return err
}

func (f *file4) Seek(_ context.Context, off int64, hole bool) (int64, error) {
	a := &nfs4.SeekArgs{State: f.id, Offset: uint64(off)}
	if hole {
		a.What = nfs4.ContentHole
	}
	r, err := f.on(0, a)
	if err != nil {
		return 0, err
	}
	return int64(nfs4c.Last[nfs4.SeekRes](r).Offset), nil
}

func (f *file4) CopyRange(_ context.Context, off int64, dst vfs.File, dstOff, n int64) (int64, error) {
	to, here := dst.(*file4)
	if !here {
		return 0, fsapi.Errorf(fsapi.CrossDevice, "another file system")
	}
	if a, err := f.m.stat(f.who, f.ino); err != nil || n == 0 || off >= a.Size { // as a kernel does
		return 0, err
	}
	a := nfs4.CloneArgs{From: f.id, To: to.id, FromOffset: uint64(off), ToOffset: uint64(dstOff), Count: uint64(n)}
	r, err := f.on(min(off, dstOff, n), saveFH, f.m.put(to.ino), &nfs4.CopyArgs{CloneArgs: a})
	if err != nil {
		return 0, err
	}
	return int64(nfs4c.Last[nfs4.CopyRes](r).Count), nil
}

func (f *file4) Flush(context.Context, vfs.LockOwner) error { return nil }

func (f *file4) Sync(context.Context, bool) error { return f.m.do(f.who, f.ino, &nfs4.CommitArgs{}) }

func (f *file4) Close() error { return f.m.do(f.who, f.ino, &nfs4.CloseArgs{State: f.id}) }

func (f *file4) GetLock(context.Context, vfs.Lock) (vfs.Lock, error) {
	return vfs.Lock{}, f.m.lacks("locks whose owners others can tell")
}

func (f *file4) SetLock(context.Context, vfs.Lock, bool) error {
	return f.m.lacks("locks whose owners others can tell")
}

// TestV4Conformance lets a client do what programs do with a file system.
func TestV4Conformance(t *testing.T) {
	if testing.Short() {
		t.Skip("it opens a store for each case")
	}
	vfstest.Run(t, func(t *testing.T) vfs.FS {
		m := &mounted4{c: newSite(t).client()}
		m.handles.Store(fsapi.RootIno, m.c.root)
		return m
	}, vfstest.Caps{Skip: skipped4})
}

// skipped4 are cases that cannot pass, with what is different in NFS version 4.
var skipped4 = map[string]string{
	"symlink/bounds":                         "an empty target is invalid",
	"link/errors":                            "a directory gives NFS4ERR_ISDIR",
	"rmdir/removed directory takes no names": "a handle of a deleted directory is stale",
	"orphan/opened again by number":          "a file without a name cannot be opened",
	"setattr/size":                           "sizes have no sign",
	"setattr/size of what is no file":        "a symbolic link gives NFS4ERR_SYMLINK",
	"open/what is no regular file":           "clients open those themselves",
	"close/what is closed does nothing":      "COMMIT needs no open file",
	"copy/bounds and handles":                "who writes a file may read it, and there is no append",
	"xattr/bounds":                           "a long name gives NFS4ERR_NAMETOOLONG",
	"readdir/large directory":                "it takes seconds; TestV4LimitsOfAClient lists one",
	"readdir/by name":                        "there is no listing by name",
	"setattr/times":                          "clients cannot set ctime",
	"times/reading with relatime":            "there is no O_NOATIME",
	"access/open modes":                      "there is no O_NOATIME",
	"access/checked callers":                 "the server checks for itself",
	"concurrent/appends do not mix":          "there is no append",
	"concurrent/writers of one file":         "there is no append",
	"concurrent/directories stay a tree":     "there is no way to ask for the name of a file",
}
