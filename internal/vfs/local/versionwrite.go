package local

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/objectmeta"
)

// This file applies the S3 versioning rules (V1 to V4 in versionzone.go) to changes in place: buffered writes,
// attributes and links. "History" is the noncurrent versions of a key.

// isHistoryProtected reports whether V2 and V3 keep a role from adding to the history and changing attributes in it.
func isHistoryProtected(r fsapi.Role) bool {
	return r != fsapi.RoleVersionOwner && r != fsapi.RoleServer
}

// checkNameWritable refuses a change of a name in history (V2), or in a deleted directory (V3).
func checkNameWritable(ctx context.Context, fs *FS, c *fsapi.Cred, d *node, name string) error {
	z, err := fs.inherited.zoneOf(ctx, d)
	if err != nil || z.bucket == nil || !isHistoryProtected(c.Door.Role) {
		return err
	}
	if a := d.attr(); z.isDeletedDir(&a) {
		return fsapi.Errorf(fsapi.NotExist, "directory %d was removed", d.ino)
	}
	if z.child(name).inHistory {
		return errHistoryReadOnly()
	}
	return nil
}

// checkNotHistory refuses a change of an inode in history (V2).
func checkNotHistory(ctx context.Context, fs *FS, c *fsapi.Cred, n *node) error {
	z, err := fs.inherited.zoneAt(ctx, n)
	if err != nil || !z.inHistory || !isHistoryProtected(c.Door.Role) {
		return err
	}
	return errHistoryReadOnly()
}

// errUnsavedVersion reports that a writer must release node.io and call versionGuard.preserve.
var errUnsavedVersion = errors.New("the current version of the file must be preserved first")

// errEmptiesVersion is errUnsavedVersion for a truncation to zero.
var errEmptiesVersion = fmt.Errorf("%w, because it is about to be emptied", errUnsavedVersion)

// versionGuard enforces V1 and V2 for a handle, or a call without one, that changes a file's content in place. All its
// writes form one version, until another caller makes a new version in the same inode. A mount spreads one save over
// several handles and calls, so its state is node.midSave. The zero value has preserved nothing. Safe for concurrent use.
type versionGuard struct {
	savedAt atomic.Uint64 // 1 + node.versionSeq when the previous version was preserved, or there was none
}

// check returns errUnsavedVersion if a write would alter a version, and refuses one into an SSE-C object. The result
// stays valid while the caller holds n.io.
func (g *versionGuard) check(ctx context.Context, fs *FS, c *fsapi.Cred, n *node) error {
	if !g.hasBegun(c, n) {
		if err := checkNotEncrypted(ctx, fs, c, n); err != nil {
			return err
		}
	}
	return g.checkVersion(ctx, fs, c, n)
}

// checkTruncate is check for a truncation. One to zero replaces the whole content, whatever that is.
func (g *versionGuard) checkTruncate(ctx context.Context, fs *FS, c *fsapi.Cred, n *node, size int64) error {
	if size > 0 {
		return g.check(ctx, fs, c, n)
	}
	err := g.checkVersion(ctx, fs, c, n)
	if errors.Is(err, errUnsavedVersion) {
		return errEmptiesVersion
	}
	return err
}

func (g *versionGuard) checkVersion(ctx context.Context, fs *FS, c *fsapi.Cred, n *node) error {
	role, seq := c.Door.Role, n.versionSeq.Load()
	if role == fsapi.RoleVersionOwner || role != fsapi.RoleMount && g.hasBegun(c, n) {
		return checkNotHistory(ctx, fs, c, n)
	}
	z, err := fs.inherited.zoneAt(ctx, n)
	if err != nil || z.inHistory {
		return cmp.Or(err, errHistoryReadOnly())
	}
	midSave := role == fsapi.RoleMount && g.hasBegun(c, n)
	if needs, err := fs.inherited.needsNewVersion(ctx, z, n, c, midSave); err != nil || needs {
		return cmp.Or(err, errUnsavedVersion)
	}
	g.markPreserved(c, n, seq)
	return nil
}

// hasBegun reports whether c has already begun the present version of n.
func (g *versionGuard) hasBegun(c *fsapi.Cred, n *node) bool {
	if c.Door.Role == fsapi.RoleMount {
		return n.midSave.Load()
	}
	return g.savedAt.Load() > n.versionSeq.Load()
}

func (g *versionGuard) markPreserved(c *fsapi.Cred, n *node, seq uint64) {
	g.savedAt.Store(seq + 1)
	n.midSave.Store(c.Door.Role == fsapi.RoleMount)
}

