package ninep

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/vfstest"
)

// remote is a volume as a client has it: vfs.FS over a connection, so that the suite of vfs.FS
// tries the door. Files are known by their names, as to a kernel.
type remote struct {
	vfs.FS // what 9P does not have
	p      *peer

	mu     sync.Mutex
	roots  map[uint32]uint32    // fids of the root, by user
	names  map[fsapi.Ino][]name // by which a file is known, the newest first
	byName map[name]fsapi.Ino
	have   map[fsapi.Ino]uint32 // fids of the superuser, by which he knows a file whatever it is called
}

type name struct {
	dir fsapi.Ino
	of  string
}

func newRemote(t *testing.T) *remote {
	p := newRig(t, Options{}).session(64 << 10)
	return &remote{
		FS: p.main, p: p, roots: map[uint32]uint32{}, names: map[fsapi.Ino][]name{}, byName: map[name]fsapi.Ino{},
		have: map[fsapi.Ino]uint32{},
	}
}

// kind is the error as vfs has it.
func kind(err error) error {
	var e ninep.Errno
	if err == nil || !errors.As(err, &e) {
		return err
	}
	for k, theirs := range errnos {
		if theirs == e && k != fsapi.Unauthorized && k != fsapi.Immutable && k != fsapi.Conflict && k != fsapi.Precondition {
			return fsapi.Wrap(k, err, "the server says")
		}
	}
	return err
}

func (r *remote) call(ctx context.Context, m, reply ninep.Message) error {
	return kind(r.p.do(ctx, m, reply))
}

func (r *remote) clunk(n uint32) {
	_ = r.p.do(context.Background(), &ninep.Tclunk{Fid: n}, &ninep.Rclunk{})
}

// knows remembers a name.
func (r *remote) knows(dir fsapi.Ino, of string, ino fsapi.Ino) {
	if of == "." || of == ".." {
		return
	}
	r.forgets(dir, of)
	r.mu.Lock()
	defer r.mu.Unlock()
	n := name{dir, of}
	r.byName[n] = ino
	r.names[ino] = append([]name{n}, r.names[ino]...)
}

func (r *remote) forgets(dir fsapi.Ino, of string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	n := name{dir, of}
	if was, ok := r.byName[n]; ok {
		delete(r.byName, n)
		r.names[was] = slices.DeleteFunc(r.names[was], func(x name) bool { return x == n })
	}
}

// path is the names from the root to an inode; false: it has none.
func (r *remote) path(ino fsapi.Ino) (path []string, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for ino != fsapi.RootIno {
		list := r.names[ino]
		if len(list) == 0 || len(path) > 100 { // as renames that go on may have it
			return nil, false
		}
		path = append(path, list[0].of)
		ino = list[0].dir
	}
	slices.Reverse(path)
	return path, true
}

// fid is a new fid of an inode for a user.
func (r *remote) fid(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (uint32, error) {
	r.mu.Lock()
	root, ok := r.roots[c.Uid]
	if !ok {
		root = r.p.fid()
		if err := r.p.do(ctx, &ninep.Tattach{Fid: root, Afid: ninep.NoFid, NUname: c.Uid}, &ninep.Rattach{}); err != nil {
			r.mu.Unlock()
			return 0, kind(err)
		}
		r.roots[c.Uid] = root
	}
	have, known := r.have[ino]
	r.mu.Unlock()
	n := r.p.fid()
	if known && c.Uid == 0 {
		return n, r.call(ctx, &ninep.Twalk{Fid: have, NewFid: n}, &ninep.Rwalk{})
	}
	path, ok := r.path(ino)
	if !ok {
		return 0, fsapi.Errorf(fsapi.Stale, "inode %d has no name", ino)
	}
	if err := r.call(ctx, &ninep.Twalk{Fid: root, NewFid: n}, &ninep.Rwalk{}); err != nil {
		return 0, err
	}
	for _, of := range path {
		if err := r.call(ctx, &ninep.Twalk{Fid: n, NewFid: n, Names: []string{of}}, &ninep.Rwalk{}); err != nil {
			r.clunk(n)
			return 0, err
		}
	}
	return n, nil
}

// keep makes a fid of the superuser that by which he knows an inode, unless there is one.
func (r *remote) keep(ctx context.Context, n uint32, ino fsapi.Ino) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, ok := r.have[ino]; !ok {
		r.have[ino] = r.p.fid()
		_ = r.call(ctx, &ninep.Twalk{Fid: n, NewFid: r.have[ino]}, &ninep.Rwalk{})
	}
}

