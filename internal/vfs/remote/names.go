package remote

import (
	"context"
	"math"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// Lookup implements vfs.FS, as do the methods below.
func (fs *FS) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	if ino, ok := fs.lease.lookup(ctx, dir, name); ok && mayLook(c) {
		if ino == 0 {
			return fsapi.Attr{}, fsapi.Errorf(fsapi.NotExist, "directory %d has no %q", dir, name)
		}
		if a, err := fs.Getattr(ctx, ino); err == nil && a.Nlink > 0 {
			return a, nil
		}
	}
	deferred, lowest := fs.lease.pending()
	if err := fs.lease.await(ctx, dir); err != nil {
		return fsapi.Attr{}, err
	}
	a, err := lookupStored(ctx, fs, c, dir, name)
	if err == nil && deferred > 0 && a.Ino >= lowest { // the inode may have changes that its directory knows nothing of
		if now, err := fs.Getattr(ctx, a.Ino); err == nil {
			a = now
		}
	}
	return a, err
}

// lookupStored is Lookup in what the server has.
func lookupStored(ctx context.Context, fs *FS, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	ahead := lookaheadOf(ctx, fs)
	if s, ok := ahead.Take(fs, c, dir, name); ok {
		return answerFrom(ctx, &s)
	}
	if mayLook(c) {
		if a, err, ok := fs.cache.lookup(ctx, dir, name); ok && vfs.Cacheable(c, name, &a, err) {
			return a, err
		}
	}
	var a message.Found
	mark, wanted := fs.cache.mark(dir)
	x := vfs.XattrsWanted(ctx, dir, name)
	q := &message.Named{Cred: *c, Dir: dir, Name: name, Lease: wanted, Xattrs: x.Names}
	below := ahead.Below(c, name)
	if len(below.Names) > 0 {
		q.Ahead = &message.PathAhead{Cred: *below.Cred, Names: below.Names, Xattrs: below.Xattrs}
	}
	err := fs.ask(ctx, message.OpLookup, q, &a)
	if err == nil && q.Ahead != nil {
		ahead.Keep(stepsOf(fs, &below, &a))
	}
	x.Ino, x.Values = a.Attr.Ino, a.Values
	if wanted {
		fs.cache.looked(mark, dir, name, &a.Attr, err)
	}
	return a.Attr, err
}

// Getattr implements vfs.FS.
func (fs *FS) Getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	if a, ok := fs.lease.attr(ctx, ino); ok {
		return a, nil
	}
	if err := fs.lease.await(ctx, ino); err != nil {
		return fsapi.Attr{}, err
	}
	if a, ok := fs.cache.attr(ctx, ino); ok {
		return a, nil
	}
	var a message.Attr
	mark, wanted := fs.cache.mark(ino)
	err := fs.ask(ctx, message.OpGetattr, &message.Node{Ino: ino, Lease: wanted}, &a)
	if wanted && err == nil {
		fs.cache.learn(mark, ino, func(k *known) { k.attr, k.aged = a.Attr, false })
	}
	return a.Attr, err
}

// Setattr implements vfs.FS. Size and times of a regular file are in the memory of the server at first, so that they are kept.
func (fs *FS) Setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (fsapi.Attr, error) {
	if vfs.RequestOf(ctx).Replay {
		return replay(ctx, fs)
	}
	if o := fs.owners.Load(); o != nil && (s.Uid != nil || s.Gid != nil) {
		now, err := fs.Getattr(ctx, ino)
		if o.chown(&s, &now); err != nil || s == (vfs.SetAttr{}) {
			return now, err
		}
	}
	if a, ok := fs.lease.setattr(ctx, c, ino, &s); ok {
		return a, nil
	}
	q := &message.Setattr{Cred: *c, Ino: ino, Set: s, Request: requestOf(ctx)}
	var a message.Attr
	data := vfs.SetAttr{Size: s.Size, Atime: s.Atime, Mtime: s.Mtime, TouchAtime: s.TouchAtime, TouchMtime: s.TouchMtime, Ctime: s.Ctime}
	if data == (vfs.SetAttr{}) {
		fs.cache.touch(ino)
		openAll(ctx, fs.cachedOpens.outdate(ino))
		defer fs.cache.touch(ino)
		err := fs.change(ctx, message.OpSetattr, q, &a)
		return a.Attr, err
	}
	i := fs.hold(ino)
	defer i.drop()
	err := fs.holders.recalling(ctx, fs, c, ino, func() (err error) {
		a.Attr, err = i.setData(ctx, q, data)
		return err
	})
	return a.Attr, err
}