// preserve saves the current version of n in history, and begins a new one. empties means that n is about to be
// truncated to zero, so that a save which history cannot take goes to the trash. The caller must hold no lock.
func (g *versionGuard) preserve(ctx context.Context, fs *FS, c *fsapi.Cred, n *node, empties bool) error {
	cred := *c
	cred.Call = fsapi.Call{Session: c.Call.Session, Write: c.Call.Write} // the caller's own call must not be recorded as executed yet
	var seq uint64
	var regrow int64
	begin := func(saves savePolicy) error {
		return fs.mutateInode(ctx, &cred, n, func(x *txOp, in *meta.Inode) error {
			seq, regrow = n.versionSeq.Load(), in.Used
			if saves == overwriteSave && empties {
				x.requestQuiesce(in)
				if err := trashTruncated(x, in); err != nil {
					return err
				}
			}
			return x.versions.beginVersion(primaryName(in), in, saves)
		})
	}
	rewrites := empties && c.Door.Role == fsapi.RoleMount
	err := begin(preserveSave)
	if c.Door.Role == fsapi.RoleMount && (isOutOfSpace(err) || fsapi.KindOf(err) == fsapi.FileTooBig) {
		err = begin(overwriteSave) // a database or a disk image must stay writable
		if empties && isOutOfSpace(err) {
			empties = false // the trash has no room either
			err = begin(overwriteSave)
		}
	}
	if err != nil {
		return err
	}
	if !rewrites {
		regrow = 0
	}
	n.regrowTo.Store(regrow)
	g.markPreserved(c, n, seq)
	return nil
}

// preserveBeforeSetattr applies V1 and V2 to a Setattr that has passed its other checks. It precedes all steps, so that
// the old version keeps its mode and owner.
func preserveBeforeSetattr(ctx context.Context, fs *FS, c *fsapi.Cred, n *node, g *versionGuard, s *vfs.SetAttr) error {
	switch {
	case s.Size != nil && *s.Size != n.attr().Size:
		n.mu.RLock()
		if *s.Size == 0 || n.writers == 1 { // the call itself counts as a writer
			n.midSave.Store(false)
		}
		n.mu.RUnlock()
		return fs.retryWrite(ctx, c, n, g, func(ctx context.Context) error { return g.checkTruncate(ctx, fs, c, n, *s.Size) })
	case setsMoreThanAtime(s):
		return checkNotHistory(ctx, fs, c, n)
	}
	return nil
}

// cachedZone returns the zone that a directory's node has cached, if it is current (M3).
func (v *versionTx) cachedZone(dir fsapi.Ino) (zone, bool) {
	m := v.txOp.m
	d := m.fs.names.nodes.pinCached(dir)
	if d == nil {
		return zone{}, false
	}
	defer d.unpin()
	if z := d.zone.Load(); z != nil && !m.exclusiveGate && z.gen == m.fs.inherited.policies.gen.Load() {
		return z.zone, true
	}
	return zone{}, false
}

// zoneAt returns the zone of an entry. It avoids reading the directory, which would conflict with all changes in it.
func (v *versionTx) zoneAt(at linkName) (zone, error) {
	if z, ok := v.cachedZone(at.dir); ok || at.dir == 0 {
		return z.child(at.name), nil
	}
	dir, err := v.txOp.tx.Inode(at.dir)
	if err != nil {
		return zone{}, err
	}
	z, err := v.zoneOf(dir)
	return z.child(at.name), err
}

// checkNotHistory refuses a change of an entry in history (V2).
func (v *versionTx) checkNotHistory(at linkName) error {
	if !isHistoryProtected(v.role) {
		return nil
	}
	z, err := v.zoneAt(at)
	if err == nil && z.inHistory {
		return errHistoryReadOnly()
	}
	return err
}

// scheduleRetention queues a new entry for the default retention of its bucket. S3 applies that itself to a new object,
// and so does makeCurrent for a file that is created with its content.
func (v *versionTx) scheduleRetention(dir *meta.Inode, name string, in *meta.Inode) error {
	if v.txOp.op.Kind == vfs.OpPut || in.Type != fsapi.TypeRegular {
		return nil
	}
	z, err := v.zoneOf(dir)
	if err != nil || v.role == fsapi.RoleVersionOwner && !z.inHistory { // a restore adds history in that role
		return err
	}
	return z.child(name).scheduleRetention(v.txOp.tx, v.txOp.m.fs.o.Meta, in)
}

// savePolicy says what a mount's change in place does with content that a mount wrote, unless that has been shown.
type savePolicy uint8

const (
	preserveSave  savePolicy = iota
	overwriteSave            // it only gets a new id
	continueSave             // the content stays, and so does the version
)

// beforeOverwrite saves the current version of a file that is about to change in place (V1).
func (v *versionTx) beforeOverwrite(at linkName, in *meta.Inode) error {
	return v.beginVersion(at, in, preserveSave)
}

