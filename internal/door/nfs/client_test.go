package nfs

import (
	"context"
	"sync"
	"testing"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs3"
	"github.com/strakefs/strake/internal/transport/wire/rpcmsg"
	"github.com/strakefs/strake/internal/transport/wire/xdr"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/model"
	"github.com/strakefs/strake/internal/vfs/vfstest"
)

// client is a volume as a client of NFS sees it that caches nothing. It checks what a kernel
// checks at open(2), as the server has no such call.
type client struct {
	p *peer

	mu      sync.Mutex
	handles map[fsapi.Ino][]byte // of what was seen; guarded by mu
}

var statusKinds = map[nfs3.Status]fsapi.Kind{
	nfs3.Perm: fsapi.NotPermitted, nfs3.NoEnt: fsapi.NotExist, nfs3.IO: fsapi.IO, nfs3.NXIO: fsapi.NoDevice, nfs3.Acces: fsapi.Access,
	nfs3.Exist: fsapi.Exist, nfs3.XDev: fsapi.CrossDevice, nfs3.NotDir: fsapi.NotDir, nfs3.IsDir: fsapi.IsDir, nfs3.Inval: fsapi.Invalid,
	nfs3.FBig: fsapi.FileTooBig, nfs3.NoSpc: fsapi.NoSpace, nfs3.ROFS: fsapi.ReadOnly, nfs3.MLink: fsapi.TooManyLinks,
	nfs3.NameTooLong: fsapi.NameTooLong,
	nfs3.NotEmpty:    fsapi.NotEmpty, nfs3.DQuot: fsapi.Quota, nfs3.Stale: fsapi.Stale, nfs3.BadHandle: fsapi.Stale,
	nfs3.BadType: fsapi.Invalid, nfs3.NotSupp: fsapi.NotSupported,
}

func errorOf(s nfs3.Status) error {
	if s == nfs3.OK {
		return nil
	}
	return fsapi.Errorf(statusKinds[s], "status %d", s)
}

func (c *client) as(who *fsapi.Cred) *peer { return c.p.as(who.Uid, who.Gid, who.Groups...) }

func (c *client) handle(ino fsapi.Ino) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.handles[ino]
}

// attr is attributes as vfs has them. Change is made of ctime, as clients of NFS do it.
func (c *client) attr(a *nfs3.Attr, fh []byte) fsapi.Attr {
	out := fsapi.Attr{
		Ino: fsapi.Ino(a.FileID), Mode: a.Mode, Uid: a.Uid, Gid: a.Gid, Nlink: a.Nlink, Rdev: fsal.JoinDev(a.Major, a.Minor),
		Size: int64(a.Size), Used: int64(a.Used),
		Atime: a.Atime.Time(), Mtime: a.Mtime.Time(), Ctime: a.Ctime.Time(), Btime: a.Ctime.Time(),
		Change: uint64(a.Ctime.Time().UnixNano()),
	}
	out.Type, _ = fsal.FileTypeOf(a.Type)
	if fh != nil {
		c.mu.Lock()
		c.handles[out.Ino] = fh
		c.mu.Unlock()
	}
	return out
}

func (c *client) Lookup(_ context.Context, who *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	status, fh, a := c.as(who).lookup(c.handle(dir), name)
	if status != nfs3.OK {
		return fsapi.Attr{}, errorOf(status)
	}
	return c.attr(a, fh), nil
}

func (c *client) Getattr(_ context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	fh := c.handle(ino)
	if fh == nil {
		return fsapi.Attr{}, fsapi.Errorf(fsapi.Stale, "inode %d was never seen", ino)
	}
	status, a := c.p.getattr(fh)
	if status != nfs3.OK {
		return fsapi.Attr{}, errorOf(status)
	}
	return c.attr(&a, nil), nil
}

func timeOf(t interface {
	Unix() int64
	Nanosecond() int
}) *nfs3.Time {
	return &nfs3.Time{Sec: uint32(t.Unix()), Nsec: uint32(t.Nanosecond())}
}

