package local

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// updateInode commits fn's change of a policy, a retention or the privileges of one inode. Unlike a mutation it waits for
// no recall and no flush, so the caller may hold node.io.
func (ns *namespace) updateInode(c *fsapi.Cred, n *node, fn func(tx *meta.Tx, in *meta.Inode) error) error {
	ns.gate.RLock()
	defer ns.gate.RUnlock()
	n.ns.Lock()
	defer n.ns.Unlock()
	if n.isGone() {
		return errGone(n.ino)
	}
	n.noCapability.Store(false)
	var stored *meta.Inode
	event := fsapi.Change{Kind: fsapi.ChangeAttr, Ino: n.ino, Type: n.typ, Door: c.Door.Name}
	seq, err := ns.update(func(tx *meta.Tx) error {
		tx.SetCaller(c)
		in, err := n.loadForUpdate(tx)
		if err != nil {
			return err
		}
		if err := fn(tx, in); err != nil {
			return err
		}
		stored = in
		ns.logChange(tx, event)
		return tx.SetInode(in)
	})
	if err != nil {
		return err
	}
	n.install(stored, seq)
	ns.claims.recallNoWait(c, n, fileUse{changes: true}) // automatic retention does not wait for delegations
	ns.notify(event)
	return nil
}

// Setattr implements vfs.FS. It buffers the size and times of a regular file like a write, and commits the rest.
func (fs *FS) Setattr(ctx context.Context, c *fsapi.Cred, ino fsapi.Ino, s vfs.SetAttr) (fsapi.Attr, error) {
	if hasRequestID(c) {
		return fs.requests.runOnce(ctx, c, ino, 0, func(c *fsapi.Cred) (fsapi.Attr, error) { return fs.Setattr(ctx, c, ino, s) })
	}
	if fs.readOnly() {
		return fsapi.Attr{}, fs.errReadOnly()
	}
	n, err := fs.names.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return fsapi.Attr{}, err
	}
	defer n.unpin()
	check := func() error {
		return cmp.Or(n.checkNotTrashed(), maySetattr(c, new(n.attr()), &s, fs.checkMutable(ctx, n), func() error { return fs.checkAccess(ctx, c, n, mayWrite) }))
	}
	if err := check(); err != nil {
		return fsapi.Attr{}, err
	}
	use := fileUse{changes: true}
	if s.Size != nil {
		use.access = vfs.OpenWrite
	}
	if err := fs.claims.beginUse(ctx, c, n, use); err != nil {
		return fsapi.Attr{}, err
	}
	defer n.endUse()
	if s.Size != nil {
		n.addWriter()
		defer n.removeWriter()
	}
	if n.claims.Load() != nil { // a client may have changed the file before it returned its delegation
		err = check()
	}
	var version versionGuard
	if err == nil {
		err = preserveBeforeSetattr(ctx, fs, c, n, &version, &s)
	}
	if err == nil {
		err = fs.setattrInSteps(ctx, c, n, &version, &s)
	}
	if err != nil {
		return fsapi.Attr{}, err
	}
	return n.attr(), nil
}

// addWriter counts a call without a handle as a writer, so that a concurrent mutation puts S3 versions into
// other inodes (versionTx.hasWriters).
func (n *node) addWriter() {
	n.ns.RLock()
	defer n.ns.RUnlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.writers++
}

func (n *node) removeWriter() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.writers--
}

// setattrInSteps applies a Setattr that has passed its checks. For a regular file, it commits the mode and owner,
// buffers the size and times, and applies the default retention if the file becomes read-only.
//
// finalCred may carry a request for the duplicate request cache. Only the last step may record it, or a
// retransmission after a crash would skip the others, so earlier steps use c, which lacks it. For the same reason
// buffered changes are flushed first. If the last step is not a transaction, requestCache.runOnce records the
// request.
func (fs *FS) setattrInSteps(ctx context.Context, finalCred *fsapi.Cred, n *node, g *versionGuard, s *vfs.SetAttr) (err error) {
	c, committed, isFile := finalCred, *s, n.typ == fsapi.TypeRegular
	if isFile {
		committed = vfs.SetAttr{Mode: s.Mode, Uid: s.Uid, Gid: s.Gid, Ctime: s.Ctime}
	}
	commits := setsModeOrOwner(s) || !isFile && setsTimes(s)
	buffersTimes := isFile && setsTimes(s)
	// An empty s also flushes: the caller has already changed the size through a handle.
	flush := finalCred.Call.Record != nil && isFile && (s.Size != nil || buffersTimes || !commits)
	if flush || finalCred.Call.Record != nil && isFile && makesReadOnly(s) {
		c = withoutRequest(finalCred)
	}
	if commits {
		err = fs.mutateInode(ctx, c, n, func(x *txOp, in *meta.Inode) error { return x.setattr(primaryName(in), in, &committed) })
	}
	if err == nil && s.Size != nil {
		err = fs.truncate(ctx, c, n, g, *s.Size, false)
	}
	if err == nil && buffersTimes {
		err = fs.setTimes(ctx, c, n, s)
	}
	if err == nil && isFile && s.Mtime != nil && c.Door.Role == fsapi.RoleMount && c.Call.Session == 0 {
		fs.writeback.noteMtimeSet(ctx, n)
	}
	if err == nil && makesReadOnly(s) {
		err = fs.applyDefaultRetention(ctx, finalCred, n)
	}
	if err == nil && flush {
		err = fs.awaitStorage(ctx, writeCall, func(ctx context.Context) error { return flushInterruptibly(ctx, &fs.writeback, n) })
	}
	return err
}