// setData makes a Setattr of which data is the size and the times.
func (i *inode) setData(ctx context.Context, q *message.Setattr, data vfs.SetAttr) (fsapi.Attr, error) {
	var a message.Attr
	k := &kept{end: math.MaxInt64, set: &data, cred: q.Cred}
	if err := i.begin(ctx, k); err != nil {
		return fsapi.Attr{}, err
	}
	q.Data, q.Cred.NoWait = k.DataCall, true // see holders.recalling
	noted := func() {
		k.At = a.Attr.Ctime
		if data.Size != nil && data.Mtime == nil && !data.TouchMtime { // made again, it may find the size, and leave an older time
			mtime := a.Attr.Mtime
			data.Mtime = &mtime
		}
		i.end(k, a.Attr.Type == fsapi.TypeRegular)
	}
	if err := i.try(ctx, k, &outcome{op: message.OpSetattr, q: q, a: &a, noted: noted, notedLate: noted}); err != nil {
		return fsapi.Attr{}, err
	}
	return a.Attr, nil
}

// Access implements vfs.FS.
func (fs *FS) Access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	return fs.ask(ctx, message.OpAccess, &message.Access{Cred: *c, Ino: ino, Want: want}, &message.Empty{})
}

// Readlink implements vfs.FS.
func (fs *FS) Readlink(ctx context.Context, ino fsapi.Ino) (string, error) {
	var a message.Text
	err := fs.ask(ctx, message.OpReadlink, &message.Node{Ino: ino}, &a)
	fs.cache.read(ino)
	return a.Text, err
}

// Mknod implements vfs.FS.
func (fs *FS) Mknod(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) (fsapi.Attr, error) {
	if vfs.RequestOf(ctx).Replay {
		return replay(ctx, fs)
	}
	if a, _, ok := fs.lease.make(ctx, c, dir, name, n, 0); ok {
		return a, nil
	}
	var a message.Made
	mark, wanted := fs.cache.mark(dir)
	request := requestOf(ctx)
	wanted = wanted && request == "" // a repeat may answer with an inode that has changed or gone
	o := &outcome{op: message.OpMknod, q: &message.Make{Cred: *c, Dir: dir, Name: name, Node: n, Lease: wanted, Request: request}, a: &a}
	o.noted = func() {
		if a.Leased {
			fs.lease.granted(o.direct, &a.Attr)
		}
	}
	o.notedLate = func() {
		if a.Leased {
			fs.lease.stop(true)
		}
	}
	if _, err := fs.try(ctx, o); err != nil {
		return fsapi.Attr{}, err
	}
	if wanted {
		fs.cache.made(mark, &a.Attr)
	}
	return a.Attr, nil
}

// Link implements vfs.FS.
func (fs *FS) Link(ctx context.Context, c *fsapi.Cred, ino, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	if vfs.RequestOf(ctx).Replay {
		return replay(ctx, fs)
	}
	if err := fs.lease.intact(ctx, func() fsapi.Ino { return ino }); err != nil {
		return fsapi.Attr{}, err
	}
	var a message.Attr
	err := fs.change(ctx, message.OpLink, &message.Link{Cred: *c, Ino: ino, Dir: dir, Name: name, Request: requestOf(ctx)}, &a)
	return a.Attr, err
}

// Unlink implements vfs.FS.
func (fs *FS) Unlink(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	if vfs.RequestOf(ctx).Replay {
		return replayOnly(ctx, fs)
	}
	if err := fs.settle(ctx); err != nil {
		return err
	}
	if fs.lease.remove(ctx, c, dir, name, message.DeferUnlink) {
		return nil
	}
	fs.openNamed(ctx, dir, name)
	return fs.change(ctx, message.OpUnlink, &message.Named{Cred: *c, Dir: dir, Name: name, Request: requestOf(ctx)}, &message.Empty{})
}

// Rmdir implements vfs.FS.
func (fs *FS) Rmdir(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	if vfs.RequestOf(ctx).Replay {
		return replayOnly(ctx, fs)
	}
	if fs.lease.remove(ctx, c, dir, name, message.DeferRmdir) {
		return nil
	}
	return fs.change(ctx, message.OpRmdir, &message.Named{Cred: *c, Dir: dir, Name: name, Request: requestOf(ctx)}, &message.Empty{})
}

// Rename implements vfs.FS.
func (fs *FS) Rename(ctx context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	if vfs.RequestOf(ctx).Replay {
		return replayOnly(ctx, fs)
	}
	q := &message.Rename{Cred: *c, FromDir: fromDir, From: from, ToDir: toDir, To: to, Flags: flags, Request: requestOf(ctx)}
	if fs.lease.rename(ctx, q) {
		return nil
	}
	if err := fs.lease.intact(ctx, func() fsapi.Ino {
		a, _ := fs.Lookup(ctx, c, fromDir, from) // after an error the rename itself fails
		return a.Ino
	}); err != nil {
		return err
	}
	if err := fs.settle(ctx); err != nil {
		return err
	}
	fs.openNamed(ctx, toDir, to)
	fs.cache.replacing.Add(1)
	defer fs.cache.replacing.Add(-1)
	return fs.change(ctx, message.OpRename, q, &message.Empty{})
}

