package remote

import (
	"cmp"
	"context"
	"math"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// This file has the changes that are acknowledged locally under a directory lease. A change is deferred only if it must
// succeed and its result is easy to predict. Otherwise the method returns false, and the caller sends it to the server.
// Permissions need no check: the caller's kernel has checked them, or the caller is the superuser.

const setID = fsapi.ModeSetuid | fsapi.ModeSetgid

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

// nameFreeLocked reports whether a leased directory can get a name. REQUIRES d.mu.
func (d *dirLease) nameFreeLocked(dir fsapi.Ino, name string) bool {
	n := d.dirs[dir]
	return n != nil && n.names[name].ino == 0 && validName(name)
}

// setNameLocked sets an entry of a leased directory, or removes it if to is zero. REQUIRES d.mu.
func (d *dirLease) setNameLocked(dir fsapi.Ino, name string, to leasedName, at time.Time) {
	n := d.dirs[dir]
	d.names -= len(n.names)
	if n.names[name].isDir {
		n.attr.Nlink--
	}
	if to.isDir {
		n.attr.Nlink++
	}
	if n.names[name] = to; to.ino == 0 {
		delete(n.names, name)
	}
	d.names += len(n.names)
	n.attr.Mtime, n.attr.Ctime = at, at
	n.attr.Change++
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
func newAttr(c *message.DeferredChange, dir *fsapi.Attr) fsapi.Attr {
	n := &c.Node
	a := fsapi.Attr{
		Ino: c.Ino, Type: n.Type, Mode: n.Mode & fsapi.ModeMask &^ (n.Umask & 0o777), Uid: c.Cred.Uid, Gid: c.Cred.Gid, Nlink: 1,
		Atime: *cmp.Or(n.Atime, &c.At), Mtime: *cmp.Or(n.Mtime, &c.At), Ctime: c.At, Btime: c.At, Change: 1,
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
	if !deferrable(&n) || !d.lockForChange(ctx, c, dir, func() bool {
		return d.nameFreeLocked(dir, name) && d.dirs[dir].depth < maxLeasedDepth && d.names < maxLeasedNames
	}) {
		return a, nil, false
	}
	defer d.mu.Unlock()
	ch := d.newChangeLocked(message.DeferMake, c, d.nextIno)
	d.nextIno++
	n.Atime, n.Mtime = clonePtr(n.Atime), clonePtr(n.Mtime)
	ch.Dir, ch.Name, ch.Node, ch.Flags, ch.inoRange = dir, name, n, flags&^vfs.OpenTrunc, d.inoRange
	a = newAttr(&ch.DeferredChange, &d.dirs[dir].attr)
	isDir := n.Type == fsapi.TypeDirectory
	d.setNameLocked(dir, name, leasedName{a.Ino, isDir}, ch.At)
	if isDir {
		d.addDirLocked(&a, message.DirName{Dir: dir, Name: name}, d.dirs[dir])
	} else {
		d.files[a.Ino] = &leasedInode{attr: a}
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
	var dir fsapi.Ino // a directory that the server made may be the first to need its clock
	if d.underLease(ctx, func() bool { return d.dirs[ino] != nil }) {
		dir = ino
	}
	if !d.lockForChange(ctx, c, dir, func() bool { return d.files[ino] != nil || d.dirs[dir] != nil }) {
		return fsapi.Attr{}, false
	}
	defer d.mu.Unlock()
	a, ch := &d.inodeLocked(ino).attr, d.newChangeLocked(message.DeferSetattr, c, ino)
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
	d.backlog.add(ch)
	return *a, true
}

// remove removes the name of a file, or an empty directory.
func (d *dirLease) remove(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string, kind message.DeferredKind) bool {
	ino, ok := d.lookup(ctx, dir, name)
	if !ok || ino == 0 {
		return false
	}
	d.fs.cache.invalidate(ctx, ino, beforeUnlink)
	isDir := kind == message.DeferRmdir
	if !d.lockForChange(ctx, c, dir, func() bool {
		n := d.dirs[dir]
		return n != nil && n.names[name] == leasedName{ino, isDir} && (!isDir || d.dirs[ino] != nil && len(d.dirs[ino].names) == 0)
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

// rename moves a non-directory to an unused name. A rename that replaces a file is never deferred, because the source's
// data must be durable first (D2).
func (d *dirLease) rename(ctx context.Context, q *message.Rename) bool {
	var moved leasedName
	if q.Flags&^vfs.RenameNoReplace != 0 || !d.lockForChange(ctx, &q.Cred, q.ToDir, func() bool {
		if moved = (leasedName{}); d.dirs[q.FromDir] != nil {
			moved = d.dirs[q.FromDir].names[q.From]
		}
		return moved.ino != 0 && !moved.isDir && d.nameFreeLocked(q.ToDir, q.To)
	}) {
		return false
	}
	defer d.mu.Unlock()
	ch := d.newChangeLocked(message.DeferRename, &q.Cred, moved.ino)
	ch.Dir, ch.Name, ch.ToDir, ch.To = q.FromDir, q.From, q.ToDir, q.To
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