// maySetattr holds the rules for changing attributes. immutable is the result of the inode's retention check, and
// checkWrite checks write permission.
func maySetattr(c *fsapi.Cred, a *fsapi.Attr, s *vfs.SetAttr, immutable error, checkWrite func() error) (err error) {
	switch {
	case immutable != nil && setsMoreThanAtime(s):
		return immutable
	case s.Size == nil:
	case a.Type == fsapi.TypeDirectory:
		return fsapi.Errorf(fsapi.IsDir, "inode %d is a directory", a.Ino)
	case a.Type != fsapi.TypeRegular:
		return fsapi.Errorf(fsapi.Invalid, "inode %d has no size to set", a.Ino)
	default:
		err = cmp.Or(checkWrite(), checkFileSize(*s.Size))
	}
	switch err = cmp.Or(err, mayChown(c, a, s)); {
	case err != nil:
		return err
	case s.Mode != nil || s.Atime != nil || s.Mtime != nil || s.Ctime != nil:
		return checkOwner(c, a)
	case (s.TouchAtime || s.TouchMtime) && !isOwner(c, a):
		return checkWrite()
	}
	return nil
}

func checkFileSize(size int64) error {
	if size < 0 {
		return fsapi.Errorf(fsapi.Invalid, "size %d is negative", size)
	}
	if size > fsapi.MaxFileSize {
		return fsapi.Errorf(fsapi.FileTooBig, "size %d is over %d", size, int64(fsapi.MaxFileSize))
	}
	return nil
}

func setsModeOrOwner(s *vfs.SetAttr) bool { return s.Mode != nil || s.Uid != nil || s.Gid != nil }

func setsTimes(s *vfs.SetAttr) bool {
	return s.Atime != nil || s.Mtime != nil || s.TouchAtime || s.TouchMtime || s.Ctime != nil
}

// setsMoreThanAtime reports whether s changes more than a read would.
func setsMoreThanAtime(s *vfs.SetAttr) bool {
	return s.Mode != nil || s.Uid != nil || s.Gid != nil || s.Size != nil || s.Mtime != nil || s.TouchMtime || s.Ctime != nil
}

// makesReadOnly reports whether s takes the last write permission away.
func makesReadOnly(s *vfs.SetAttr) bool { return s.Mode != nil && *s.Mode&0o222 == 0 }

