package local

import (
	"context"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// updateInode commits a change of one inode's attributes that fn makes in what is
// stored.
func (fs *namespace) updateInode(c *fsapi.Cred, n *node, fn func(tx *meta.Tx, in *meta.Inode) error) error {
	fs.gate.RLock()
	defer fs.gate.RUnlock()
	n.ns.Lock()
	defer n.ns.Unlock()
	if n.isGone() {
		return errGone(n.ino)
	}
	n.noCapability.Store(false)
	var stored *meta.Inode
	event := fsapi.Change{Kind: fsapi.ChangeAttr, Ino: n.ino, Type: n.typ, Door: c.Door.Name}
	seq, err := fs.update(func(tx *meta.Tx) error {
		tx.SetCaller(c)
		in, err := n.loadForUpdate(tx)
		if err != nil {
			return err
		}
		if err := fn(tx, in); err != nil {
			return err
		}
		stored = in
		fs.logChange(tx, event)
		return tx.SetInode(in)
	})
	if err != nil {
		return err
	}
	n.install(stored, seq)
	fs.claims.recallNoWait(c, n, fileUse{changes: true}) // some callers do not wait for holders: a retention that is due
	fs.notify(event)
	return nil
}

// Setattr implements vfs.FS.
func (fs *FS) Setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (fsapi.Attr, error) {
	if needsDedup(c) {
		return fs.requests.runOnce(ctx, c, ino, 0, func(c *fsapi.Cred) (fsapi.Attr, error) { return fs.Setattr(ctx, c, ino, s) })
	}
	if fs.readOnly() {
		return fsapi.Attr{}, fs.errReadOnly()
	}
	n, err := fs.names.recallAndGet(ctx, ino)
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer n.unpin()
	if err := fs.maySet(ctx, c, n, &s); err != nil {
		return fsapi.Attr{}, err
	}
	if err := fs.claims.beginUse(ctx, c, n, fileUse{access: accessToSet(&s), changes: true}); err != nil {
		return fsapi.Attr{}, err
	}
	defer n.endUse()
	if n.claims.Load() != nil { // a holder may have changed the file before it returned its delegation
		if err := fs.maySet(ctx, c, n, &s); err != nil {
			return fsapi.Attr{}, err
		}
	}
	return fs.setattr(ctx, c, n, s)
}

// accessToSet is the access to the content that s needs.
func accessToSet(s *vfs.SetAttr) vfs.OpenFlags {
	if s.Size != nil {
		return vfs.OpenWrite
	}
	return 0
}

// setattr is Setattr after its checks.
func (fs *FS) setattr(ctx context.Context, c *fsapi.Cred, n *node, s vfs.SetAttr) (fsapi.Attr, error) {
	if err := preserveBeforeSetattr(ctx, fs, c, n, &s); err != nil {
		return fsapi.Attr{}, err
	}
	if err := fs.admission.flushBeforeChown(ctx, n, &s); err != nil {
		return fsapi.Attr{}, err
	}
	if err := setInSteps(ctx, fs, c, n, &s); err != nil {
		return fsapi.Attr{}, err
	}
	return n.attr(), nil
}

// setInSteps makes the changes of a Setattr. Its request must not be stored before any of them, or a repeat after a crash would
// leave that one out. If the last step is no transaction, requests.runOnce stores it.
func setInSteps(ctx context.Context, fs *FS, last *fsapi.Cred, n *node, s *vfs.SetAttr) error {
	c := last
	stored := s.Mode != nil || s.Uid != nil || s.Gid != nil || n.typ != fsapi.TypeRegular && setsTimes(s)
	times := n.typ == fsapi.TypeRegular && setsTimes(s)
	// Without a step, the caller has changed the size through a handle.
	flush := last.Call.Record != nil && n.typ == fsapi.TypeRegular && (s.Size != nil || times || !stored)
	if flush || last.Call.Record != nil && makesReadOnly(s) && n.typ == fsapi.TypeRegular {
		c = withoutRequest(last)
	}
	if stored {
		if err := fs.setStored(ctx, c, n, s); err != nil {
			return err
		}
	}
	if s.Size != nil {
		if err := fs.truncate(ctx, c, n, *s.Size, false); err != nil {
			return err
		}
	}
	if times {
		if err := fs.setTimes(ctx, c, n, s); err != nil {
			return err
		}
	}
	if makesReadOnly(s) {
		if err := fs.applyDefaultRetention(ctx, last, n); err != nil {
			return err
		}
	}
	if flush {
		return fs.writeback.flushNode(n)
	}
	return nil
}

func setsTimes(s *vfs.SetAttr) bool {
	return s.Atime != nil || s.Mtime != nil || s.TouchAtime || s.TouchMtime || s.Ctime != nil
}

// setsMoreThanAtime reports whether more is set than what reading sets too.
func setsMoreThanAtime(s *vfs.SetAttr) bool {
	return s.Mode != nil || s.Uid != nil || s.Gid != nil || s.Size != nil || s.Mtime != nil || s.TouchMtime || s.Ctime != nil
}

// makesReadOnly reports whether s takes the last write permission away.
func makesReadOnly(s *vfs.SetAttr) bool { return s.Mode != nil && *s.Mode&0o222 == 0 }

// maySet checks everything before anything is done.
func (fs *FS) maySet(ctx context.Context, c *fsapi.Cred, n *node, s *vfs.SetAttr) error {
	n.mu.RLock()
	in, opens, gone := n.in.Attr, n.opens, n.gone
	trashed := n.in.Flags&meta.Trashed != 0
	n.mu.RUnlock()
	switch {
	case gone:
		return errGone(n.ino)
	case trashed && opens == 0:
		return fsapi.Errorf(fsapi.ReadOnly, "inode %d is in the trash: restore it first", n.ino)
	}
	if setsMoreThanAtime(s) {
		if err := fs.checkMutable(ctx, n); err != nil {
			return err
		}
	}
	if s.Size != nil {
		if err := fs.mayResize(ctx, c, n, in.Type); err != nil {
			return err
		}
	}
	if err := mayChown(c, &in, s); err != nil {
		return err
	}
	if s.Mode != nil || s.Atime != nil || s.Mtime != nil || s.Ctime != nil {
		return fs.checkOwner(c, n)
	}
	if (s.TouchAtime || s.TouchMtime) && !n.isOwner(c) {
		return fs.checkAccess(ctx, c, n, mayWrite)
	}
	return nil
}

func (fs *FS) mayResize(ctx context.Context, c *fsapi.Cred, n *node, t fsapi.FileType) error {
	switch t {
	case fsapi.TypeRegular:
		return fs.checkAccess(ctx, c, n, mayWrite)
	case fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.IsDir, "inode %d is a directory", n.ino)
	}
	return fsapi.Errorf(fsapi.Invalid, "inode %d has no size to set", n.ino)
}

