package local

import (
	"github.com/strakefs/strake/internal/backend/kv"
	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// publish updates the caches after the commit, and notifies the watchers. Lookups of cached entries take no lock, so
// the changed entries are dropped first, and cached again only when their inodes are current.
func (m *mutation) publish(seq kv.Seq) {
	fs := m.fs
	for i := range m.logged {
		c := &m.logged[i]
		if d := m.lockedNode(c.Dir); d != nil && c.Kind != fsapi.ChangeCreate {
			fs.names.uncacheEntry(d, c.Name)
		}
		if d := m.lockedNode(c.FromDir); d != nil {
			fs.names.uncacheEntry(d, c.From)
		}
	}
	for _, u := range m.uses {
		if u.created {
			m.installCreated(u, seq)
		} else if u.isChanged() {
			m.installChanged(u, seq)
		}
		if u.trash.bounds != nil {
			fs.trashTrimmer.deleted(u)
		}
	}
	if m.inheritanceChanged {
		fs.VolumeChanged()
	}
	for i := range m.logged {
		m.cacheEntry(&m.logged[i], i == len(m.logged)-1)
	}
	if m.afterInstall != nil {
		m.afterInstall()
	}
	for _, c := range m.events {
		if u := m.findUse(c.Ino); u == nil || !u.created || u.in.Size > 0 { // what is written later needs its own fsync
			fs.arrivals.note(&c)
		}
		fs.notify(c)
	}
}

// lockedNode returns the node of an inode whose ns the mutation holds, or nil.
func (m *mutation) lockedNode(ino fsapi.Ino) *node {
	if u := m.findUse(ino); u != nil && u.have&needLock != 0 {
		return u.n
	}
	return nil
}

// cacheEntry caches the entry that c has added, unless a later change of the transaction has removed it.
func (m *mutation) cacheEntry(c *fsapi.Change, isLast bool) {
	d := m.lockedNode(c.Dir)
	if d == nil || c.Kind != fsapi.ChangeCreate && c.Kind != fsapi.ChangeRename {
		return
	}
	switch in := m.findUse(c.Ino).in; {
	case isLast || in.Nlink > 0 && in.Parent == c.Dir && in.Name == c.Name:
		m.fs.names.cacheEntry(d, c.Name, c.Ino)
	case in.Nlink > 1: // it may be another hard link: leave it to the next lookup
		d.mu.Lock()
		d.entriesCompleteAt = 0
		d.mu.Unlock()
	}
}

// installCreated caches a new inode if its directory is locked, so that nobody can have removed it since the commit.
func (m *mutation) installCreated(u *inodeUse, seq kv.Seq) {
	in, d := u.in, m.lockedNode(u.in.Parent)
	if in.Nlink == 0 {
		m.fs.reclaimer.wakeReclaim()
	}
	if in.Nlink == 0 || d == nil {
		return
	}
	n := m.fs.names.nodes.addCommitted(in, seq)
	u.n = n
	d.mu.RLock()
	policy, quota := d.policy, d.quota
	d.mu.RUnlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.in.Change != in.Change { // found by its number, and changed already
		return
	}
	if in.Flags&meta.HasPolicy == 0 && (n.isDir() || in.Nlink == 1) {
		n.policy, n.quota = policy, quota
	}
	if n.isDir() && n.entries == nil && u.tryLock() {
		n.entries, n.entriesCompleteAt = map[string]fsapi.Ino{}, in.Change
	}
}

// installChanged updates the node of an inode that existed before, and drops what it has cached of the old state.
func (m *mutation) installChanged(u *inodeUse, seq kv.Seq) {
	n, in := u.n, u.in
	n.mu.Lock()
	defer n.mu.Unlock()
	if in.Nlink == 0 && u.nlink > 0 {
		n.zone.Store(nil)
		if u.keep == meta.UnlinkDelete && n.opens == 0 {
			m.fs.writeback.markDeletedLocked(n)
			if in.Used > 0 || in.Flags != 0 {
				m.fs.reclaimer.wakeReclaim()
			}
			return
		}
		if u.keep == meta.UnlinkToOrphan && n.opens == 0 && !n.gone && !m.fs.reclaiming.Load() { // closed since chooseKeep
			m.fs.writeback.markDeletedLocked(n)
			m.fs.reclaimer.orphans.add(&m.fs.reclaimer, n.ino)
			return
		}
	}
	if u.overwritten || u.madeCurrent {
		n.versionSeq.Add(1)
	}
	if u.overwritten {
		m.fs.writeback.supersedeLossLocked(n, 0, fsapi.MaxFileSize)
	}
	if u.atimeSet {
		n.in.Atime, n.dirtyAttrs = in.Atime, n.dirtyAttrs&^attrAtime
	}
	if n.isDir() && !u.attrsSet && m.onlyCreates() {
		if n.seq != n.grownTo {
			n.grownFrom = n.seq
		}
		n.grownTo = seq
	}
	complete := n.entriesCompleteLocked()
	if n.installLocked(in, seq); complete {
		n.entriesCompleteAt = n.in.Change
	}
	if u.attrsSet {
		n.acl = nil
		n.noCapability.Store(false)
		if in.Flags&meta.HasPolicy != 0 { // it may come from a replaced file: see finishReplace
			n.policy = nil
		}
	}
	if u.have&needQuiesce != 0 {
		n.extents.clear()
	}
	if !n.isDir() && in.Nlink > 0 && (in.Parent != u.parent || in.Nlink > 1 || u.nlink != 1) {
		n.policy, n.quota = nil, nil
	}
}

// onlyCreates reports whether the transaction is the creation of one name.
func (m *mutation) onlyCreates() bool {
	return m.op.Kind == vfs.OpMknod && len(m.logged) == 1 && m.logged[0].Kind == fsapi.ChangeCreate
}