func (c *client) Setattr(ctx context.Context, who *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (fsapi.Attr, error) {
	set := nfs3.SetAttr{
		Mode: s.Mode, Uid: s.Uid, Gid: s.Gid, Atime: nfs3.SetTime{Now: s.TouchAtime}, Mtime: nfs3.SetTime{Now: s.TouchMtime},
	}
	if s.Size != nil {
		if c.as(who).access(c.handle(ino), nfs3.AccessModify) == 0 {
			return fsapi.Attr{}, fsapi.Errorf(fsapi.Access, "a kernel asks before truncate(2)")
		}
		set.Size = at(uint64(*s.Size))
	}
	if s.Atime != nil {
		set.Atime.To = timeOf(s.Atime)
	}
	if s.Mtime != nil {
		set.Mtime.To = timeOf(s.Mtime)
	}
	if status, _ := c.as(who).setattr(c.handle(ino), set, nil); status != nfs3.OK {
		return fsapi.Attr{}, errorOf(status)
	}
	return c.Getattr(ctx, ino)
}

func (c *client) Access(_ context.Context, who *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	if want > 7 {
		return fsapi.Errorf(fsapi.Invalid, "access to %#o", want)
	}
	_, a := c.p.getattr(c.handle(ino))
	var ask uint32
	if want&4 != 0 {
		ask |= nfs3.AccessRead
	}
	if want&2 != 0 {
		ask |= nfs3.AccessModify
	}
	if want&1 != 0 && a.Type == nfs3.Directory {
		ask |= nfs3.AccessLookup
	} else if want&1 != 0 {
		ask |= nfs3.AccessExecute
	}
	if may := c.as(who).access(c.handle(ino), ask); may != ask {
		return fsapi.Errorf(fsapi.Access, "%#x of %#x", may, ask)
	}
	return nil
}

func (c *client) Readlink(_ context.Context, ino fsapi.Ino) (string, error) {
	status, target := c.p.readlink(c.handle(ino))
	return target, errorOf(status)
}

func (c *client) Mknod(_ context.Context, who *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) (fsapi.Attr, error) {
	set := nfs3.SetAttr{Mode: at(n.Mode &^ n.Umask)}
	if n.Atime != nil {
		set.Atime.To = timeOf(n.Atime)
	}
	if n.Mtime != nil {
		set.Mtime.To = timeOf(n.Mtime)
	}
	p, at, m := c.as(who), nfs3.Name{Dir: c.handle(dir), Name: name}, made{}
	switch n.Type {
	case fsapi.TypeRegular:
		m = p.create(at.Dir, name, nfs3.Guarded, set)
	case fsapi.TypeDirectory:
		m = p.mkdir(at.Dir, name, set)
	case fsapi.TypeSymlink:
		a := nfs3.SymlinkArgs{Name: at, Set: set, Target: n.Target}
		m = p.make(nfs3.ProcSymlink, a.Append(nil))
	default:
		a := nfs3.MknodArgs{Name: at, Type: fsal.TypeOf(n.Type), Set: set}
		a.Major, a.Minor = fsal.SplitDev(n.Rdev)
		m = p.make(nfs3.ProcMknod, a.Append(nil))
	}
	if m.Status != nfs3.OK {
		return fsapi.Attr{}, errorOf(m.Status)
	}
	return c.attr(m.attr, m.fh), nil
}

func (c *client) Create(
	ctx context.Context, who *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags,
) (fsapi.Attr, vfs.File, error) {
	n.Type = fsapi.TypeRegular
	a, err := c.Mknod(ctx, who, dir, name, n)
	if err == nil { // the mode does not bind who made it
		return a, &clientFile{c: c, p: c.as(who), ino: a.Ino, flags: flags}, nil
	}
	if flags&vfs.OpenExcl != 0 || fsapi.KindOf(err) != fsapi.Exist {
		return a, nil, err
	}
	if a, err = c.Lookup(ctx, who, dir, name); err != nil {
		return a, nil, err
	}
	f, err := c.Open(ctx, who, a.Ino, flags)
	if err != nil {
		return a, nil, err
	}
	a, err = c.Getattr(ctx, a.Ino)
	return a, f, err
}

func (c *client) Link(ctx context.Context, who *fsapi.Cred, ino, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	status, _, _ := c.as(who).link(c.handle(ino), c.handle(dir), name)
	if status != nfs3.OK {
		return fsapi.Attr{}, errorOf(status)
	}
	return c.Getattr(ctx, ino)
}

func (c *client) Unlink(_ context.Context, who *fsapi.Cred, dir fsapi.Ino, name string) error {
	status, _ := c.as(who).take(nfs3.ProcRemove, c.handle(dir), name)
	return errorOf(status)
}

func (c *client) Rmdir(_ context.Context, who *fsapi.Cred, dir fsapi.Ino, name string) error {
	status, _ := c.as(who).take(nfs3.ProcRmdir, c.handle(dir), name)
	return errorOf(status)
}

func (c *client) Rename(
	_ context.Context, who *fsapi.Cred, from fsapi.Ino, name string, to fsapi.Ino, as string, flags vfs.RenameFlags,
) error {
	if flags != 0 {
		return c.p.lacks("flags of rename")
	}
	status, _, _ := c.as(who).rename(c.handle(from), name, c.handle(to), as)
	return errorOf(status)
}

func (c *client) Open(ctx context.Context, who *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	a, err := c.Getattr(ctx, ino)
	if err != nil {
		return nil, err
	}
	switch a.Type {
	case fsapi.TypeRegular:
	case fsapi.TypeDirectory:
		return nil, fsapi.Errorf(fsapi.IsDir, "a directory")
	case fsapi.TypeSymlink:
		return nil, fsapi.Errorf(fsapi.Loop, "a symlink")
	default:
		return nil, fsapi.Errorf(fsapi.NoDevice, "no regular file")
	}
	var want uint32
	if flags&vfs.OpenRead != 0 {
		want |= 4
	}
	if flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 {
		want |= 2
	}
	if flags&vfs.OpenExec != 0 {
		want |= 1
	}
	if err := c.Access(ctx, who, ino, want); err != nil {
		return nil, err
	}
	f := &clientFile{c: c, p: c.as(who), ino: ino, flags: flags}
	if flags&vfs.OpenTrunc != 0 {
		return f, f.Truncate(ctx, 0)
	}
	return f, nil
}

func (c *client) OpenDir(ctx context.Context, who *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	a, err := c.Getattr(ctx, ino)
	if err == nil && a.Type != fsapi.TypeDirectory {
		err = fsapi.Errorf(fsapi.NotDir, "no directory")
	}
	if err == nil {
		err = c.Access(ctx, who, ino, 4)
	}
	if err != nil {
		return nil, err
	}
	return &clientDir{c: c, p: c.as(who), ino: ino}, nil
}

func (c *client) Statfs(_ context.Context, ino fsapi.Ino) (s fsapi.StatFS, err error) {
	status, d := c.p.call(nfs3.ProcFsstat, xdr.AppendOpaque(nil, c.handle(ino)))
	nfs3.ReadPost(d)
	s.Total, s.Free, s.Avail, s.Inodes, s.InodesFree = int64(d.Uint64()), int64(d.Uint64()), int64(d.Uint64()), int64(d.Uint64()), int64(d.Uint64())
	s.Used, s.Inodes = s.Total-s.Free, s.Inodes-s.InodesFree // what there is in all, less what is free
	return s, errorOf(status)
}

// clientFile is an open file, of which the server knows nothing.
type clientFile struct {
	c      *client
	p      *peer
	ino    fsapi.Ino
	flags  vfs.OpenFlags
	closed bool
}

func (f *clientFile) Ino() fsapi.Ino { return f.ino }

func (f *clientFile) Attr(ctx context.Context) (fsapi.Attr, error) { return f.c.Getattr(ctx, f.ino) }

func (f *clientFile) usable(need vfs.OpenFlags) error {
	if f.closed || need != 0 && f.flags&need == 0 {
		return fsapi.Errorf(fsapi.BadHandle, "not open for this")
	}
	return nil
}

// step is the most bytes of a test's READ or WRITE, so that there are several.
const step = 100_000

func (f *clientFile) ReadAt(_ context.Context, b []byte, off int64) (n int, err error) {
	if err := f.usable(vfs.OpenRead | vfs.OpenExec); err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, fsapi.Errorf(fsapi.Invalid, "offset %d", off)
	}
	for eof := false; n < len(b) && !eof; {
		var status nfs3.Status
		var data []byte
		status, data, eof = f.p.read(f.c.handle(f.ino), uint64(off)+uint64(n), uint32(min(len(b)-n, step)))
		if status != nfs3.OK {
			return n, errorOf(status)
		}
		n += copy(b[n:], data)
	}
	return n, nil
}