// with calls do with a fid of an inode.
func (r *remote) with(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, do func(n uint32) error) error {
	n, err := r.fid(ctx, c, ino)
	if err != nil {
		return err
	}
	defer r.clunk(n)
	return do(n)
}

func (r *remote) attrOf(ctx context.Context, n uint32) (a fsapi.Attr, err error) {
	var g ninep.Rgetattr
	if err = r.call(ctx, &ninep.Tgetattr{Fid: n, Mask: ninep.AttrBasic}, &g); err != nil {
		return a, err
	}
	at := func(t ninep.Time) time.Time { return time.Unix(int64(t.Sec), int64(t.Nsec)) }
	a = fsapi.Attr{
		Ino: fsapi.Ino(g.Qid.Path), Mode: g.Mode & fsapi.ModeMask, Uid: g.Uid, Gid: g.Gid, Nlink: uint32(g.Nlink),
		Rdev: uint32(g.Rdev), Size: int64(g.Size),
		Used: int64(g.Blocks * 512), Atime: at(g.Atime), Mtime: at(g.Mtime), Ctime: at(g.Ctime), Btime: at(g.Btime), Change: g.DataVersion,
	}
	a.Type = fsapi.FileType(slices.Index(modeTypes[:], g.Mode&ninep.ModeType))
	return a, nil
}

func (r *remote) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, of string) (a fsapi.Attr, err error) {
	err = r.with(ctx, c, dir, func(n uint32) error {
		if err := r.call(ctx, &ninep.Twalk{Fid: n, NewFid: n, Names: []string{of}}, &ninep.Rwalk{}); err != nil {
			return err
		}
		if a, err = r.attrOf(ctx, n); err == nil && c.Uid == 0 {
			r.keep(ctx, n, a.Ino)
		}
		return err
	})
	if err == nil {
		r.knows(dir, of, a.Ino)
	}
	return a, err
}

func (r *remote) Getattr(ctx context.Context, ino fsapi.Ino) (a fsapi.Attr, err error) {
	err = r.with(ctx, fsapi.Root, ino, func(n uint32) error {
		a, err = r.attrOf(ctx, n)
		return err
	})
	return a, err
}

func setting(s *vfs.SetAttr) *ninep.Tsetattr {
	t := &ninep.Tsetattr{}
	if s.Mode != nil {
		t.Mask, t.Mode = t.Mask|ninep.SetMode, *s.Mode
	}
	if s.Uid != nil {
		t.Mask, t.Uid = t.Mask|ninep.SetUid, *s.Uid
	}
	if s.Gid != nil {
		t.Mask, t.Gid = t.Mask|ninep.SetGid, *s.Gid
	}
	if s.Size != nil {
		t.Mask, t.Size = t.Mask|ninep.SetSize, uint64(*s.Size)
	}
	if s.Atime != nil {
		t.Mask, t.Atime = t.Mask|ninep.SetAtime|ninep.SetAtimeTo, timeOf(*s.Atime)
	}
	if s.Mtime != nil {
		t.Mask, t.Mtime = t.Mask|ninep.SetMtime|ninep.SetMtimeTo, timeOf(*s.Mtime)
	}
	if s.TouchAtime {
		t.Mask |= ninep.SetAtime
	}
	if s.TouchMtime {
		t.Mask |= ninep.SetMtime
	}
	return t
}

func (r *remote) Setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (a fsapi.Attr, err error) {
	err = r.with(ctx, c, ino, func(n uint32) error {
		t := setting(&s)
		t.Fid = n
		if err := r.call(ctx, t, &ninep.Rsetattr{}); err != nil {
			return err
		}
		a, err = r.attrOf(ctx, n)
		return err
	})
	return a, err
}

func (r *remote) Readlink(ctx context.Context, ino fsapi.Ino) (target string, err error) {
	var l ninep.Rreadlink
	err = r.with(ctx, fsapi.Root, ino, func(n uint32) error { return r.call(ctx, &ninep.Treadlink{Fid: n}, &l) })
	return l.Target, err
}

