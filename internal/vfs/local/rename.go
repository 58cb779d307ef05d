package local

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/core/policy"
	"github.com/strakefs/strake/internal/vfs"
)

// renameCall is one rename, with the nodes it concerns, held.
type renameCall struct {
	fs       *FS
	c        *fsapi.Cred
	flags    vfs.RenameFlags
	from, to *node
	fromName string
	toName   string
	at       time.Time // fsapi.Preset.At
	n        *node     // what moves
	victim   *node     // what is replaced or exchanged; nil: none
}

// Rename implements vfs.FS.
func (fs *FS) Rename(ctx context.Context, c *fsapi.Cred, fromDir fsapi.Ino, from string, toDir fsapi.Ino, to string, flags vfs.RenameFlags) error {
	if needsDedup(c) {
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
	if d != t {
		err := fs.storeBeforeMove(ctx, d, from, t)
		if err == nil && flags&vfs.RenameExchange != 0 {
			err = fs.storeBeforeMove(ctx, t, to, d)
		}
		if err != nil {
			return err
		}
	}
	m := &renameCall{fs: fs, c: c, flags: flags, from: d, to: t, fromName: from, toName: to, at: c.Call.Preset.At}
	return fs.retryAfterRecalls(ctx, c, func() error { return m.run(ctx) })
}

// run renames, and stores the data of the source first where it must.
func (m *renameCall) run(ctx context.Context) error {
	for {
		flush, err := m.try(ctx)
		if errors.Is(err, errVersioned) {
			return m.renameVersioned(ctx)
		}
		if flush != nil && err == nil {
			err = m.fs.writeback.flushNode(flush)
			flush.unpin()
			if err == nil {
				continue
			}
		}
		return err
	}
}

// storeBeforeMove stores the unsaved data of what is about to move from one directory to
// another. The data was admitted under the quotas and the policy of its old place: the new
// quota must see its size, and the new drives may have no room for it.
func (fs *FS) storeBeforeMove(ctx context.Context, from *node, name string, to *node) error {
	n, err := fs.names.pinChild(ctx, from, name)
	if err != nil {
		return nil // the rename reports it
	}
	defer n.unpin()
	if n.isDir() { // it cannot change its quota
		if fs.writeback.budget.Used() > 0 && fs.admission.space.reserve(ctx, &fs.admission, to, 1) != nil {
			_ = fs.writeback.flushVolume() // a failure may be of any file, and its writer is told
		}
		return nil
	}
	n.mu.RLock()
	unsaved := n.hasDirtyDataLocked() || len(n.flushes) > 0
	n.mu.RUnlock()
	if !unsaved {
		return nil
	}
	a, errA := fs.admission.quotaOf(ctx, from)
	b, errB := fs.admission.quotaOf(ctx, to)
	if errA == nil && errB == nil && a.ino == b.ino && fs.admission.space.reserve(ctx, &fs.admission, to, 1) == nil {
		return nil
	}
	if err := fs.writeback.flushNode(n); err != nil && cmp.Or(errA, errB) == nil && a.ino != b.ino {
		return err
	}
	return nil // if it cannot be stored where it is, the move makes nothing worse
}

// try renames, unless the source has data to be stored first (D2): then that
// is flush, held for the caller, who stores it and tries again.
func (m *renameCall) try(ctx context.Context) (flush *node, err error) {
	fs := m.fs
	fs.gate.RLock()
	defer fs.gate.RUnlock()
	if m.from != m.to {
		fs.names.renameMu.Lock()
		defer fs.names.renameMu.Unlock()
	}
	unlock, err := m.lockDirs(ctx)
	if err != nil {
		return nil, err
	}
	defer unlock()
	defer m.release()
	dirty, err := m.prepare(ctx)
	switch {
	case err != nil || m.same():
		return nil, err
	case dirty:
		m.n.pin()
		return m.n, nil
	}
	return nil, m.commit()
}

// same reports whether there is nothing to do: both names are of one inode.
func (m *renameCall) same() bool { return m.victim == m.n }

func (m *renameCall) release() {
	if m.n != nil {
		m.n.unpin()
	}
	if m.victim != nil {
		m.victim.unpin()
	}
	m.n, m.victim = nil, nil
}

// lockDirs takes ns of both directories, the upper one first, else the lower
// number.
func (m *renameCall) lockDirs(ctx context.Context) (unlock func(), err error) {
	a, b := m.from, m.to
	if a == b {
		a.ns.Lock()
		return a.ns.Unlock, nil
	}
	var aboveB, aboveA bool
	err = m.fs.view(ctx, func(tx *meta.Tx) (err error) {
		if aboveB, err = tx.IsAncestor(a.ino, b.ino); err != nil {
			return err
		}
		aboveA, err = tx.IsAncestor(b.ino, a.ino)
		return err
	})
	if err != nil {
		return nil, staleIsNotExist(err)
	}
	if aboveA || !aboveB && b.ino < a.ino {
		a, b = b, a
	}
	a.ns.Lock()
	b.ns.Lock()
	return func() { b.ns.Unlock(); a.ns.Unlock() }, nil
}

// staleIsNotExist is err as of a directory that was removed.
func staleIsNotExist(err error) error {
	if fsapi.KindOf(err) == fsapi.Stale {
		return fsapi.Wrap(fsapi.NotExist, err, "the directory was removed")
	}
	return err
}

// prepare finds what moves and what is replaced and checks it all, in the
// order of Linux's vfs_rename; flush says that the source must be stored
// before.
func (m *renameCall) prepare(ctx context.Context) (flush bool, err error) {
	fs := m.fs
	if m.n, err = fs.names.pinChildLocked(ctx, m.from, m.fromName); err != nil {
		return false, err
	}
	m.victim, err = fs.names.pinChildLocked(ctx, m.to, m.toName)
	if err != nil && fsapi.KindOf(err) != fsapi.NotExist {
		return false, err
	}
	if err := cmp.Or(m.checkLeases(ctx), m.checkVersioned(ctx)); err != nil {
		return false, err
	}
	switch {
	case m.victim != nil && m.flags&vfs.RenameNoReplace != 0:
		return false, errExist(m.toName)
	case m.victim == nil && m.flags&vfs.RenameExchange != 0:
		return false, err
	}
	if err := m.checkLoop(ctx); err != nil || m.same() {
		return false, err
	}
	if err := m.permit(ctx); err != nil {
		return false, err
	}
	return m.mustFlush()
}

func (n *node) isDir() bool { return n.typ == fsapi.TypeDirectory }

// checkLoop refuses to move a directory below itself, or to replace one above
// the source.
func (m *renameCall) checkLoop(ctx context.Context) error {
	if m.from == m.to {
		return nil
	}
	return m.fs.view(ctx, func(tx *meta.Tx) error {
		if m.n.isDir() {
			if above, err := tx.IsAncestor(m.n.ino, m.to.ino); err != nil || above {
				return cmp.Or(err, fsapi.Errorf(fsapi.Invalid, "%q would move below itself", m.fromName))
			}
		}
		if m.victim != nil && m.victim.isDir() {
			if above, err := tx.IsAncestor(m.victim.ino, m.from.ino); err != nil || above {
				kind := fsapi.NotEmpty
				if m.flags&vfs.RenameExchange != 0 {
					kind = fsapi.Invalid
				}
				return cmp.Or(err, fsapi.Errorf(kind, "%q holds the source", m.toName))
			}
		}
		return nil
	})
}

// permit checks permissions, and between them whether one type may replace the
// other, where Linux does.
func (m *renameCall) permit(ctx context.Context) error {
	fs, c := m.fs, m.c
	if err := fs.mayDelete(ctx, c, m.from, m.n); err != nil {
		return err
	}
	if m.victim != nil {
		if err := fs.mayDelete(ctx, c, m.to, m.victim); err != nil {
			return err
		}
		if err := m.checkTypes(); err != nil {
			return err
		}
	} else if err := fs.checkAccess(ctx, c, m.to, mayWrite|mayExec); err != nil {
		return err
	}
	if m.from == m.to {
		return nil
	}
	// A directory that changes its place has its .. changed.
	if m.n.isDir() {
		if err := fs.checkAccess(ctx, c, m.n, mayWrite); err != nil {
			return err
		}
	}
	if m.flags&vfs.RenameExchange != 0 && m.victim.isDir() {
		return fs.checkAccess(ctx, c, m.victim, mayWrite)
	}
	return nil
}

func (m *renameCall) checkTypes() error {
	if m.victim == nil || m.flags&vfs.RenameExchange != 0 {
		return nil
	}
	switch {
	case m.n.isDir() && !m.victim.isDir():
		return fsapi.Errorf(fsapi.NotDir, "%q is not a directory, but %q is", m.toName, m.fromName)
	case !m.n.isDir() && m.victim.isDir():
		return fsapi.Errorf(fsapi.IsDir, "%q is a directory, but %q is not", m.toName, m.fromName)
	}
	return nil
}

// mustFlush reports whether the source has data that must be stored before it
// replaces another file. The log keeps the order, so that after a crash either
// the old file is there or the new one with its data.
func (m *renameCall) mustFlush() (bool, error) {
	if m.victim == nil || m.flags&vfs.RenameExchange != 0 || m.n.typ != fsapi.TypeRegular {
		return false, nil
	}
	class, err := m.fs.inherited.policyOf(m.fs.ctx, m.n)
	if err != nil || class.Ack == policy.AckAsync {
		return false, err
	}
	m.n.mu.RLock()
	defer m.n.mu.RUnlock()
	return m.n.pending&fSize != 0 || len(m.n.staged) > 0 || m.n.data != nil && !m.n.data.isEmpty() || len(m.n.flushes) > 0, nil
}

// commit makes the move. REQUIRES ns of both directories.
func (m *renameCall) commit() error {
	fs := m.fs
	unlock := m.lockChildren()
	defer unlock()
	if err := m.checkClaims(); err != nil {
		return err
	}
	keep := meta.KeepNone
	if m.victim != nil && m.flags&vfs.RenameExchange == 0 {
		var err error
		if keep, err = fs.keepOf(m.victim); err != nil {
			return err
		}
	}
	var from, to, in, victim *meta.Inode
	seq, err := fs.update(func(tx *meta.Tx) (err error) {
		tx.SetCaller(m.c)
		tx.SetUser(m.c.Uid)
		tx.SetTime(m.at)
		if from, err = tx.Inode(m.from.ino); err != nil {
			return err
		}
		if to, err = tx.Inode(m.to.ino); err != nil {
			return err
		}
		if in, err = m.n.loadForUpdate(tx); err != nil {
			return err
		}
		if m.victim != nil {
			if victim, err = m.victim.loadForUpdate(tx); err != nil {
				return err
			}
		}
		if m.from != m.to {
			fs.names.moveCount.Add(1)
		}
		return tx.Rename(from, m.fromName, in, to, m.toName, victim, m.flags&vfs.RenameExchange != 0, keep)
	})
	if err != nil {
		return err
	}
	m.from.installDir(from, seq)
	m.to.installDir(to, seq)
	m.n.install(in, seq)
	switch {
	case m.victim == nil:
	case m.flags&vfs.RenameExchange != 0:
		m.victim.install(victim, seq)
	default:
		fs.reclaimer.installUnlinked(m.victim, victim, keep, seq)
	}
	m.names()
	m.tell()
	return nil
}

// lockChildren takes ns of what moves and what is replaced. Neither is above
// the other: checkLoop saw to that.
func (m *renameCall) lockChildren() (unlock func()) {
	a, b := m.n, m.victim
	if b == nil {
		a.ns.Lock()
		return a.ns.Unlock
	}
	if b.ino < a.ino {
		a, b = b, a
	}
	a.ns.Lock()
	b.ns.Lock()
	return func() { b.ns.Unlock(); a.ns.Unlock() }
}

// names moves cached names, and forgets what was inherited from the old place.
func (m *renameCall) names() {
	fs := m.fs
	if m.flags&vfs.RenameExchange != 0 {
		fs.names.cacheEntry(m.from, m.fromName, m.victim.ino)
	} else {
		fs.names.uncacheEntry(m.from, m.fromName)
	}
	fs.names.cacheEntry(m.to, m.toName, m.n.ino)
	if m.from == m.to {
		return
	}
	for _, n := range []*node{m.n, m.victim} {
		if n == nil {
			continue
		}
		n.mu.Lock()
		n.policy, n.quota = nil, nil
		n.mu.Unlock()
		if n.isDir() {
			fs.inherited.policies.gen.Add(1)
			fs.admission.quotas.gen.Add(1)
		}
	}
}

// Moves counts how often a file or directory got another parent since the volume
// was opened, or was about to. Who sees two equal counts has missed no move in
// between: those counted before the first can be seen then.
func (fs *FS) Moves() uint64 {
	fs.gate.Lock() // no change is under way
	defer fs.gate.Unlock()
	return fs.names.moveCount.Load()
}

func (m *renameCall) tell() {
	c := fsapi.Change{
		Kind: fsapi.ChangeRename, Ino: m.n.ino, Dir: m.to.ino, Name: m.toName,
		FromDir: m.from.ino, From: m.fromName, Type: m.n.typ, Door: m.c.Door.Name,
	}
	exchange := m.flags&vfs.RenameExchange != 0
	if m.victim != nil && !exchange {
		m.fs.notify(fsapi.Change{Kind: fsapi.ChangeRemove, Ino: m.victim.ino, Dir: m.to.ino, Name: m.toName, Type: m.victim.typ, Door: m.c.Door.Name})
	}
	m.fs.notify(c)
	if exchange {
		c.Ino, c.Type = m.victim.ino, m.victim.typ
		c.Dir, c.Name, c.FromDir, c.From = c.FromDir, c.From, c.Dir, c.Name
		m.fs.notify(c)
	}
}