func (f *clientFile) WriteAt(ctx context.Context, b []byte, off int64) (n int, err error) {
	if err := f.usable(vfs.OpenWrite); err != nil {
		return 0, err
	}
	if off < 0 {
		return 0, fsapi.Errorf(fsapi.Invalid, "offset %d", off)
	}
	if f.flags&vfs.OpenAppend != 0 {
		a, err := f.Attr(ctx)
		if err != nil {
			return 0, err
		}
		off = a.Size
	}
	for n < len(b) {
		w := f.p.write(f.c.handle(f.ino), uint64(off)+uint64(n), b[n:min(len(b), n+step)], nfs3.Unstable)
		if w.Status != nfs3.OK {
			return n, errorOf(w.Status)
		}
		n += int(w.count)
	}
	return n, nil
}

func (f *clientFile) Truncate(_ context.Context, size int64) error {
	if err := f.usable(vfs.OpenWrite); err != nil && f.flags&vfs.OpenTrunc == 0 {
		return err
	}
	if size < 0 {
		return fsapi.Errorf(fsapi.Invalid, "size %d", size)
	}
	status, _ := f.p.setattr(f.c.handle(f.ino), nfs3.SetAttr{Size: at(uint64(size))}, nil)
	return errorOf(status)
}

func (f *clientFile) Flush(context.Context, vfs.LockOwner) error { return f.usable(0) }