// splitDev is the reverse of joinDev.
func splitDev(d uint32) (major, minor uint32) { return d >> 8 & 0xfff, d&0xff | d>>12&0xfff00 }

func (r *remote) Mknod(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, of string, nn vfs.NewNode) (fsapi.Attr, error) {
	mode := nn.Mode &^ nn.Umask
	err := r.with(ctx, c, dir, func(n uint32) error {
		switch nn.Type {
		case fsapi.TypeDirectory:
			return r.call(ctx, &ninep.Tmkdir{Fid: n, Name: of, Mode: mode, Gid: c.Gid}, &ninep.Rmkdir{})
		case fsapi.TypeSymlink:
			return r.call(ctx, &ninep.Tsymlink{Fid: n, Name: of, Target: nn.Target, Gid: c.Gid}, &ninep.Rsymlink{})
		}
		if int(nn.Type) >= len(modeTypes) || nn.Type == 0 {
			return fsapi.Errorf(fsapi.Invalid, "no type of file")
		}
		major, minor := splitDev(nn.Rdev)
		return r.call(ctx, &ninep.Tmknod{Fid: n, Name: of, Mode: mode | modeTypes[nn.Type], Major: major, Minor: minor,
			Gid: c.Gid}, &ninep.Rmknod{})
	})
	if err != nil {
		return fsapi.Attr{}, err
	}
	return r.Lookup(ctx, fsapi.Root, dir, of)
}

func openFlags(f vfs.OpenFlags) (out ninep.OpenFlags) {
	switch f & (vfs.OpenRead | vfs.OpenWrite) {
	case vfs.OpenWrite:
		out = ninep.OpenWriteOnly
	case vfs.OpenRead | vfs.OpenWrite:
		out = ninep.OpenReadWrite
	}
	for ours, theirs := range map[vfs.OpenFlags]ninep.OpenFlags{
		vfs.OpenAppend: ninep.OpenAppend, vfs.OpenTrunc: ninep.OpenTrunc, vfs.OpenExcl: ninep.OpenExcl,
		vfs.OpenSync: ninep.OpenSync, vfs.OpenNoAtime: ninep.OpenNoTime,
	} {
		if f&ours != 0 {
			out |= theirs
		}
	}
	return out
}

func (r *remote) Create(
	ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, of string, nn vfs.NewNode, flags vfs.OpenFlags,
) (a fsapi.Attr, f vfs.File, err error) {
	n, err := r.fid(ctx, c, dir)
	if err != nil {
		return a, nil, err
	}
	err = r.call(ctx, &ninep.Tlcreate{Fid: n, Name: of, Flags: openFlags(flags), Mode: nn.Mode &^ nn.Umask, Gid: c.Gid}, &ninep.Rlcreate{})
	if err == nil {
		a, err = r.attrOf(ctx, n)
	}
	if err != nil {
		r.clunk(n)
		return a, nil, err
	}
	r.knows(dir, of, a.Ino)
	_, _ = r.Lookup(ctx, fsapi.Root, dir, of)
	return a, &remoteFile{r, n, a.Ino}, nil
}

func (r *remote) Link(ctx context.Context, c *fsapi.Cred, ino, dir fsapi.Ino, of string) (a fsapi.Attr, err error) {
	err = r.with(ctx, c, dir, func(d uint32) error {
		return r.with(ctx, c, ino, func(n uint32) error { return r.call(ctx, &ninep.Tlink{Dir: d, Fid: n, Name: of}, &ninep.Rlink{}) })
	})
	if err != nil {
		return a, err
	}
	return r.Lookup(ctx, fsapi.Root, dir, of)
}

func (r *remote) take(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, of string, flags uint32) error {
	err := r.with(ctx, c, dir, func(n uint32) error {
		return r.call(ctx, &ninep.Tunlinkat{Fid: n, Name: of, Flags: flags}, &ninep.Runlinkat{})
	})
	if err == nil {
		r.forgets(dir, of)
	}
	return err
}

func (r *remote) Unlink(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, of string) error {
	return r.take(ctx, c, dir, of, 0)
}

