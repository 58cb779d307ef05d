package local

import (
	"cmp"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// Rename implements vfs.FS.
func (fs *FS) Rename(ctx context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	if hasRequestID(c) {
		return fs.requests.runOnceNoAttr(ctx, c, func(c *fsapi.Cred) error { return fs.Rename(ctx, c, fromDir, from, toDir, to, flags) })
	}
	if flags&^(vfs.RenameNoReplace|vfs.RenameExchange) != 0 || flags == vfs.RenameNoReplace|vfs.RenameExchange {
		return fsapi.Errorf(fsapi.Invalid, "rename flags %#x", uint32(flags))
	}
	d, err := fs.dirForChange(ctx, c, fromDir, from)
	if err != nil {
		return err
	}
	defer d.unpin()
	t, err := fs.dirForChange(ctx, c, toDir, to)
	if err != nil {
		return err
	}
	defer t.unpin()
	m := fs.newMutation(ctx, c, vfs.OpRename)
	defer m.close()
	n, errFrom := m.guessChild(d, from)
	victim, errTo := m.guessChild(t, to)
	if err := cmp.Or(errFrom, errTo); err != nil {
		return err
	}
	if flags == 0 {
		if err := uploadReplacement(ctx, &fs.writeback, n, victim); err != nil {
			return err
		}
	}
	m.willChange(d, n, t, victim)
	if m.prepareMove(d, n, t); flags&vfs.RenameExchange != 0 {
		m.prepareMove(t, victim, d)
	}
	apply := func(x *txOp) error {
		x.tx.SetTime(c.Call.Preset.At)
		source, in, err := x.lookupExisting(fromDir, from)
		if err != nil {
			return err
		}
		target, err := x.loadDir(toDir)
		if err != nil {
			return err
		}
		return x.rename(source, from, in, target, to, flags)
	}
	err = m.run(apply)
	if c.Door.Role == fsapi.RoleMount && !m.submitted && (isOutOfSpace(err) || fsapi.KindOf(err) == fsapi.CrossDevice) {
		m.dropsSave = true // their clones may be what does not fit, and the content lives on under the new name
		err = m.run(apply)
	}
	return err
}

// prepareMove is the part of a rename that runs without locks. If the drives of the target's policy are full, it flushes
// the dirty data of n, which may be nil, to the drives on which space was reserved. Should that fail, fsync reports it
// to the writer, and the move makes nothing worse.
func (m *mutation) prepareMove(from, n, to *node) {
	if n == nil || from == to {
		return
	}
	a, w := &m.fs.admission, &m.fs.writeback
	if n.isDir() {
		m.exclusiveGate = true
		if w.budget.Used() > 0 && (a.space.isFull(m.ctx, a, to) || entersQuota(m.ctx, a, from, to)) {
			_ = w.flushVolume()
		}
		return
	}
	if q, err := a.quotaOf(m.ctx, to); err != nil || q.ino != fsapi.RootIno {
		m.underQuota = true
	}
	if n.hasUncommittedData() && a.space.isFull(m.ctx, a, to) {
		_ = w.flushNode(n)
	}
}

// entersQuota reports whether a directory may come under another byte quota, which must then see its buffered writes.
func entersQuota(ctx context.Context, a *admission, from, to *node) bool {
	before, errBefore := a.quotaOf(ctx, from)
	after, errAfter := a.quotaOf(ctx, to)
	return errBefore != nil || errAfter != nil || after.ino != fsapi.RootIno && after.ino != before.ino
}

// rename implements renameat2(2), with the checks in the order of Linux's vfs_rename.
func (x *txOp) rename(dir *meta.Inode, name string, in, to *meta.Inode, toName string, flags vfs.RenameFlags) error {
	exchange := flags&vfs.RenameExchange != 0
	victim, err := x.lookup(to, toName)
	switch {
	case err != nil:
		return err
	case victim != nil && flags&vfs.RenameNoReplace != 0:
		return errExist(toName)
	case victim == nil && exchange:
		return meta.ErrMissing(to.Ino, toName)
	case victim == in:
		return nil
	}
	if dir != to && in.Type == fsapi.TypeDirectory {
		if above, err := x.tx.IsAncestor(in.Ino, to.Ino); err != nil || above {
			return cmp.Or(err, fsapi.Errorf(fsapi.Invalid, "%q would move below itself", name))
		}
	}
	if dir != to && victim != nil && victim.Type == fsapi.TypeDirectory {
		if above, err := x.tx.IsAncestor(victim.Ino, dir.Ino); err != nil || above {
			kind := fsapi.NotEmpty
			if exchange {
				kind = fsapi.Invalid
			}
			return cmp.Or(err, fsapi.Errorf(kind, "%q holds the source", toName))
		}
	}
	if err := x.mayRename(dir, name, in, to, toName, victim, exchange); err != nil {
		return err
	}
	if err := x.flushBeforeRename(dir, in, to, victim != nil); err != nil {
		return err
	}
	if exchange {
		if err := x.flushBeforeRename(to, victim, dir, true); err != nil { // each replaces the other
			return err
		}
		return x.exchange(dir, name, in, to, toName, victim)
	}
	return x.versions.rename(dir, name, in, to, toName, victim) // ends in renameEntry
}

// mayRename checks the permissions and, where Linux does, whether one type may replace the other.
func (x *txOp) mayRename(dir *meta.Inode, name string, in, to *meta.Inode, toName string, victim *meta.Inode, exchange bool) error {
	if err := cmp.Or(x.mayDelete(dir, in), x.mayDelete(to, victim)); err != nil {
		return err
	}
	isDir, victimIsDir := in.Type == fsapi.TypeDirectory, victim != nil && victim.Type == fsapi.TypeDirectory
	switch {
	case victim == nil || exchange:
	case isDir && !victimIsDir:
		return fsapi.Errorf(fsapi.NotDir, "%q is not a directory, but %q is", toName, name)
	case !isDir && victimIsDir:
		return fsapi.Errorf(fsapi.IsDir, "%q is a directory, but %q is not", toName, name)
	}
	// A directory that gets another parent has its ".." changed.
	if dir != to && isDir {
		if err := x.checkAccess(in, mayWrite); err != nil {
			return err
		}
	}
	if dir != to && exchange && victimIsDir {
		return x.checkAccess(victim, mayWrite)
	}
	return nil
}

// flushBeforeRename requests a flush of a dirty file in two cases. If it replaces another, a crash must leave either the
// old file or the new one with its data (durability, D2). If it moves under another quota, that must see its size. It
// refuses to replace a file with one that has lost writes.
func (x *txOp) flushBeforeRename(dir, in, to *meta.Inode, replaces bool) error {
	if replaces {
		if err := x.m.use(in.Ino).n.checkIntact(); err != nil {
			return err
		}
	}
	if !x.hasUncommittedData(in) {
		return nil
	}
	p, err := x.tx.EffectivePolicy(in)
	before, errBefore := x.tx.ByteLimits(dir)
	after, errAfter := x.tx.ByteLimits(to)
	if replaces && p.Ack != policy.AckAsync || !slices.Equal(before, after) {
		x.requestFlush(in)
	}
	return cmp.Or(err, errBefore, errAfter)
}

// renameEntry renames, without regard to permissions and versioning. victim may be nil.
func (x *txOp) renameEntry(dir *meta.Inode, name string, in, to *meta.Inode, toName string, victim *meta.Inode) (err error) {
	keep := meta.UnlinkDelete
	if victim != nil {
		if isUploadTemp(in) {
			x.purgeIfEmpty(victim)
		}
		if keep, err = x.chooseKeep(to, toName, victim); err != nil {
			return err
		}
		x.notify(fsapi.Change{Kind: fsapi.ChangeRemove, Ino: victim.Ino, Dir: to.Ino, Name: toName, Type: victim.Type})
	}
	x.notifyRename(dir, name, in, to, toName)
	x.tx.AllowMovingRetained(x.op.MayMoveRetained)
	defer x.tx.AllowMovingRetained(false)
	return x.tx.Rename(dir, name, in, to, toName, victim, false, keep)
}

// exchange swaps two entries.
func (x *txOp) exchange(dir *meta.Inode, name string, in, to *meta.Inode, toName string, other *meta.Inode) error {
	first, errFirst := x.versions.exchangeAffectsVersions(dir, name, in, other)
	second, errSecond := x.versions.exchangeAffectsVersions(to, toName, other, in)
	if err := cmp.Or(errFirst, errSecond); err != nil {
		return err
	}
	if err := x.flushBeforeRename(to, other, dir, false); err != nil {
		return err
	}
	if first || second {
		return fsapi.Errorf(fsapi.Invalid, "%q and %q cannot be exchanged in a bucket with versioning: rename one after the other", name, toName)
	}
	if err := x.versions.beforeExchange(keyFile{dir, name, in}, keyFile{to, toName, other}); err != nil {
		return err
	}
	x.notifyRename(dir, name, in, to, toName)
	x.notifyRename(to, toName, other, dir, name)
	return x.tx.Rename(dir, name, in, to, toName, other, true, meta.UnlinkDelete)
}

func (x *txOp) notifyRename(dir *meta.Inode, name string, in, to *meta.Inode, toName string) {
	if dir != to {
		x.m.fs.names.moveCount.Add(1)
	}
	x.notify(fsapi.Change{Kind: fsapi.ChangeRename, Ino: in.Ino, Dir: to.Ino, Name: toName, FromDir: dir.Ino, From: name, Type: in.Type})
}

// MoveCount returns a counter that grows whenever an inode gets another parent, or was about to. A tree walk between two
// equal results has missed no inode because of a move.
func (fs *FS) MoveCount() uint64 {
	fs.gate.Lock() // waits for the moves that are counted but not committed
	defer fs.gate.Unlock()
	return fs.names.moveCount.Load()
}