func (f *clientFile) Sync(context.Context, bool) error {
	if err := f.usable(0); err != nil {
		return err
	}
	return errorOf(f.p.commit(f.c.handle(f.ino)).Status)
}

func (f *clientFile) Close() error {
	err := f.usable(0)
	f.closed = true
	return err
}

// clientDir is an open directory.
type clientDir struct {
	c      *client
	p      *peer
	ino    fsapi.Ino
	closed bool
}

func (d *clientDir) Read(_ context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	if d.closed {
		return fsapi.Errorf(fsapi.BadHandle, "closed")
	}
	for eof := false; !eof; {
		var status nfs3.Status
		var list []entry
		status, list, eof = d.p.readdir(d.c.handle(d.ino), cookie, 4000, true)
		if status != nfs3.OK {
			return errorOf(status)
		}
		for _, e := range list {
			a := d.c.attr(e.attr, e.fh)
			cookie = e.cookie
			out := fsapi.Dirent{Name: e.name, Ino: fsapi.Ino(e.id), Type: a.Type, Cookie: cookie}
			if attrs {
				out.Attr = a
			}
			if !fn(out) {
				return nil
			}
		}
	}
	return nil
}

func (d *clientDir) Sync(context.Context) error { return nil }

func (d *clientDir) Close() error {
	if d.closed {
		return fsapi.Errorf(fsapi.BadHandle, "closed")
	}
	d.closed = true
	return nil
}

// lacks ends a case that needs what version 3 of NFS does not have.
func (p *peer) lacks(what string) error {
	p.Skipf("NFS version 3 has no %s", what)
	return nil
}

func (c *client) Getxattr(context.Context, *fsapi.Cred, fsapi.Ino, string) ([]byte, error) {
	return nil, c.p.lacks("extended attributes")
}

func (c *client) Setxattr(context.Context, *fsapi.Cred, fsapi.Ino, string, []byte, vfs.XattrFlags) error {
	return c.p.lacks("extended attributes")
}