func (r *remote) Rmdir(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, of string) error {
	return r.take(ctx, c, dir, of, ninep.RemoveDir)
}

func (r *remote) Rename(
	ctx context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags,
) error {
	if flags != 0 { // 9P has none
		return fsapi.Errorf(fsapi.Invalid, "flags %#x", flags)
	}
	err := r.with(ctx, c, fromDir, func(a uint32) error {
		return r.with(ctx, c, toDir, func(b uint32) error {
			return r.call(ctx, &ninep.Trenameat{OldDir: a, OldName: from, NewDir: b, NewName: to}, &ninep.Rrenameat{})
		})
	})
	if err != nil {
		return err
	}
	a, err := r.p.main.Lookup(ctx, fsapi.Root, toDir, to)
	if err != nil { // it was renamed again
		return nil
	}
	r.forgets(fromDir, from)
	r.knows(toDir, to, a.Ino)
	return nil
}

func (r *remote) Open(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, flags vfs.OpenFlags) (vfs.File, error) {
	n, err := r.fid(ctx, c, ino)
	if err != nil {
		return nil, err
	}
	if err := r.call(ctx, &ninep.Tlopen{Fid: n, Flags: openFlags(flags)}, &ninep.Rlopen{}); err != nil {
		r.clunk(n)
		return nil, err
	}
	return &remoteFile{r, n, ino}, nil
}

func (r *remote) OpenDir(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) (vfs.Dir, error) {
	n, err := r.fid(ctx, c, ino)
	if err != nil {
		return nil, err
	}
	flags := ninep.OpenDirectory
	if c.NoAtime {
		flags |= ninep.OpenNoTime
	}
	if err := r.call(ctx, &ninep.Tlopen{Fid: n, Flags: flags}, &ninep.Rlopen{}); err != nil {
		r.clunk(n)
		return nil, err
	}
	return &remoteDir{remoteFile: &remoteFile{r, n, ino}}, nil
}

func (r *remote) Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, of string) (value []byte, err error) {
	err = r.with(ctx, c, ino, func(n uint32) error {
		v := r.p.fid()
		var w ninep.Rxattrwalk
		if err := r.call(ctx, &ninep.Txattrwalk{Fid: n, NewFid: v, Name: of}, &w); err != nil {
			return err
		}
		defer r.clunk(v)
		value = make([]byte, w.Size)
		_, err := (&remoteFile{r: r, n: v}).ReadAt(ctx, value, 0)
		return err
	})
	return value, err
}

func (r *remote) Listxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) ([]string, error) {
	b, err := r.Getxattr(ctx, c, ino, "")
	if len(b) == 0 {
		return nil, err
	}
	return strings.Split(strings.TrimSuffix(string(b), "\x00"), "\x00"), err
}

func (r *remote) Setxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, of string, value []byte, flags vfs.XattrFlags) error {
	return r.with(ctx, c, ino, func(n uint32) error {
		if err := r.call(ctx, &ninep.Txattrcreate{Fid: n, Name: of, Size: uint64(len(value)), Flags: uint32(flags)},
			&ninep.Rxattrcreate{}); err != nil {
			return err
		}
		_, err := (&remoteFile{r: r, n: n}).WriteAt(ctx, value, 0)
		return err
	})
}

func (r *remote) Removexattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, of string) error {
	return r.Setxattr(ctx, c, ino, of, nil, vfs.XattrReplace)
}

func (r *remote) Statfs(ctx context.Context, ino fsapi.Ino) (fsapi.StatFS, error) {
	var s ninep.Rstatfs
	err := r.with(ctx, fsapi.Root, ino, func(n uint32) error { return r.call(ctx, &ninep.Tstatfs{Fid: n}, &s) })
	b := int64(s.BlockSize)
	return fsapi.StatFS{
		Total: int64(s.Blocks) * b, Used: int64(s.Blocks-s.BlocksFree) * b, Free: int64(s.BlocksFree) * b, Avail: int64(s.BlocksAvail) * b,
		Inodes: int64(s.Files - s.FilesFree), InodesFree: int64(s.FilesFree),
	}, err
}

// remoteFile is an open file.
type remoteFile struct {
	r   *remote
	n   uint32
	ino fsapi.Ino
}

