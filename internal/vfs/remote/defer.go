package remote

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// This file has the changes that are acknowledged locally under a directory lease. A change is deferred only if it must
// succeed and its result is easy to predict. Otherwise the method returns false, and the caller sends it to the server.
// The caller's kernel has checked the permissions, or the caller is the superuser. That is not enough in the session of a user,
// for whom the server checks them again: see leaseUser.

const setID = fsapi.ModeSetuid | fsapi.ModeSetgid

// leaseUser is the user of a confined session, with the ids that this machine shows.
type leaseUser struct {
	uid, gid uint32
	isRoot   bool // on the server
}

// user returns nil if the server takes the caller's word for who they are.
func (d *dirLease) user() *leaseUser {
	w := d.fs.welcome.Load()
	if w == nil || w.User == nil {
		return nil
	}
	u := &leaseUser{w.User.Uid, w.User.Gid, w.User.Uid == 0}
	if im := d.fs.idMap.Load(); im != nil {
		u.uid, u.gid = im.uid(u.uid), im.gid(u.gid)
	}
	return u
}

// locksOut reports whether the mode of the user's own directory keeps them from changing its names. u may be nil.
func (u *leaseUser) locksOut(a *fsapi.Attr) bool {
	return u != nil && !u.isRoot && a.Mode&0o300 != 0o300
}

// lockForChange returns true with d.mu held if a change can be deferred. covered, called under d.mu, reports whether
// the lease covers it. It waits for space in the backlog and, unless dir is 0, for inode numbers; covered must then
// imply that dir is leased.
func (d *dirLease) lockForChange(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, covered func() bool) bool {
	for skipsPermissionCheck(c) && ctx.Err() == nil && !d.fs.Unsaved.uncovered() && d.underLease(ctx, covered) {
		d.mu.Lock()
		needsInos := dir != 0 && (d.inoRange == nil || d.nextIno == d.inoRange.End || d.fs.o.SinceBoot()-d.clock.receivedAt > inoGrantLifetime)
		switch {
		case !covered():
		case d.backlog.full() || needsInos && d.fetching:
			if d.waitLocked(ctx) != nil {
				d.mu.Unlock()
				return false
			}
		case needsInos:
			d.fetchInosLocked(ctx, dir)
		default:
			return true
		}
		d.mu.Unlock()
	}
	return false
}

// newChangeLocked begins a change of an inode at the present time. REQUIRES d.mu.
func (d *dirLease) newChangeLocked(kind message.DeferredKind, c *fsapi.Cred, ino fsapi.Ino) *deferredChange {
	d.lastUsed = d.fs.o.SinceBoot()
	at := d.clock.stamp(d.fs.o.Clock.Now(), d.lastUsed)
	return &deferredChange{DeferredChange: message.DeferredChange{Kind: kind, Cred: *c, At: at, Ino: ino}, since: d.lastUsed}
}

// reliesOnLock reports whether the caller may be working under a lock. It then defers no change in an old directory: after the loss
// of the session, the spool would make that change under another client's lock (D13).
func (d *dirLease) reliesOnLock(ctx context.Context) bool {
	return !d.disabled() && len(d.fs.lockHolders.above(vfs.CallerOf(ctx).Pid, d.fs.o.DependsOnLock)) > 0
}

// entryLocked returns what has a name in a leased directory, or zero. ok is false if a change of that name cannot be deferred.
// locked is reliesOnLock. REQUIRES d.mu.
func (d *dirLease) entryLocked(dir fsapi.Ino, name string, locked bool) (e leasedName, ok bool) {
	n := d.dirs[dir]
	if n == nil || locked && n.grant.old {
		return e, false
	}
	e = n.names[name]
	return e, !n.readOnly && !e.foreign && validName(name) && !strings.HasPrefix(name, vfs.S3Prefix)
}