// mayChown is Linux's chown_ok and chgrp_ok.
func mayChown(c *fsapi.Cred, in *fsapi.Attr, s *vfs.SetAttr) error {
	if c.Checked || c.Uid == 0 {
		return nil
	}
	owner := c.Uid == in.Uid
	if s.Uid != nil && (!owner || *s.Uid != in.Uid) {
		return fsapi.Errorf(fsapi.NotPermitted, "only the superuser gives inode %d to another owner", in.Ino)
	}
	if s.Gid != nil && (!owner || *s.Gid != in.Gid && !c.InGroup(*s.Gid)) {
		return fsapi.Errorf(fsapi.NotPermitted, "only the owner of inode %d gives it to a group, and to one of the owner's own", in.Ino)
	}
	return nil
}

// setStored commits mode and owner, and the times of what has no data.
func (fs *FS) setStored(ctx context.Context, c *fsapi.Cred, n *node, s *vfs.SetAttr) error {
	acls, err := fs.aclsOf(ctx, n)
	if err != nil {
		return err
	}
	err = fs.names.updateInode(c, n, func(tx *meta.Tx, in *meta.Inode) error {
		in.Ctime = tx.Now()
		if s.Ctime != nil {
			in.Ctime = *s.Ctime
		}
		if err := setOwner(s, tx, c, in); err != nil {
			return err
		}
		if s.Mode != nil {
			if err := setMode(s, tx, c, in, acls); err != nil {
				return err
			}
		}
		if in.Type != fsapi.TypeRegular {
			in.Atime, in.Mtime = timesAfter(s, in.Atime, in.Mtime, tx.Now())
		}
		return nil
	})
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if s.Mode != nil {
		n.acl = nil
	}
	if n.typ != fsapi.TypeRegular && (s.Atime != nil || s.TouchAtime) {
		n.in.Atime, _ = timesAfter(s, n.in.Atime, n.in.Mtime, n.in.Ctime)
		n.pending &^= fAtime
	}
	return nil
}