var errNot = fsapi.Errorf(fsapi.NotSupported, "9P does not have it")

func (f *remoteFile) Allocate(context.Context, vfs.AllocMode, int64, int64) error { return errNot }

func (f *remoteFile) Seek(context.Context, int64, bool) (int64, error) { return 0, errNot }

func (f *remoteFile) CopyRange(context.Context, int64, vfs.File, int64, int64) (int64, error) {
	return 0, errNot
}

func (f *remoteFile) Ino() fsapi.Ino { return f.ino }

func (f *remoteFile) Attr(ctx context.Context) (fsapi.Attr, error) { return f.r.attrOf(ctx, f.n) }

func (f *remoteFile) ReadAt(ctx context.Context, p []byte, off int64) (n int, err error) {
	for {
		var m ninep.Rread
		most := min(len(p)-n, int(f.r.p.msize)-ninep.DataHeaderSize)
		if err := f.r.call(ctx, &ninep.Tread{Fid: f.n, Offset: uint64(off) + uint64(n), Count: uint32(most)}, &m); err != nil {
			return n, err
		}
		if n += copy(p[n:], m.Data); n == len(p) || len(m.Data) == 0 {
			return n, nil
		}
	}
}

func (f *remoteFile) WriteAt(ctx context.Context, p []byte, off int64) (n int, err error) {
	for {
		part := p[n:min(len(p), n+int(f.r.p.msize)-ninep.HeaderSize-ninep.WriteHeaderSize)]
		var m ninep.Rwrite
		if err := f.r.call(ctx, &ninep.Twrite{Fid: f.n, Offset: uint64(off) + uint64(n), Data: part}, &m); err != nil {
			return n, err
		}
		if n += int(m.Count); n == len(p) {
			return n, nil
		}
	}
}

func (f *remoteFile) Truncate(ctx context.Context, size int64) error {
	t := setting(&vfs.SetAttr{Size: &size})
	t.Fid = f.n
	return f.r.call(ctx, t, &ninep.Rsetattr{})
}

// Flush releases the locks of a process, as a kernel does where it closes a file.
func (f *remoteFile) Flush(ctx context.Context, o vfs.LockOwner) error {
	return f.SetLock(ctx, vfs.Lock{Owner: o, End: math.MaxInt64}, false)
}

func (f *remoteFile) Sync(ctx context.Context, dataOnly bool) error {
	m := &ninep.Tfsync{Fid: f.n}
	if dataOnly {
		m.Data = 1
	}
	return f.r.call(ctx, m, &ninep.Rfsync{})
}

func (f *remoteFile) SetLock(ctx context.Context, l vfs.Lock, wait bool) error {
	m := &ninep.Tlock{
		Fid: f.n, Kind: ninep.LockType(l.Type) + 5, Start: uint64(l.Start), Length: lengthOf(l), ProcID: uint32(l.Owner.Owner),
		ClientID: l.Owner.Door,
	}
	if int(l.Type) < len(lockTypes) {
		m.Kind = lockTypes[l.Type]
	}
	if wait {
		m.Flags = ninep.LockBlock
	}
	for {
		var s ninep.Rlock
		err := f.r.call(ctx, m, &s)
		switch {
		case err != nil:
			return err
		case s.Status == ninep.LockSuccess:
			return nil
		case s.Status != ninep.LockBlocked:
			return errors.New("no lock")
		case !wait:
			return fsapi.WouldBlock
		}
	}
}

func lengthOf(l vfs.Lock) uint64 {
	if l.End == math.MaxInt64 {
		return 0
	}
	return uint64(l.End - l.Start + 1)
}

func (f *remoteFile) GetLock(ctx context.Context, l vfs.Lock) (vfs.Lock, error) {
	m := &ninep.Tgetlock{
		Fid: f.n, Kind: ninep.LockType(l.Type) + 5, Start: uint64(l.Start), Length: lengthOf(l), ProcID: uint32(l.Owner.Owner),
		ClientID: l.Owner.Door,
	}
	if int(l.Type) < len(lockTypes) {
		m.Kind = lockTypes[l.Type]
	}
	var g ninep.Rgetlock
	if err := f.r.call(ctx, m, &g); err != nil || g.Kind == ninep.LockNone {
		l.Type = vfs.LockNone
		return l, err
	}
	out := vfs.Lock{
		Owner: vfs.LockOwner{Door: g.ClientID, Owner: uint64(g.ProcID)}, Type: vfs.LockType(slices.Index(lockTypes[:], g.Kind)),
		Start: int64(g.Start), End: math.MaxInt64, Pid: l.Pid,
	}
	if g.Length > 0 {
		out.End = int64(g.Start + g.Length - 1)
	}
	return out, nil
}