// setNameLocked sets an entry of a leased directory, or removes it if to is zero. REQUIRES d.mu.
func (d *dirLease) setNameLocked(dir fsapi.Ino, name string, to leasedName, at time.Time) {
	n := d.dirs[dir]
	d.names -= len(n.names)
	if n.names[name].isDir() {
		n.attr.Nlink--
	}
	if to.isDir() {
		n.attr.Nlink++
	}
	if n.names[name] = to; to.ino == 0 {
		delete(n.names, name)
	}
	d.names += len(n.names)
	n.attr.Mtime, n.attr.Ctime = at, at
	n.attr.Change++
	d.noteChangeLocked(n)
}

// deferrable reports whether an inode can be made without the server, as far as that depends on the inode.
func deferrable(n *vfs.NewNode) bool {
	switch n.Type {
	case fsapi.TypeSymlink:
		return n.Target != "" && len(n.Target) <= fsapi.MaxSymlink
	case fsapi.TypeRegular, fsapi.TypeDirectory, fsapi.TypeFIFO, fsapi.TypeSocket:
		return n.Mode&setID == 0 && n.Target == ""
	}
	return false
}

// newAttr predicts the attributes of a new inode in a directory without a default ACL.
func newAttr(c *message.DeferredChange, user *leaseUser, dir *fsapi.Attr) fsapi.Attr {
	n := &c.Node
	a := fsapi.Attr{
		Ino: c.Ino, Type: n.Type, Mode: n.Mode & fsapi.ModeMask &^ (n.Umask & 0o777), Uid: c.Cred.Uid, Gid: c.Cred.Gid, Nlink: 1,
		Atime: *cmp.Or(n.Atime, &c.At), Mtime: *cmp.Or(n.Mtime, &c.At), Ctime: c.At, Btime: c.At, Change: 1,
	}
	if user != nil {
		a.Uid, a.Gid = user.uid, user.gid
	}
	if dir.Mode&fsapi.ModeSetgid != 0 {
		a.Gid = dir.Gid
	}
	if n.Type == fsapi.TypeDirectory {
		a.Nlink, a.Mode = 2, a.Mode|dir.Mode&fsapi.ModeSetgid
	}
	if n.Type == fsapi.TypeSymlink {
		a.Mode, a.Size = 0o777, int64(len(n.Target))
	}
	return a
}

// clonePtr copies an argument that must outlive its call. p may be nil.
func clonePtr[T any](p *T) *T {
	if p == nil {
		return nil
	}
	return new(*p)
}