// beginVersion preserves a file that is about to change in place under each of its keys, and gives it a new id. at is
// the name that the caller uses.
func (v *versionTx) beginVersion(at linkName, in *meta.Inode, saves savePolicy) (err error) {
	if at.dir == 0 || v.role == fsapi.RoleVersionOwner {
		return nil
	}
	names := []linkName{at}
	if in.Nlink > 1 && in.Type == fsapi.TypeRegular {
		if names, err = linkNames(v.txOp.tx, in.Ino); err != nil {
			return err
		}
	}
	var next objectKey // all keys share one record, and with it the id
	for _, at := range names {
		dir, err := v.txOp.loadInode(at.dir)
		if err != nil {
			return err
		}
		k, err := v.keyOf(dir, at.name)
		if err != nil {
			return err
		}
		ends, err := v.endVersion(k, in, saves)
		if err != nil {
			return err
		}
		if ends && (next.bucket == nil || next.bucket.suspended()) {
			next = k
		}
	}
	if next.bucket == nil {
		return nil
	}
	return v.assignVersionID(next, in, versionState{uploaded: v.role != fsapi.RoleMount, inPlace: saves != continueSave || v.role == fsapi.RoleMount})
}

// endVersion preserves the current version of k where the rules require that, and reports whether k needs a new id.
func (v *versionTx) endVersion(k objectKey, in *meta.Inode, saves savePolicy) (ends bool, err error) {
	preserve, err := k.isVersion(v.txOp.tx, in, v.role)
	if err == nil && !preserve {
		if v.role != fsapi.RoleMount {
			return false, nil
		}
		var rec objectmeta.Record
		if rec, err = readObjectRecord(v.txOp.tx, in); err != nil || !k.keepsSave(&rec) || saves == continueSave && !rec.Shown {
			return false, err
		}
		if saves == preserveSave || rec.Shown {
			preserve, err = v.isSavedVersion(k, in, false)
		}
	}
	if err = cmp.Or(err, v.txOp.tx.CheckMutable(in)); err == nil && preserve {
		if err = v.cloneToHistory(k, in); err == nil {
			err = k.scheduleRetention(v.txOp.tx, v.txOp.m.fs.o.Meta, in)
		}
	}
	return true, err
}

// beforeXattr applies the rules to a change of an extended attribute; value is nil for a removal. Changing the object
// record counts as a write.
func (v *versionTx) beforeXattr(at linkName, in *meta.Inode, name string, value []byte) error {
	switch m, isDir := v.txOp.m, in.Type == fsapi.TypeDirectory; {
	case name == vfs.ObjectXattr && !isDir:
		return v.beginVersion(at, in, continueSave)
	case name == vfs.BucketXattr && isDir:
		z, err := v.zoneOf(in)
		if err := cmp.Or(err, z.maySetBucket(m.c, v.role, in.Ino, value)); err != nil {
			return err
		}
		defer func() { v.zones = nil }()
		m.inheritanceChanged = m.inheritanceChanged || !m.use(in.Ino).created
	}
	return v.checkNotHistory(at)
}

// exchangeAffectsVersions reports whether the rules would have to act if other took the entry of in.
func (v *versionTx) exchangeAffectsVersions(dir *meta.Inode, name string, in, other *meta.Inode) (bool, error) {
	k, err := v.keyOf(dir, name)
	switch {
	case err != nil || v.role == fsapi.RoleVersionOwner:
		return false, err
	case in.Type == fsapi.TypeDirectory: // in a bucket, or a bucket itself
		z, err := v.zoneOf(in)
		return z.bucket != nil, err
	case k.bucket != nil && (v.role != fsapi.RoleMount || other.Type == fsapi.TypeDirectory || k.hasDefaultRetention()):
		return true, nil
	}
	return k.isVersion(v.txOp.tx, in, v.role)
}

// maySetBucket lets only S3 and administrators' requests change the BucketXattr of a versioned bucket, which protects
// its history. The same holds for enabling versioning on the root, which would override the buckets in it.
func (z zone) maySetBucket(c *fsapi.Cred, r fsapi.Role, dir fsapi.Ino, value []byte) error {
	protected := dir == fsapi.RootIno && mentionsVersioning(value) || z.bucket != nil && z.bucket.ino == dir
	if !protected || r == fsapi.RoleVersionOwner || r != fsapi.RoleMount && isAdmin(c) {
		return nil
	}
	return fsapi.Errorf(fsapi.NotPermitted, "%s holds the settings of a bucket with versioning: change them through S3", vfs.BucketXattr)
}

// hasDeletedDir reports whether name in d is a deleted directory.
func hasDeletedDir(ctx context.Context, fs *FS, c *fsapi.Cred, d *node, name string) bool {
	if z, err := fs.inherited.zoneOf(ctx, d); err != nil || z.bucket == nil {
		return false
	}
	n, err := fs.names.pinChild(ctx, d, name)
	if err != nil {
		return false // the caller's own attempt reports it
	}
	defer n.unpin()
	a := n.attr()
	deleted, _ := fs.inherited.isDeletedDir(ctx, c, d, &a) // as above
	return deleted
}
