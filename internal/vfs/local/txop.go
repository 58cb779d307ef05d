package local

import (
	"errors"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// txOp is one operation inside the transaction of a mutation. Its methods create, link, remove, rename, setattr and
// changeXattr are the only implementation of these operations: they check permissions, apply the rules of versioning,
// retention and the trash, change the records and queue the notifications.
//
// An inode must be obtained through txOp, or passed to trackInode, before it is changed (M1 in mutation.go).
type txOp struct {
	m        *mutation
	tx       *meta.Tx
	c        *fsapi.Cred
	op       *vfs.Op // of a single call, only Kind is set
	versions *versionTx

	newIno      fsapi.Ino     // reserved for the file that the operation creates; 0: none
	purgedIno   fsapi.Ino     // the replaced file that must not go to the trash; 0: none
	object      replacedFile  // that an S3 upload replaces
	overdraft   fsapi.Usage   // see meta.SetOverdraft
	sharesTx    bool          // the transaction has other operations
	blind       bool          // the operation is part of a blind batch
	assumed     *vfs.Op       // the last vfs.OpAssume that held
	deletedDirs []*meta.Inode // on the path that was resolved last
}

// trackInode registers an inode that the transaction has read. Its change counter continues from that of unflushed changes.
func (x *txOp) trackInode(in *meta.Inode) *meta.Inode {
	u := x.m.use(in.Ino)
	if u.in != nil {
		return in
	}
	if u.n == nil {
		u.n = x.m.fs.names.nodes.pinCached(in.Ino)
	}
	stored := in.Change
	if u.n != nil {
		u.n.mu.RLock()
		in.Change = max(in.Change, u.n.in.Change)
		u.n.mu.RUnlock()
	}
	u.inodeState = inodeState{in: in, storedChange: stored, change: in.Change, parent: in.Parent, name: in.Name, nlink: in.Nlink}
	return in
}

// loadInode reads and tracks an inode. It returns fsapi.Stale for a deleted one.
func (x *txOp) loadInode(ino fsapi.Ino) (in *meta.Inode, err error) {
	switch u := x.m.findUse(ino); {
	case u == nil || u.n == nil:
		in, err = x.tx.Inode(ino)
	case u.lockedEarly && u.n.isGone(): // a closed orphan stays stored for a moment
		err = errGone(ino)
	default:
		in, err = u.n.loadStored(x.tx)
	}
	if err != nil {
		return nil, err
	}
	return x.trackInode(in), nil
}

// loadDir is loadInode that returns fsapi.NotExist for a deleted directory.
func (x *txOp) loadDir(ino fsapi.Ino) (*meta.Inode, error) {
	dir, err := x.loadInode(ino)
	if err != nil && fsapi.KindOf(err) == fsapi.Stale {
		err = fsapi.Wrap(fsapi.NotExist, err, "the directory was removed")
	}
	return dir, err
}

// lookupExisting returns a directory and one of its entries, or fsapi.NotExist.
func (x *txOp) lookupExisting(ino fsapi.Ino, name string) (dir, in *meta.Inode, err error) {
	if dir, err = x.loadDir(ino); err != nil {
		return nil, nil, err
	}
	if in, err = x.lookup(dir, name); err == nil && in == nil {
		err = meta.ErrMissing(ino, name)
	}
	return dir, in, err
}

// lookup returns an entry as the caller sees it, or nil.
func (x *txOp) lookup(dir *meta.Inode, name string) (*meta.Inode, error) {
	in, err := x.lookupRaw(dir, name)
	if in == nil || in.Rdev == 0 || x.versions.role == fsapi.RoleVersionOwner {
		return in, err
	}
	z, err := x.versions.zoneOf(dir)
	if z.isDeletedDir(&in.Attr) {
		in = nil
	}
	return in, err
}

// lookupRaw is lookup that also finds "deleted directories": hidden ones that hold old S3 versions (V3 in versionzone.go).
func (x *txOp) lookupRaw(dir *meta.Inode, name string) (*meta.Inode, error) {
	if u := x.m.findUse(dir.Ino); u.cacheIsCurrent() || u != nil && u.lockedEarly && x.blind && !x.changedEntry(dir.Ino, name) {
		if ino, ok := u.n.cachedEntry(name); ok {
			return x.loadInode(ino)
		}
		if u.n.entriesComplete() {
			x.tx.AssumeAbsent(dir.Ino, name)
			return nil, nil
		}
	}
	in, err := x.tx.Lookup(dir.Ino, name)
	switch {
	case err == nil:
		return x.trackInode(in), nil
	case errors.Is(err, fsapi.NotExist):
		return nil, nil
	}
	return nil, err
}

// changedEntry reports whether the transaction has added or removed an entry.
func (x *txOp) changedEntry(dir fsapi.Ino, name string) bool {
	changes := x.tx.Changes()
	for i := range changes {
		if c := &changes[i]; c.Dir == dir && c.Name == name || c.FromDir == dir && c.From == name {
			return true
		}
	}
	return false
}

// requestFlush makes the transaction see all data that was written to a file before the call. If it does not yet, it is
// restarted when it ends, so that one restart serves all its files.
func (x *txOp) requestFlush(in *meta.Inode) { x.m.use(in.Ino).want |= needFlush }

// requestQuiesce is requestFlush that also stops reads and writes of the file until the mutation ends.
func (x *txOp) requestQuiesce(in *meta.Inode) {
	if u := x.m.use(x.trackInode(in).Ino); in.Type == fsapi.TypeRegular && !u.created {
		u.tryQuiesce(x.c.Call.Session)
	}
}

// hasUncommittedData reports whether a file has content or a size that the transaction does not see.
func (x *txOp) hasUncommittedData(in *meta.Inode) bool {
	u := x.m.use(in.Ino)
	// Without the node this is unknown, but then the lock is missing too, and the transaction is restarted.
	return u.n != nil && u.n.hasUncommittedData()
}

// visibleAttr returns an inode's attributes, overlaid with its unflushed ones.
func (x *txOp) visibleAttr(in *meta.Inode) fsapi.Attr {
	a := in.Attr
	if u := x.m.use(in.Ino); u.n != nil {
		u.n.mu.RLock()
		overlayAttrs(&a, &u.n.in.Attr, u.n.unflushedFields())
		u.n.mu.RUnlock()
		if u.atimeSet {
			a.Atime = in.Atime
		}
	}
	return a
}

// notify queues a change for the watchers.
func (x *txOp) notify(c fsapi.Change) {
	c.Door = x.c.Door.Name
	x.m.events = append(x.m.events, c)
}

// storeInode writes back an inode whose attributes or content have changed, as kind says, and reports the change.
func (x *txOp) storeInode(in *meta.Inode, kind fsapi.ChangeKind) error {
	c := fsapi.Change{Kind: kind, Ino: in.Ino, Type: in.Type}
	if kind == fsapi.ChangeContent {
		c.Len = -1
	}
	x.m.fs.logChange(x.tx, c)
	x.notify(c)
	x.m.use(in.Ino).attrsSet = true
	in.Change = max(in.Change, x.m.fs.counterFloor(in.Ino))
	return x.tx.SetInode(in)
}

// linkName is the entry through which an inode is changed. It decides which S3 key gets a new version.
type linkName struct {
	dir  fsapi.Ino // 0: the root, or an inode without links
	name string
}

// primaryName returns the linkName for a call that addresses an inode by number.
func primaryName(in *meta.Inode) linkName {
	if in.Nlink == 0 {
		return linkName{}
	}
	return linkName{in.Parent, in.Name}
}