// mknod creates an inode, and opens it unless flags are 0.
func (d *dirLease) mknod(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (a fsapi.Attr, f *file, ok bool) {
	if !deferrable(&n) {
		return a, nil, false
	}
	locked := d.reliesOnLock(ctx)
	if d.extendTo(ctx, c, dir); !d.lockForChange(ctx, c, dir, func() bool {
		e, ok := d.entryLocked(dir, name, locked)
		return ok && e.ino == 0 && d.dirs[dir].grant.hasSpaceFor(c) && d.dirs[dir].depth < maxLeasedDepth && d.names < maxLeasedNames
	}) {
		return a, nil, false
	}
	defer d.mu.Unlock()
	ch := d.newChangeLocked(message.DeferMake, c, d.nextIno)
	d.nextIno++
	n.Atime, n.Mtime = clonePtr(n.Atime), clonePtr(n.Mtime)
	ch.Dir, ch.Name, ch.Node, ch.Flags, ch.inoRange = dir, name, n, flags&^vfs.OpenTrunc, d.inoRange
	parent, user := d.dirs[dir], d.user()
	a = newAttr(&ch.DeferredChange, user, &parent.attr)
	d.setNameLocked(dir, name, leasedName{ino: a.Ino, typ: n.Type}, ch.At)
	if n.Type == fsapi.TypeDirectory {
		made := d.addDirLocked(&a, message.DirName{Dir: dir, Name: name}, parent.grant)
		made.depth, made.readOnly = parent.depth+1, user.locksOut(&a)
	} else {
		d.files[a.Ino] = &leasedInode{attr: a, xattrs: noXattrs, grant: parent.grant}
	}
	if flags != 0 {
		f = d.fs.addFile(d.fs.acquireInode(a.Ino), c, d.fs.newHandle(), flags, &message.Opened{Attr: a, NeedsReplay: true, NoXattrs: true})
		f.creator, f.pendingCreate, ch.file = &ch.Cred, ch, f
	}
	d.backlog.add(ch)
	return a, f, true
}

// create makes a regular file and opens it.
func (d *dirLease) create(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, n vfs.NewNode, flags vfs.OpenFlags) (fsapi.Attr, *file, bool) {
	const simple = vfs.OpenRead | vfs.OpenWrite | vfs.OpenAppend | vfs.OpenTrunc | vfs.OpenExcl | vfs.OpenNoAtime
	if flags&^simple != 0 || flags&(vfs.OpenRead|vfs.OpenWrite) == 0 {
		return fsapi.Attr{}, nil, false
	}
	n.Type = fsapi.TypeRegular
	return d.mknod(ctx, c, dir, name, n, flags)
}

// closeUnsent closes a file whose creation is still in the backlog. It returns false for any other file.
func (d *dirLease) closeUnsent(f *file) bool {
	if f.creator == nil {
		return false
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if f.pendingCreate != nil {
		f.pendingCreate.closed = true
	}
	return f.pendingCreate != nil
}

// advanceChangeCounter advances a.Change as the server does for a buffered change. The server's counter is never lower.
func advanceChangeCounter(a *fsapi.Attr) {
	a.Change = (a.Change+vfs.ChangeCounterStep-1)/vfs.ChangeCounterStep*vfs.ChangeCounterStep + vfs.ChangeCounterStep
}

// write writes to a small file through the handle that made it.
func (d *dirLease) write(ctx context.Context, f *file, p []byte, off int64) bool {
	ino, n := f.inode.ino, int64(len(p))
	covered := func() bool { return d.files[ino] != nil }
	if f.creator == nil || f.flags&vfs.OpenAppend != 0 || off > smallFileBytes-n || !d.underLease(ctx, covered) || d.fs.replay.reserve(ctx, f.inode, n) != nil {
		return false
	}
	f.inode.noteLockHolders(ctx)
	pending := &pendingWrite{off: off, end: off + n, data: append(make([]byte, 0, n), p...)}
	if !d.lockForChange(ctx, f.creator, 0, covered) {
		d.fs.replay.release(n)
		return false
	}
	defer d.mu.Unlock()
	ch := d.newChangeLocked(message.DeferWrite, f.creator, ino)
	if !ch.attachWrite(f.inode, pending) {
		d.fs.replay.release(n)
		return false
	}
	ch.Off, ch.Bytes = off, pending.data
	a := &d.files[ino].attr
	a.MarkModified(ch.At)
	a.Ctime, a.Size = ch.At, max(a.Size, pending.end)
	a.Used = min(a.Used+n, a.Size)
	advanceChangeCounter(a)
	pending.version = vfs.VersionOf(a)
	d.backlog.add(ch)
	return true
}

// attachWrite numbers the change as a data change of i. It returns false if i has too many in flight.
func (ch *deferredChange) attachWrite(i *inode, pending *pendingWrite) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	if len(i.inFlight) > 0 && i.nextSeq-i.ackedBelowLocked() >= maxInFlight {
		return false
	}
	pending.AckedAt, i.baseKnown = ch.At, false // its version is only predicted
	i.assignSeqLocked(pending)
	ch.inode, ch.write, ch.Data = i, pending, pending.WriteSeq
	return true
}

// setattr changes the mode, owner and times of an inode.
func (d *dirLease) setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s *vfs.SetAttr) (fsapi.Attr, bool) {
	if d.disabled() || s.Size != nil || s.Ctime != nil || *s == (vfs.SetAttr{}) || s.Mode != nil && *s.Mode&setID != 0 {
		return fsapi.Attr{}, false
	}
	d.extendToInode(ctx, c, ino)
	var dir fsapi.Ino // a directory that the server made may be the first to need its clock
	if d.underLease(ctx, func() bool { return d.dirs[ino] != nil }) {
		dir = ino
	}
	var n *leasedInode
	locked := d.reliesOnLock(ctx)
	if !d.lockForChange(ctx, c, dir, func() bool {
		n = d.predictLocked(ino)
		return n != nil && (n.names != nil) == (dir != 0) && (!locked || !n.grant.old) && d.maySetattr(n, s)
	}) {
		return fsapi.Attr{}, false
	}
	defer d.mu.Unlock()
	a, ch := &n.attr, d.newChangeLocked(message.DeferSetattr, c, ino)
	set := vfs.SetAttr{Mode: clonePtr(s.Mode), Uid: clonePtr(s.Uid), Gid: clonePtr(s.Gid), Atime: clonePtr(s.Atime), Mtime: clonePtr(s.Mtime), Ctime: new(ch.At)}
	if s.TouchAtime {
		set.Atime = set.Ctime
	}
	if s.TouchMtime {
		set.Mtime = set.Ctime
	}
	if a.Type == fsapi.TypeRegular && (set.Atime != nil || set.Mtime != nil) {
		i := d.fs.acquireInode(ino)
		defer i.release()
		i.setBase(a) // a closed file without writes has none, and a late replay would take it for changed
		if !ch.attachWrite(i, &pendingWrite{end: math.MaxInt64, set: &vfs.SetAttr{Atime: set.Atime, Mtime: set.Mtime}, cred: *c}) {
			return fsapi.Attr{}, false
		}
	}
	ch.Set = set
	a.Mode, a.Uid, a.Gid = *cmp.Or(set.Mode, &a.Mode)&fsapi.ModeMask, *cmp.Or(set.Uid, &a.Uid), *cmp.Or(set.Gid, &a.Gid)
	a.SetTimes(*cmp.Or(set.Atime, &a.Atime), *cmp.Or(set.Mtime, &a.Mtime))
	if a.Ctime = ch.At; a.Type == fsapi.TypeRegular {
		advanceChangeCounter(a)
	} else {
		a.Change++
	}
	if dir == 0 {
		d.files[ino] = n
	} else if s.Mode != nil {
		n.readOnly = d.user().locksOut(a)
	}
	d.backlog.add(ch)
	return *a, true
}