func (f *remoteFile) Close() error {
	return f.r.call(context.Background(), &ninep.Tclunk{Fid: f.n}, &ninep.Rclunk{})
}

// remoteDir is an open directory.
type remoteDir struct {
	*remoteFile
}

func (d *remoteDir) ReadNames(context.Context, string, string, func(fsapi.Dirent, []byte) bool) error {
	return errNot
}

func (d *remoteDir) Sync(ctx context.Context) error { return d.remoteFile.Sync(ctx, false) }

func (d *remoteDir) Close() error { return d.remoteFile.Close() }

func (d *remoteDir) Read(ctx context.Context, cookie uint64, attrs bool, fn func(fsapi.Dirent) bool) error {
	for {
		var m ninep.Rreaddir
		if err := d.r.call(ctx, &ninep.Treaddir{Fid: d.n, Offset: cookie, Count: 4 << 10}, &m); err != nil || len(m.Data) == 0 {
			return err
		}
		list, err := ninep.ParseDirents(m.Data)
		if err != nil {
			return err
		}
		for _, e := range list {
			out := fsapi.Dirent{
				Name: e.Name, Ino: fsapi.Ino(e.Qid.Path), Type: fsapi.FileType(slices.Index(modeTypes[:], uint32(e.Type)<<12)),
				Cookie: e.Offset,
			}
			d.r.knows(d.ino, e.Name, out.Ino)
			if attrs {
				if out.Attr, err = d.r.Lookup(ctx, fsapi.Root, d.ino, e.Name); err != nil {
					return err
				}
			}
			if cookie = e.Offset; !fn(out) {
				return nil
			}
		}
	}
}

func TestConformance(t *testing.T) {
	skip := map[string]string{}
	for why, names := range map[string]string{
		"9P has no renameat2(2)": "rename/links of one inode|rename/onto itself|rename/no replace|rename/exchange|rename/exchange of directory and file|" +
			"times/rename|times/failures change nothing|watch/every kind of change",
		"9P has no fallocate(2)": "times/of a file|fallocate/extends|fallocate/keeps data and size|fallocate/punch|fallocate/zero|fallocate/collapse|" +
			"fallocate/insert|fallocate/arguments|fallocate/used|close/what is closed does nothing|orphan/reads and writes go on|watch/content ranges",
		"9P has no SEEK_HOLE": "seek/data and holes|seek/empty file and bounds|seek/all hole|seek/preallocated",
		"9P has no copy_file_range(2)": "copy/between files|copy/sees what is not stored|copy/later writes stay apart|copy/holes|copy/holes beside few bytes|" +
			"copy/within a file|copy/bounds and handles|copy/other file system",
		"9P cannot say it":                              "setattr/times|setattr/the content version follows the content alone|times/given to what is made|readdir/by name|lock/asking who refuses|lock/arguments|xattr/names|batch/attributes|watch/names the door|access/checked callers|setid/changes clear capabilities",
		"9P counts in blocks of 512 bytes":              "sync/keeps everything",
		"9P makes a lock of a range of a flock":         "flock/of both kinds|flock/moves to the handle it is taken through again|flock/does not see POSIX locks|lock/only what the file is open for",
		"the client's kernel checks the groups":         "access/open modes|chown/who may|setgid/chmod outside of the group|setgid/create outside of the group",
		"the client's kernel applies the umask":         "acl/default is inherited|acl/default and the mode asked for",
		"the client's kernel checks how a file is open": "write/needs a handle for writing|open/what is no regular file",
	} {
		for _, name := range strings.Split(names, "|") {
			skip[name] = why
		}
	}
	vfstest.Run(t, func(t *testing.T) vfs.FS { return newRemote(t) }, vfstest.Caps{Skip: skip})
}