// mayChown checks a change of owner or group, like Linux's chown_ok and chgrp_ok.
func mayChown(c *fsapi.Cred, in *fsapi.Attr, s *vfs.SetAttr) error {
	if c.KernelChecked || c.Uid == 0 {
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

// setattr implements chown(2), chmod(2), truncate(2) and utimensat(2), in this order.
func (x *txOp) setattr(at linkName, in *meta.Inode, s *vfs.SetAttr) error {
	err := maySetattr(x.c, &in.Attr, s, x.tx.CheckMutable(in), func() error { return x.checkAccess(in, mayWrite) })
	if err != nil {
		return err
	}
	setsAtime, setsMtime := s.Atime != nil || s.TouchAtime, s.Mtime != nil || s.TouchMtime
	if s.Size != nil || setsAtime || setsMtime { // a later flush would overwrite them
		x.requestQuiesce(in)
	}
	if s.Size != nil && *s.Size != in.Size {
		err = x.versions.beforeOverwrite(at, in)
	} else if setsMoreThanAtime(s) {
		err = x.versions.checkNotHistory(at)
	}
	if err == nil && (s.Uid != nil || s.Gid != nil) {
		err = x.chown(in, *cmp.Or(s.Uid, &in.Uid), *cmp.Or(s.Gid, &in.Gid))
	}
	if err == nil && s.Mode != nil {
		err = x.chmod(in, *s.Mode)
	}
	if err == nil && s.Size != nil {
		err = x.truncate(in, *s.Size)
	}
	if err != nil || !setsModeOrOwner(s) && !setsTimes(s) {
		return err
	}
	if setsAtime || setsMtime {
		in.SetTimes(timesAfter(s, in.Atime, in.Mtime, x.tx.Now()))
	}
	if in.Ctime = x.tx.Now(); s.Ctime != nil {
		in.Ctime = *s.Ctime
	}
	if setsAtime {
		x.m.use(in.Ino).atimeSet = true
	}
	return x.storeInode(in, fsapi.ChangeAttr)
}

// chown changes the owner and drops privileges. A dirty file is flushed first if a new owner's quota must see its size.
func (x *txOp) chown(in *meta.Inode, uid, gid uint32) error {
	if in.Type != fsapi.TypeDirectory {
		in.Mode = clearSetID(x.c, in.Mode, in.Gid)
		if err := dropCapability(x.tx, in); err != nil {
			return err
		}
	}
	before := ownersOf(&in.Attr)
	in.Uid, in.Gid = uid, gid
	for i, owner := range ownersOf(&in.Attr) {
		if owner == before[i] || !x.hasUncommittedData(in) || x.m.fs.admission.quotas.owners.Load().knownEmpty.Load() {
			continue
		}
		q, err := x.tx.OwnerQuota(owner)
		if err != nil {
			return err
		}
		if q.Quota.Bytes > 0 {
			x.requestFlush(in)
		}
	}
	return nil
}

// chmod changes the mode, and the access ACL with it.
func (x *txOp) chmod(in *meta.Inode, mode uint32) error {
	if in.Mode = permittedMode(x.c, mode, in.Gid); in.Flags&meta.HasACL == 0 {
		return nil
	}
	acls, err := x.aclsOf(in)
	if err != nil {
		return err
	}
	acl := slices.Clone(acls.access)
	acl.Chmod(in.Mode)
	return x.tx.SetXattr(in, accessACLXattr, acl.Bytes())
}

// permittedMode returns mode without the setgid bit if c is not in the file's group.
func permittedMode(c *fsapi.Cred, mode, gid uint32) uint32 {
	if c.Uid != 0 && !c.KernelChecked && !c.InGroup(gid) {
		mode &^= fsapi.ModeSetgid
	}
	return mode & fsapi.ModeMask
}

// truncate sets the size of a quiesced file. Like truncate(2), it leaves the times alone if the size stays.
func (x *txOp) truncate(in *meta.Inode, size int64) error {
	x.m.use(in.Ino).truncated = true
	mode, change := in.Mode, in.Change
	err := dropPrivileges(x.tx, x.c, in)
	if err == nil && (in.Mode != mode || in.Change != change) {
		in.Ctime = x.tx.Now()
		err = x.storeInode(in, fsapi.ChangeAttr)
	}
	if err != nil || size == in.Size {
		return err
	}
	if size == 0 {
		if err := keepTruncated(x, in); err != nil {
			return err
		}
	}
	if size < in.Size {
		x.m.use(in.Ino).shrunk = true
		if _, err := x.tx.TruncateExtents(in, size, math.MaxInt); err != nil {
			return err
		}
	}
	return x.storeContent(in, size)
}

// storeContent writes back a file whose content has changed.
func (x *txOp) storeContent(in *meta.Inode, size int64) error {
	in.Size, in.Ctime = size, x.tx.Now()
	in.MarkModified(x.tx.Now())
	return x.storeInode(in, fsapi.ChangeContent)
}

// timesAfter returns the access and modification times that result from s.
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

// setTimes buffers the times of a regular file. They are flushed with its dirty data, which would otherwise overwrite them.
func (fs *FS) setTimes(ctx context.Context, c *fsapi.Cred, n *node, s *vfs.SetAttr) error {
	now := c.Call.Write.Timestamp(fs.now())
	for {
		n.io.RLock() // the buffered mtime carries the content version, which must not be replaced meanwhile
		if err := fs.checkMutable(ctx, n); err != nil && (setsMoreThanAtime(s) || fsapi.KindOf(err) != fsapi.Immutable) {
			n.io.RUnlock()
			return err
		}
		if n.mu.Lock(); !n.ownedByOtherLocked(c.Call.Session) {
			break
		}
		n.mu.Unlock()
		n.io.RUnlock()
		if err := fs.syncOtherSession(ctx, n, c.Call.Session); err != nil {
			return err
		}
	}
	defer n.io.RUnlock()
	n.recordAppliedLocked(c, -1)
	if s.Atime != nil || s.TouchAtime {
		n.dirtyAttrs |= attrAtime
	}
	if s.Mtime != nil || s.TouchMtime {
		n.dirtyAttrs |= attrMtime
	}
	n.in.SetTimes(timesAfter(s, n.in.Atime, n.in.Mtime, now))
	n.in.Ctime = nextCtime(&fs.volume, n.in.Ctime, now)
	if s.Ctime != nil {
		n.in.Ctime = *s.Ctime
	}
	n.dirtyAttrs |= attrCtime
	n.bumpChangeCounterLocked()
	fs.writeback.queue.pushLocked(n, now)
	n.mu.Unlock()
	fs.notify(fsapi.Change{Kind: fsapi.ChangeAttr, Ino: n.ino, Type: fsapi.TypeRegular, Door: c.Door.Name})
	return nil
}