// maySetattr reports whether the server will change the attributes of n, and nothing else.
func (d *dirLease) maySetattr(n *leasedInode, s *vfs.SetAttr) bool {
	a, user := &n.attr, d.user()
	chown := s.Uid != nil || s.Gid != nil
	newOwner := *cmp.Or(s.Uid, &a.Uid) != a.Uid || *cmp.Or(s.Gid, &a.Gid) != a.Gid
	switch {
	case s.Mode != nil && slices.Contains(n.xattrs.Names, accessACL): // its mask follows
	case chown && (slices.Contains(n.xattrs.Names, vfs.CapabilityXattr) || a.Type != fsapi.TypeDirectory && a.Mode&setID != 0): // they go
	case newOwner && n.grant.OwnerQuotas:
	case user != nil && (chown || !user.isRoot && a.Uid != user.uid):
	case n.grant.top == a.Ino && d.fs.welcome.Load().Confined: // the server has checked the rights only below it
	default:
		return true
	}
	return false
}

// setModeByACL sets an access ACL that says no more than a mode, as cp -p and tar do for each file.
func (d *dirLease) setModeByACL(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, value []byte) bool {
	acl, err := vfs.ParseACL(value)
	if err != nil || acl == nil {
		return false
	}
	bits, minimal := acl.Mode()
	a, ok := d.attr(ctx, ino)
	if !ok || !minimal || a.Type == fsapi.TypeSymlink {
		return false
	}
	mode := a.Mode&^0o777 | bits
	_, ok = d.setattr(ctx, c, ino, &vfs.SetAttr{Mode: &mode})
	return ok
}

