package remote

import (
	"context"
	"errors"
	"math"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// Lookup implements vfs.FS. Like the other methods in this file it tries the directory lease, then the cache, and then
// the server.
func (fs *FS) Lookup(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	a, _, err := fs.LookupXattrs(ctx, c, dir, name, nil)
	return a, err
}

// LookupXattrs implements vfs.Combiner.
func (fs *FS) LookupXattrs(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, xattrs []string) (a fsapi.Attr, x vfs.Xattrs, err error) {
	if ino, ok := fs.dirLease.lookup(ctx, dir, name); ok && skipsPermissionCheck(c) {
		if ino == 0 {
			return a, x, errNoName(dir, name)
		}
		if a, err := fs.Getattr(ctx, ino); err == nil && a.Nlink > 0 {
			return a, x, nil
		}
	}
	deferred := fs.dirLease.pending()
	if err := fs.dirLease.flushInode(ctx, dir); err != nil {
		return a, x, err
	}
	a, x, err = lookupStored(ctx, fs, c, dir, name, xattrs)
	if err == nil && deferred > 0 { // the inode may have changes that its directory knows nothing of
		if now, err := fs.Getattr(ctx, a.Ino); err == nil {
			a = now
		}
	}
	return a, x, err
}

// lookupStored is Lookup without regard to deferred changes.
func lookupStored(ctx context.Context, fs *FS, c *fsapi.Cred, dir fsapi.Ino, name string, xattrs []string) (fsapi.Attr, vfs.Xattrs, error) {
	var ahead *vfs.Lookahead
	if !fs.o.DirLeases { // the server does not know deferred changes
		ahead = vfs.LookaheadOf(ctx)
	}
	if s, ok := ahead.Take(fs, c, dir, name); ok {
		if s.Attr.Ino == 0 {
			return fsapi.Attr{}, vfs.Xattrs{}, errNoName(dir, name)
		}
		return s.Attr, s.Xattrs, nil
	}
	prefetches := isMount(c) && fs.has(message.FeatureListings)
	if prefetches {
		fs.prefetcher.await(ctx, dir)
	}
	if skipsPermissionCheck(c) {
		if a, err, ok := fs.cache.lookup(ctx, dir, name); ok && vfs.Cacheable(c, name, &a, err) {
			return a, vfs.Xattrs{}, err
		}
	}
	var a message.LookupReply
	startSeq, wantLease := fs.cache.beginFill(dir)
	q := &message.Named{Cred: *c, Dir: dir, Name: name, WantLease: wantLease, Xattrs: xattrs}
	below := ahead.PathAfter(c, name)
	if len(below.Names) > 0 {
		q.Ahead = &message.PathAhead{Cred: *below.Cred, Names: below.Names, Xattrs: below.Xattrs}
	}
	err := fs.call(ctx, message.OpLookup, q, &a)
	if err == nil && q.Ahead != nil {
		ahead.Store(prefetchedSteps(fs, &below, &a))
	}
	if wantLease {
		fs.cache.fillLookup(startSeq, dir, name, &a.Attr, err)
	}
	if wantLease && prefetches && err == nil {
		fs.prefetcher.onLookup(c, dir)
	}
	return a.Attr, vfs.Xattrs{Ino: a.Attr.Ino, Names: xattrs, Values: a.XattrValues}, err
}

// prefetchedSteps returns the further lookups of a path that a reply has resolved.
func prefetchedSteps(fs *FS, p *vfs.PathAhead, a *message.LookupReply) (steps []vfs.LookupStep) {
	dir := a.Attr.Ino
	for i := range min(len(a.Prefetched), len(p.Names)) {
		e := &a.Prefetched[i]
		x := vfs.Xattrs{Ino: e.Attr.Ino, Names: p.Xattrs, Values: e.XattrValues}
		steps, dir = append(steps, vfs.LookupStep{FS: fs, Cred: p.Cred, Dir: dir, Name: p.Names[i], Attr: e.Attr, Xattrs: x}), e.Attr.Ino
	}
	return steps
}

func errNoName(dir fsapi.Ino, name string) error {
	return fsapi.Errorf(fsapi.NotExist, "directory %d has no %q", dir, name)
}

// Getattr implements vfs.FS.
func (fs *FS) Getattr(ctx context.Context, ino fsapi.Ino) (fsapi.Attr, error) {
	if a, ok := fs.dirLease.attr(ctx, ino); ok {
		return a, nil
	}
	if err := fs.dirLease.flushInode(ctx, ino); err != nil {
		return fsapi.Attr{}, err
	}
	if a, ok := fs.cache.attr(ctx, ino); ok {
		return a, nil
	}
	recent, ok, busy := fs.cache.busyAttr(ctx, ino)
	if ok {
		return recent, nil
	}
	var a message.Attr
	startSeq, wantLease := fs.cache.beginFill(ino)
	if busy && !wantLease {
		startSeq, busy = fs.cache.beginFillOf(leasePermissions, ino)
	}
	sentAt := fs.o.SinceBoot()
	err := fs.call(ctx, message.OpGetattr, &message.Inode{Ino: ino, WantLease: wantLease, WantPermissionLease: busy}, &a)
	switch {
	case errors.Is(err, fsapi.Stale):
		if removed, ok := fs.removedDir(ino); ok {
			return removed, nil
		}
	case err != nil:
	case wantLease:
		fs.cache.fill(startSeq, ino, func(k *cacheEntry) { k.attr, k.attrStale = a.Attr, false })
	case busy:
		fs.cache.fillBusy(startSeq, sentAt, &a.Attr)
	}
	return a.Attr, err
}

// Setattr implements vfs.FS. The server buffers a regular file's size and times, so changes of those go into the replay
// buffer.
func (fs *FS) Setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (fsapi.Attr, error) {
	if o := fs.idMap.Load(); o != nil && (s.Uid != nil || s.Gid != nil) {
		now, err := fs.Getattr(ctx, ino)
		if o.mapChown(&s, &now); err != nil || s == (vfs.SetAttr{}) {
			return now, err
		}
	}
	if a, ok := fs.dirLease.setattr(ctx, c, ino, &s); ok {
		return a, nil
	}
	q := &message.Setattr{Cred: *c, Ino: ino, Set: s, Request: message.EncodeRequestID(c.Call.Request)}
	var a message.Attr
	data := vfs.SetAttr{Size: s.Size, Atime: s.Atime, Mtime: s.Mtime, TouchAtime: s.TouchAtime, TouchMtime: s.TouchMtime, Ctime: s.Ctime}
	if data == (vfs.SetAttr{}) || setsOnlyRights(s) {
		fs.cache.invalidate(ctx, ino, beforeChange)
		defer fs.cache.invalidate(ctx, ino, afterChange)
		o := &onceCall{op: message.OpSetattr, req: q, reply: &a}
		o.precondition = func(ctx context.Context) error {
			if o.abandoned {
				return nil
			}
			return fs.Unsaved.deliver(ctx, ino) // the session may have ended while the call waited
		}
		_, err := fs.execute(ctx, o)
		return a.Attr, err
	}
	i := fs.acquireInode(ino)
	defer i.release()
	err := fs.nfsClients.retryDuringRecall(ctx, fs, c, ino, func() (err error) {
		a.Attr, err = i.setSizeAndTimes(ctx, q, data)
		return err
	})
	if err == nil && fs.Unsaved.uncovered() { // rsync sets the time after it has closed the file
		err = fs.Unsaved.CommitInode(ctx, ino)
	}
	return a.Attr, err
}

// setsOnlyRights reports whether s is a chmod or chown. A kernel with a write-back cache adds the ctime to those.
func setsOnlyRights(s vfs.SetAttr) bool {
	s.Ctime = nil
	return s != vfs.SetAttr{} && s == vfs.SetAttr{Mode: s.Mode, Uid: s.Uid, Gid: s.Gid}
}

// setSizeAndTimes sends q as a numbered write. data is the part of it that must be replayed.
func (i *inode) setSizeAndTimes(ctx context.Context, q *message.Setattr, data vfs.SetAttr) (fsapi.Attr, error) {
	var a message.Attr
	k := &pendingWrite{end: math.MaxInt64, set: &data, cred: q.Cred, byNineP: isNineP(&q.Cred)}
	if err := i.beginWrite(ctx, k); err != nil {
		return fsapi.Attr{}, err
	}
	q.Data, q.Cred.NoWait = k.WriteSeq, true // see nfsClients.retryDuringRecall
	onReply := func() {
		k.AckedAt, k.version = a.Attr.Ctime, vfs.VersionOf(&a.Attr)
		if data.Size != nil && data.Mtime == nil && !data.TouchMtime { // a replay may find the size unchanged, and would leave an older time
			mtime := a.Attr.Mtime
			data.Mtime = &mtime
		}
		i.endWrite(k, a.Attr.Type == fsapi.TypeRegular)
	}
	if err := i.sendWrite(ctx, k, &onceCall{op: message.OpSetattr, req: q, reply: &a, onReply: onReply, onLateReply: onReply}); err != nil {
		return fsapi.Attr{}, err
	}
	return a.Attr, nil
}

// Access implements vfs.FS.
func (fs *FS) Access(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, want uint32) error {
	return fs.call(ctx, message.OpAccess, &message.Access{Cred: *c, Ino: ino, Want: want}, &message.Empty{})
}

// Readlink implements vfs.FS.
func (fs *FS) Readlink(ctx context.Context, ino fsapi.Ino) (string, error) {
	var a message.Text
	err := fs.call(ctx, message.OpReadlink, &message.Inode{Ino: ino}, &a)
	fs.cache.invalidate(ctx, ino, afterRead)
	return a.Text, err
}

// Mknod implements vfs.FS.
func (fs *FS) Mknod(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode) (fsapi.Attr, error) {
	if a, _, ok := fs.dirLease.mknod(ctx, c, dir, name, n, 0); ok {
		return a, nil
	}
	var a message.MknodReply
	startSeq, wantLease := fs.cache.beginFill(dir)
	request := message.EncodeRequestID(c.Call.Request)
	// A repeat may answer with an inode that has changed or gone. A mount repeats nothing that was executed.
	wantLease = wantLease && (request == "" || c.Door.Name == fs.o.QuietDoor)
	o := &onceCall{op: message.OpMknod, req: &message.Make{Cred: *c, Dir: dir, Name: name, Node: n, WantLease: wantLease, Request: request}, reply: &a}
	o.onReply = func() {
		if a.Leased {
			fs.dirLease.onGranted(o.direct, c, &a)
		}
	}
	o.onLateReply = func() {
		if a.Leased {
			fs.dirLease.release(true)
		}
	}
	if _, err := fs.execute(ctx, o); err != nil {
		return fsapi.Attr{}, err
	}
	if wantLease {
		fs.cache.fillCreated(startSeq, &a.Attr)
	}
	return a.Attr, nil
}

// Link implements vfs.FS.
func (fs *FS) Link(ctx context.Context, c *fsapi.Cred, ino, dir fsapi.Ino, name string) (fsapi.Attr, error) {
	var a message.Attr
	q := &message.Link{Cred: *c, Ino: ino, Dir: dir, Name: name, Request: message.EncodeRequestID(c.Call.Request)}
	_, err := fs.execute(ctx, &onceCall{op: message.OpLink, req: q, reply: &a, precondition: func(ctx context.Context) error {
		return fs.checkWhole(ctx, ino)
	}})
	return a.Attr, err
}

// Unlink implements vfs.FS.
func (fs *FS) Unlink(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	if err := fs.awaitCloses(ctx); err != nil {
		return err
	}
	if c.Deletion == 0 && fs.dirLease.remove(ctx, c, dir, name, message.DeferUnlink) { // a deferred change lacks that field
		return nil
	}
	fs.cache.invalidateName(ctx, dir, name)
	return fs.callOnce(ctx, message.OpUnlink, &message.Named{Cred: *c, Dir: dir, Name: name, Request: message.EncodeRequestID(c.Call.Request)}, &message.Empty{})
}

// Rmdir implements vfs.FS.
func (fs *FS) Rmdir(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	if c.Deletion == 0 && fs.dirLease.remove(ctx, c, dir, name, message.DeferRmdir) {
		return nil
	}
	return fs.callOnce(ctx, message.OpRmdir, &message.Named{Cred: *c, Dir: dir, Name: name, Request: message.EncodeRequestID(c.Call.Request)}, &message.Empty{})
}

// Rename implements vfs.FS.
func (fs *FS) Rename(ctx context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	q := &message.Rename{Cred: *c, FromDir: fromDir, From: from, ToDir: toDir, To: to, Flags: flags, Request: message.EncodeRequestID(c.Call.Request)}
	if fs.dirLease.rename(ctx, q) {
		return nil
	}
	if err := fs.dirLease.flushAll(ctx); err != nil {
		return err
	}
	if err := fs.awaitCloses(ctx); err != nil {
		return err
	}
	fs.cache.invalidateName(ctx, toDir, to)
	fs.cache.replacing.Add(1)
	defer fs.cache.replacing.Add(-1)
	_, err := fs.execute(ctx, &onceCall{op: message.OpRename, req: q, reply: &message.Empty{}, precondition: func(ctx context.Context) error {
		return fs.checkRename(ctx, q)
	}})
	return err
}

// mayLackWrites reports whether any file has writes that are undelivered or lost.
func (fs *FS) mayLackWrites() bool {
	pending := fs.Unsaved.spooled() && fs.o.Spool.Pending() // first: the spool records a loss before it lets go
	return pending || fs.Losses.anyDamaged()
}

// checkRename applies checkWhole to the files that a rename moves.
func (fs *FS) checkRename(ctx context.Context, q *message.Rename) error {
	if !fs.mayLackWrites() {
		return nil
	}
	moved := []vfs.HardLink{{Dir: q.FromDir, Name: q.From}}
	if q.Flags&vfs.RenameExchange != 0 {
		moved = append(moved, vfs.HardLink{Dir: q.ToDir, Name: q.To})
	}
	for _, at := range moved {
		a, err := fs.Lookup(ctx, &q.Cred, at.Dir, at.Name)
		if errors.Is(err, fsapi.NotExist) { // the server answers, perhaps from its record of the first transmission
			continue
		} else if err != nil {
			return err
		}
		if err := fs.checkWhole(ctx, a.Ino); err != nil {
			return err
		}
	}
	return nil
}

// Statfs implements vfs.FS.
func (fs *FS) Statfs(ctx context.Context, ino fsapi.Ino) (fsapi.StatFS, error) {
	var a message.StatFS
	err := fs.call(ctx, message.OpStatfs, &message.Inode{Ino: ino}, &a)
	return a.StatFS, err
}

// Batch implements vfs.FS.
func (fs *FS) Batch(ctx context.Context, c *fsapi.Cred, ops []vfs.Op) ([]fsapi.Attr, error) {
	a, _, err := fs.BatchAndSync(ctx, c, ops, 0)
	return a, err
}

// BatchAndSync implements vfs.Combiner. If the batch may change file data, earlier writes are committed first, so that
// none is replayed on top of it.
func (fs *FS) BatchAndSync(ctx context.Context, c *fsapi.Cred, ops []vfs.Op, dir fsapi.Ino) (_ []fsapi.Attr, synced bool, err error) {
	fs.dirLease.release(false)
	if err := fs.dirLease.flushAll(ctx); err != nil {
		return nil, false, err
	}
	// Other files, which may be uploads of other clients of a door, are left alone where no data can change.
	data := slices.ContainsFunc(ops, func(op vfs.Op) bool {
		return op.Kind == vfs.OpPut && !op.IfAbsent || op.Kind == vfs.OpSetattr && op.Set != vfs.SetAttr{}
	})
	if err := fs.replay.commit(ctx, func(time.Time) bool { return data }); err != nil {
		return nil, false, err
	}
	fs.cache.invalidate(ctx, everyInode, beforeChange)
	defer fs.cache.invalidate(ctx, everyInode, afterChange)
	fs.cache.replacing.Add(1)
	defer fs.cache.replacing.Add(-1)
	var a message.BatchReply
	if err := fs.callOnce(ctx, message.OpBatch, &message.Batch{Cred: *c, Ops: ops, SyncDir: dir}, &a); err != nil {
		return nil, false, err
	}
	return a.List, a.Synced, nil
}

// Syncfs implements vfs.FS. It covers other clients' writes, too.
func (fs *FS) Syncfs(ctx context.Context) error {
	if err := fs.dirLease.flushAll(ctx); err != nil {
		return err
	}
	below := map[*inode]uint64{}
	for _, i := range fs.allInodes() {
		below[i] = i.ackedBelow()
	}
	if err := fs.call(ctx, message.OpSyncfs, &message.Empty{}, &message.Empty{}); err != nil {
		return err
	}
	for i, n := range below {
		i.dropCommitted(n)
		fs.cache.invalidate(ctx, i.ino, afterCommit)
	}
	if err := fs.Unsaved.deliver(ctx, everyInode); err != nil {
		return err
	}
	return fs.Losses.takeForSyncfs()
}

// Parent implements vfs.FS. It is cached, since a view of a directory asks for every level at every operation.
func (fs *FS) Parent(ctx context.Context, ino fsapi.Ino) (fsapi.Ino, string, error) {
	if err := fs.dirLease.flushInode(ctx, ino); err != nil {
		return 0, "", err
	}
	if p, ok := fs.cache.parent(ctx, ino); ok {
		return p.Dir, p.Name, nil
	}
	var a message.DirName
	startSeq, wantLease := fs.cache.beginFill(ino)
	err := fs.call(ctx, message.OpParent, &message.Inode{Ino: ino, WantLease: wantLease}, &a)
	if wantLease && err == nil {
		fs.cache.fill(startSeq, ino, func(k *cacheEntry) { k.parent = &a })
	}
	return a.Dir, a.Name, err
}