func setOwner(s *vfs.SetAttr, tx *meta.Tx, c *fsapi.Cred, in *meta.Inode) error {
	if s.Uid == nil && s.Gid == nil {
		return nil
	}
	if in.Type != fsapi.TypeDirectory {
		in.Mode = clearSetID(c, in.Mode, in.Gid)
		if err := dropCapability(tx, in); err != nil {
			return err
		}
	}
	if s.Uid != nil {
		in.Uid = *s.Uid
	}
	if s.Gid != nil {
		in.Gid = *s.Gid
	}
	return nil
}

func setMode(s *vfs.SetAttr, tx *meta.Tx, c *fsapi.Cred, in *meta.Inode, acls *aclPair) error {
	in.Mode = *s.Mode & fsapi.ModeMask
	if c.Uid != 0 && !c.Checked && !c.InGroup(in.Gid) {
		in.Mode &^= fsapi.ModeSetgid
	}
	if in.Flags&meta.HasACL == 0 {
		return nil
	}
	acl := append(vfs.ACL(nil), acls.access...)
	acl.Chmod(in.Mode)
	return tx.SetXattr(in, accessACL, acl.Bytes())
}

// timesAfter are the access and modification times after s.
func timesAfter(s *vfs.SetAttr, atime, mtime, now time.Time) (a, m time.Time) {
	switch {
	case s.TouchAtime:
		atime = now
	case s.Atime != nil:
		atime = *s.Atime
	}
	switch {
	case s.TouchMtime:
		mtime = now
	case s.Mtime != nil:
		mtime = *s.Mtime
	}
	return atime, mtime
}

// setTimes sets the times of a regular file in memory: they are stored with its
// data, which would change them otherwise.
func (fs *FS) setTimes(ctx context.Context, c *fsapi.Cred, n *node, s *vfs.SetAttr) error {
	now := c.Call.Data.Now(fs.now())
	for n.mu.Lock(); n.ownedByOtherLocked(c.Call.Session); n.mu.Lock() {
		n.mu.Unlock()
		if err := fs.handOver(ctx, n, c.Call.Session); err != nil {
			return err
		}
	}
	n.recordAppliedLocked(c, -1)
	if s.Atime != nil || s.TouchAtime {
		n.pending |= fAtime
	}
	if s.Mtime != nil || s.TouchMtime {
		n.pending |= fMtime
	}
	n.in.SetTimes(timesAfter(s, n.in.Atime, n.in.Mtime, now))
	n.in.Ctime = maxTime(n.in.Ctime, now)
	if s.Ctime != nil {
		n.in.Ctime = *s.Ctime
	}
	n.pending |= fCtime
	n.bumpCounterLocked()
	fs.writeback.queue.pushLocked(n, now)
	n.mu.Unlock()
	fs.notify(fsapi.Change{Kind: fsapi.ChangeAttr, Ino: n.ino, Type: fsapi.TypeRegular, Door: c.Door.Name})
	return nil
}