// Getxattr implements vfs.FS.
func (fs *FS) Getxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) ([]byte, error) {
	if name == capability && isPlain(fs, ino) {
		return nil, fsapi.Errorf(fsapi.NoAttr, "inode %d has no %s", ino, name)
	}
	if name == capability || name == accessACL || name == defaultACL {
		if _, ok := fs.lease.attr(ctx, ino); ok { // a draft has no extended attributes
			return nil, fsapi.Errorf(fsapi.NoAttr, "inode %d has no %s", ino, name)
		}
	}
	if err := fs.lease.await(ctx, ino); err != nil {
		return nil, err
	}
	a := message.Octets{}
	if err := fs.ask(ctx, message.OpGetxattr, &message.Xattr{Cred: *c, Ino: ino, Name: name}, &a); err != nil {
		return nil, err
	}
	if a.Value == nil {
		a.Value = []byte{}
	}
	return fs.owners.Load().acl(name, a.Value, false), nil
}

// Setxattr implements vfs.FS.
func (fs *FS) Setxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string, value []byte, flags vfs.XattrFlags) error {
	if vfs.RequestOf(ctx).Replay {
		return replayOnly(ctx, fs)
	}
	i := fs.hold(ino)
	defer i.drop()
	defer i.setPlain(false)
	fs.cache.touch(ino)
	defer fs.cache.touch(ino)
	return fs.change(ctx, message.OpSetxattr, &message.Xattr{Cred: *c, Ino: ino, Name: name, Value: fs.owners.Load().acl(name, value, true), Flags: flags, Request: requestOf(ctx)}, &message.Empty{})
}

// Listxattr implements vfs.FS.
func (fs *FS) Listxattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino) ([]string, error) {
	var a message.Texts
	err := fs.ask(ctx, message.OpListxattr, &message.Xattr{Cred: *c, Ino: ino}, &a)
	return a.List, err
}

// Removexattr implements vfs.FS.
func (fs *FS) Removexattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, name string) error {
	if vfs.RequestOf(ctx).Replay {
		return replayOnly(ctx, fs)
	}
	fs.cache.touch(ino)
	defer fs.cache.touch(ino)
	return fs.change(ctx, message.OpRemovexattr, &message.Xattr{Cred: *c, Ino: ino, Name: name, Request: requestOf(ctx)}, &message.Empty{})
}

// Statfs implements vfs.FS.
func (fs *FS) Statfs(ctx context.Context, ino fsapi.Ino) (fsapi.StatFS, error) {
	var a message.StatFS
	err := fs.ask(ctx, message.OpStatfs, &message.Node{Ino: ino}, &a)
	return a.StatFS, err
}

// Batch implements vfs.FS. It may change the data of files, and is durable when it returns: what was written before must not
// be repeated after it.
func (fs *FS) Batch(ctx context.Context, c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	if vfs.RequestOf(ctx).Replay {
		return nil, vfs.ErrNotCarried
	}
	fs.lease.stop(false)
	if err := fs.lease.drain(ctx); err != nil {
		return nil, err
	}
	// Other files, which may be uploads of other clients of a door, are left alone where no data can change.
	data := slices.ContainsFunc(ops, func(op vfs.Op) bool {
		return op.Kind == vfs.OpPut && !op.IfAbsent || op.Kind == vfs.OpSetattr && op.Set != vfs.SetAttr{}
	})
	if err := fs.keep.commit(ctx, func(time.Time) bool { return data }); err != nil {
		return nil, err
	}
	unknown := fsapi.Change{Kind: fsapi.ChangeUnknown}
	openAll(ctx, fs.cachedOpens.outdate(0))
	fs.cache.changed(&unknown, false)
	defer fs.cache.changed(&unknown, false)
	fs.cache.replacing.Add(1)
	defer fs.cache.replacing.Add(-1)
	var a message.Batched
	sync := vfs.DirSyncWanted(ctx)
	if err := fs.change(ctx, message.OpBatch, &message.Batch{Cred: *c, Ops: ops, Sync: sync.Dir}, &a); err != nil {
		return nil, err
	}
	sync.Done = a.Synced
	return a.List, nil
}

// Syncfs implements vfs.FS: of what others wrote, too.
func (fs *FS) Syncfs(ctx context.Context) error {
	if err := fs.lease.sync(ctx); err != nil {
		return err
	}
	below := map[*inode]uint64{}
	for _, i := range fs.all() {
		below[i] = i.answered()
	}
	if err := fs.ask(ctx, message.OpSyncfs, &message.Empty{}, &message.Empty{}); err != nil {
		return err
	}
	for i, n := range below {
		i.durable(n)
		fs.cache.outdate(i.ino)
	}
	return nil
}

// Parent implements vfs.FS. It is cached, since a view of a directory asks for every level at every operation.
func (fs *FS) Parent(ctx context.Context, ino fsapi.Ino) (fsapi.Ino, string, error) {
	if err := fs.lease.await(ctx, ino); err != nil {
		return 0, "", err
	}
	if p, ok := fs.cache.place(ctx, ino); ok {
		return p.Dir, p.Name, nil
	}
	var a message.Place
	mark, wanted := fs.cache.mark(ino)
	err := fs.ask(ctx, message.OpParent, &message.Node{Ino: ino, Lease: wanted}, &a)
	if wanted && err == nil {
		fs.cache.learn(mark, ino, func(k *known) { k.place = &a })
	}
	return a.Dir, a.Name, err
}