func (c *client) Listxattr(context.Context, *fsapi.Cred, fsapi.Ino) ([]string, error) {
	return nil, c.p.lacks("extended attributes")
}

func (c *client) Removexattr(context.Context, *fsapi.Cred, fsapi.Ino, string) error {
	return c.p.lacks("extended attributes")
}

func (c *client) Batch(context.Context, *fsapi.Cred, []vfs.Op) ([]fsapi.Attr, error) {
	return nil, c.p.lacks("batches")
}

func (c *client) CachedResult(context.Context, fsapi.RequestID) (fsapi.Attr, error) {
	return fsapi.Attr{}, vfs.ErrNotExecuted
}

// Syncfs has nothing to do: the tests COMMIT what must be durable.
func (c *client) Syncfs(context.Context) error { return nil }

func (c *client) Watch(func(fsapi.Change)) (stop func()) {
	_ = c.p.lacks("notification of changes")
	return nil
}

func (c *client) Parent(context.Context, fsapi.Ino) (fsapi.Ino, string, error) {
	return 0, "", c.p.lacks("way to ask for the name of a file")
}

func (f *clientFile) Allocate(context.Context, vfs.AllocMode, int64, int64) error {
	return f.p.lacks("allocation")
}

func (f *clientFile) Seek(context.Context, int64, bool) (int64, error) {
	return 0, f.p.lacks("way to find holes")
}

func (f *clientFile) CopyRange(context.Context, int64, vfs.File, int64, int64) (int64, error) {
	return 0, f.p.lacks("copies by the server")
}

func (f *clientFile) GetLock(context.Context, vfs.Lock) (vfs.Lock, error) {
	return vfs.Lock{}, f.p.lacks("locks: NLM has them")
}

func (f *clientFile) SetLock(context.Context, vfs.Lock, bool) error {
	return f.p.lacks("locks: NLM has them")
}

func (d *clientDir) ReadNames(context.Context, string, string, func(fsapi.Dirent, []byte) bool) error {
	return d.p.lacks("listing by name")
}

// TestConformance lets a client do what programs do with a file system.
func TestConformance(t *testing.T) {
	vfstest.Run(t, func(t *testing.T) vfs.FS {
		s := serve(t, volumes{mainVolume: model.New(model.Options{})}, open)
		c := &client{p: s.mount(t, "/"), handles: map[fsapi.Ino][]byte{}}
		c.p.who = rpcmsg.Sys{}
		_, a := c.p.getattr(c.p.root)
		c.attr(&a, c.p.root)
		return c
	}, vfstest.Caps{Skip: skipped})
}

// skipped are cases that cannot pass, with what is different in NFS version 3.
var skipped = map[string]string{
	"link/errors":                                "a handle of a deleted file is stale, whoever has it open",
	"rmdir/removed directory takes no names":     "a handle of a deleted file is stale, whoever has it open",
	"rename/replaced file that is open lives on": "a handle of a deleted file is stale, whoever has it open",
	"orphan/reads and writes go on":              "a handle of a deleted file is stale, whoever has it open",
	"orphan/goes with the last handle":           "a handle of a deleted file is stale, whoever has it open",
	"orphan/name can be made again":              "a handle of a deleted file is stale, whoever has it open",
	"orphan/attributes":                          "a handle of a deleted file is stale, whoever has it open",
	"orphan/opened again by number":              "a handle of a deleted file is stale, whoever has it open",
	"setattr/size":                               "sizes have no sign",
	"setattr/times":                              "clients cannot set ctime",
	"setattr/times before 1970 and far off":      "times are unsigned seconds in 32 bits",
	"times/reading with relatime":                "there is no O_NOATIME",
	"access/open modes":                          "there is no O_NOATIME",
	"times/births":                               "there is no time of birth",
	"access/handles keep what they may":          "there is no open: permissions are those of each call",
	"access/checked callers":                     "the server checks for itself",
	"concurrent/appends do not mix":              "there is no append",
	"concurrent/writers of one file":             "there is no append",
	"concurrent/directories stay a tree":         "there is no way to ask for the name of a file",
}