// remove removes the name of a file, or an empty directory.
func (d *dirLease) remove(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, kind message.DeferredKind) bool {
	d.extendTo(ctx, c, dir)
	ino, ok := d.lookup(ctx, dir, name)
	if !ok || ino == 0 {
		return false
	}
	d.fs.cache.invalidate(ctx, ino, beforeUnlink)
	isDir, locked := kind == message.DeferRmdir, d.reliesOnLock(ctx)
	if isDir {
		d.extendTo(ctx, c, ino)
	}
	if !d.lockForChange(ctx, c, dir, func() bool {
		e, ok := d.entryLocked(dir, name, locked)
		return ok && e.ino == ino && e.isDir() == isDir && (!isDir || d.dirs[ino] != nil && len(d.dirs[ino].names) == 0)
	}) {
		return false
	}
	defer d.mu.Unlock()
	ch := d.newChangeLocked(kind, c, ino)
	ch.Dir, ch.Name = dir, name
	d.setNameLocked(dir, name, leasedName{}, ch.At)
	d.dropDirLocked(ino)
	delete(d.files, ino)
	d.backlog.add(ch)
	return true
}

// rename moves a file, also over another. The server then stores the file's data before it moves the name (D2), and so does the spool.
func (d *dirLease) rename(ctx context.Context, q *message.Rename) bool {
	fs := d.fs
	source, _ := fs.cache.peekName(q.FromDir, q.From)
	if a, _ := fs.cache.lastAttr(source); d.disabled() || q.Flags&^vfs.RenameNoReplace != 0 || a.Type == fsapi.TypeDirectory {
		return false
	}
	if d.extendTo(ctx, &q.Cred, q.FromDir); q.ToDir != q.FromDir {
		d.extendTo(ctx, &q.Cred, q.ToDir)
	}
	replaced, _ := d.lookup(ctx, q.ToDir, q.To)
	if replaced != 0 {
		if q.Flags != 0 || !fs.has(message.FeatureLeaseTerms) {
			return false
		}
		fs.cache.invalidate(ctx, replaced, beforeUnlink)
	}
	var moved leasedName
	locked := d.reliesOnLock(ctx)
	if fs.mayLackWrites() || !d.lockForChange(ctx, &q.Cred, q.ToDir, func() (ok bool) {
		if moved, ok = d.entryLocked(q.FromDir, q.From, locked); !ok || moved.ino == 0 || moved.isDir() || moved.ino == replaced {
			return false
		}
		target, ok := d.entryLocked(q.ToDir, q.To, locked)
		canReplace := replaced == 0 || moved.typ == fsapi.TypeRegular && !target.isDir() // the spool must be able to, too
		return ok && target.ino == replaced && canReplace && d.mayMoveLocked(q.FromDir, q.ToDir)
	}) {
		return false
	}
	defer d.mu.Unlock()
	ch := d.newChangeLocked(message.DeferRename, &q.Cred, moved.ino)
	ch.Dir, ch.Name, ch.ToDir, ch.To = q.FromDir, q.From, q.ToDir, q.To
	if replaced != 0 {
		ch.Kind, ch.Replaced = message.DeferReplace, replaced
		delete(d.files, replaced)
	}
	d.setNameLocked(q.FromDir, q.From, leasedName{}, ch.At)
	d.setNameLocked(q.ToDir, q.To, moved, ch.At)
	if q.FromDir == q.ToDir {
		d.dirs[q.ToDir].attr.Change-- // it is one change
	}
	if n := d.files[moved.ino]; n != nil {
		n.attr.Ctime = ch.At
		n.attr.Change++
	}
	d.backlog.add(ch)
	return true
}

// mayMoveLocked reports whether no quota or share can refuse or delay a move between two leased directories. REQUIRES d.mu.
func (d *dirLease) mayMoveLocked(from, to fsapi.Ino) bool {
	return from == to || d.dirs[from].grant.Quota == d.dirs[to].grant.Quota && d.user() == nil
}

// AwaitNames returns when Watch has reported this FS's deferred changes of the names in a directory.
func (fs *FS) AwaitNames(ctx context.Context, dir fsapi.Ino) error {
	return fs.dirLease.flushInode(ctx, dir)
}
