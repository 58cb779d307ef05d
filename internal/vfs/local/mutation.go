package local

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/strakefs/strake/internal/backend/meta"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// A mutation is one atomic change of the namespace: a single call, or a Batch. It owns the locks and the caches. The
// rules of each operation are methods of txOp, and are the same for both.
//
//   - M1: every inode that the transaction changes is pinned, and its node.ns held, from before the commit until the
//     caches are updated and the watchers notified. Inodes that it only reads are protected by serializability.
//   - M2: a transaction never waits. If it needs a lock that is taken, or a flush, it is rolled back and restarted with
//     that need met first. Callers declare what they expect to change (willChange), so restarts are rare.
//   - M3: a mutation that changes what descendants inherit, such as a move of a directory, holds volume.gate
//     exclusively. All others hold it shared, and may therefore trust the cached versioning zones.
type mutation struct {
	fs  *FS
	ctx context.Context
	c   *fsapi.Cred

	exclusiveGate bool   // take volume.gate exclusively (M3)
	underQuota    bool   // take admission.commitMu
	foundQuota    bool   // set underQuota for the next attempt
	dryRun        bool   // roll back instead of committing
	submitted     bool   // the last run of the transaction went on to commit, so an error leaves its outcome open
	dropsSave     bool   // a mount's rename leaves no version of its unshown saves at their old keys
	putBytes      int64  // the data that the mutation adds
	afterInstall  func() // if set, called after the caches are updated, with the locks held

	uses  []*inodeUse
	byIno map[fsapi.Ino]*inodeUse // nil while uses is short
	runs  int                     // of the transaction, since the locks were taken

	// The state of the current run of the transaction.
	x                  txOp
	versions           versionTx
	paths              pathCache
	inheritanceChanged bool
	events             []fsapi.Change // for the watchers
	logged             []fsapi.Change // the change feed, which also has the entries of hidden directories

	// Storage that saves a single call all allocations.
	op       vfs.Op
	usesBuf  [inlineUses]*inodeUse
	useBuf   [inlineUses]inodeUse
	eventBuf [4]fsapi.Change
}

const (
	inlineUses = 6
	// maxOptimisticRuns is how often a transaction may lose a conflict before it also locks the inodes that it only
	// reads, such as a busy directory on its paths.
	maxOptimisticRuns = 2
)

// needs is a set of preconditions for changing an inode.
type needs uint8

const (
	needLock    needs = 1 << iota // node.ns is held exclusively
	needFlush                     // the data written before the call is committed
	needQuiesce                   // nothing is dirty, and node.io and node.flushMu are held
	needClone                     // its point-in-time readers have moved to a clone (see stable.go)
	needStaged                    // it has the staged clones that the transaction wants (see versionstage.go)
)

// inodeUse is an inode that a mutation reads or changes.
type inodeUse struct {
	ino         fsapi.Ino
	n           *node // pinned; nil: not cached
	want, have  needs
	lockedEarly bool // node.ns was taken before the transaction began
	deleted     bool // it could not be pinned
	staged      stagedClones
	inodeState
}

// inodeState is what the current run of the transaction has done to an inode.
type inodeState struct {
	in *meta.Inode // nil: not read

	// As first read.
	storedChange uint64 // in the snapshot of the transaction
	change       uint64 // with the unflushed changes
	parent       fsapi.Ino
	name         string
	nlink        uint32

	created, attrsSet, atimeSet, overwritten bool
	stagedTaken                              int             // how many of its staged clones have been asked for
	truncated                                bool            // even to the size that it had
	shrunk                                   bool            // truncated to a smaller size
	madeCurrent                              bool            // it has become the current S3 version of a key
	replaced                                 bool            // another inode has taken one of its names
	keep                                     meta.UnlinkMode // if it has lost its last link
	trash                                    trashCharge     // if it has gone to the trash
}

// isChanged relies on package meta advancing Change whenever it stores an inode.
func (u *inodeUse) isChanged() bool { return u.in != nil && (u.created || u.in.Change != u.change) }

// cacheIsCurrent reports whether the node's entries and ACLs are those that the transaction would read.
func (u *inodeUse) cacheIsCurrent() bool { return u != nil && u.lockedEarly && !u.isChanged() }

// errRestart rolls back a transaction whose needs are not met (M2).
var errRestart = errors.New("the transaction needs more locks or a flush")

// newMutation begins a mutation, which the caller must close. kind is that of a single call.
func (fs *FS) newMutation(ctx context.Context, c *fsapi.Cred, kind vfs.OpKind) *mutation {
	m, ok := fs.names.mutations.Get().(*mutation)
	if !ok {
		m = new(mutation)
	}
	m.fs, m.ctx, m.c, m.op.Kind = fs, ctx, c, kind
	m.uses, m.events, m.logged = m.usesBuf[:0], m.eventBuf[:0:2], m.eventBuf[2:2]
	return m
}

// close unpins the nodes and recycles m.
func (m *mutation) close() {
	for _, u := range m.uses {
		u.staged.release()
		if u.n != nil {
			u.n.unpin()
			if u.keep == meta.UnlinkToTrash && !u.n.isDir() { // unlikely to be used again
				m.fs.names.nodes.evictIfUnpinned(u.n)
			}
		}
	}
	pool := &m.fs.names.mutations
	*m = mutation{}
	pool.Put(m)
}

// findUse returns the record of an inode, or nil.
func (m *mutation) findUse(ino fsapi.Ino) *inodeUse {
	if m.byIno != nil {
		return m.byIno[ino]
	}
	for _, u := range m.uses {
		if u.ino == ino {
			return u
		}
	}
	return nil
}

// use returns the record of an inode, which it adds if there is none.
func (m *mutation) use(ino fsapi.Ino) *inodeUse {
	u := m.findUse(ino)
	switch {
	case u != nil:
		return u
	case len(m.uses) < inlineUses:
		u = &m.useBuf[len(m.uses)]
	default:
		if m.byIno == nil {
			m.byIno = map[fsapi.Ino]*inodeUse{}
			for _, u := range m.uses {
				m.byIno[u.ino] = u
			}
		}
		u = new(inodeUse)
		m.byIno[ino] = u
	}
	u.ino, m.uses = ino, append(m.uses, u)
	return u
}

// pin keeps n cached until the mutation is closed.
func (m *mutation) pin(n *node) *inodeUse {
	u := m.use(n.ino)
	if u.n == nil {
		n.pin()
		u.n = n
	}
	return u
}

// willChange declares, before run, the nodes that the transaction is expected to change. It ignores nil.
func (m *mutation) willChange(nodes ...*node) {
	for _, n := range nodes {
		if n != nil {
			m.pin(n).want |= needLock
		}
	}
}

// guessChild returns the node that an entry of d has before the locks are taken, or nil. m keeps it pinned.
func (m *mutation) guessChild(d *node, name string) (n *node, err error) {
	if ino, ok := d.cachedEntry(name); ok {
		n, err = m.fs.names.pinNode(m.ctx, ino)
	} else if !d.entriesComplete() {
		n, err = m.fs.names.pinChild(m.ctx, d, name)
	}
	if n != nil {
		m.pin(n)
		n.unpin()
	} else if k := fsapi.KindOf(err); k == fsapi.NotExist || k == fsapi.Stale {
		err = nil
	}
	return n, err
}

// run commits apply, which may be called several times. It recalls the directory leases and delegations that are in
// the way, so the caller must hold no lock of a node.
func (m *mutation) run(apply func(x *txOp) error) error {
	return m.fs.retryAfterRecalls(m.ctx, m.c, func() error { return m.runWithoutRecalls(apply) })
}

// runWithoutRecalls is run that fails if a lease or delegation is in the way.
func (m *mutation) runWithoutRecalls(apply func(x *txOp) error) error {
	for droppedOrphans := false; ; {
		switch err := m.fs.awaitStorage(m.ctx, writeCall, func(ctx context.Context) error { return m.attempt(ctx, apply) }); {
		case err == nil:
			return nil
		case errors.Is(err, errRestart):
		case fsapi.KindOf(err) == fsapi.Quota && !droppedOrphans: // closed files without links may still count
			m.fs.reclaimer.orphans.dropAll(&m.fs.reclaimer)
			droppedOrphans = true
		case fsapi.KindOf(err) == fsapi.Quota && purgeTrashForInodes(m):
		default:
			return err
		}
	}
}

// attempt meets the needs that are known so far, in lock order, and runs the transaction.
func (m *mutation) attempt(ctx context.Context, apply func(x *txOp) error) error {
	fs := m.fs
	slices.SortFunc(m.uses, func(a, b *inodeUse) int { return cmp.Compare(a.ino, b.ino) })
	m.submitted = false
	defer m.unlockNodes()
	for _, u := range m.uses {
		if err := m.pinAndFlush(ctx, u); err != nil {
			return err
		}
		if err := m.stageClones(u); err != nil {
			return err
		}
	}
	exclusive := m.exclusiveGate
	if exclusive {
		fs.gate.Lock()
		defer fs.gate.Unlock()
	} else {
		fs.gate.RLock()
		defer fs.gate.RUnlock()
	}
	if m.underQuota {
		fs.admission.commitMu.Lock()
		defer fs.admission.commitMu.Unlock()
	}
	for _, u := range m.uses {
		if u.want&needLock != 0 {
			u.n.ns.Lock()
			u.have, u.lockedEarly = u.have|needLock, true
		}
		if u.want&needClone != 0 {
			fs.cloneForReaders(u.n, m.putBytes)
			u.have |= needClone
		}
	}
	m.runs = 0
	seq, err := fs.update(func(tx *meta.Tx) error { return m.transact(tx, apply) })
	if err != nil {
		m.exclusiveGate = exclusive || m.inheritanceChanged
		m.underQuota = m.underQuota || m.foundQuota
		if m.submitted && fs.isDelay(err) {
			return finalError{err}
		}
		return err
	}
	m.publish(seq)
	return nil
}

// pinAndFlush meets those needs of an inode that may wait for the drives.
func (m *mutation) pinAndFlush(ctx context.Context, u *inodeUse) (err error) {
	if u.want != 0 && u.n == nil {
		if u.n, err = m.fs.names.pinNode(m.ctx, u.ino); fsapi.KindOf(err) == fsapi.Stale {
			u.want, u.deleted = 0, true
		} else if err != nil {
			return err
		}
	}
	switch {
	case u.want&needQuiesce != 0:
		u.n.io.Lock()
		err = m.fs.syncOtherSessionLocked(ctx, u.n, m.c.Call.Session)
		if err == nil && u.n.hasUncommittedData() {
			err = flushInterruptibly(ctx, &m.fs.writeback, u.n)
		}
		if err != nil {
			u.n.io.Unlock()
			return err
		}
		u.n.flushMu.Lock()
		u.have |= needQuiesce | needFlush
		return m.fs.writeback.flushNodeLocked(u.n)
	case u.want&needFlush != 0:
		u.have |= needFlush
		return flushInterruptibly(ctx, &m.fs.writeback, u.n)
	}
	return nil
}

func (m *mutation) unlockNodes() {
	for _, u := range m.uses {
		if u.have&needLock != 0 {
			u.n.ns.Unlock()
		}
		if u.have&needQuiesce != 0 {
			u.n.flushMu.Unlock()
			u.n.io.Unlock()
		}
		u.have, u.lockedEarly = 0, false
	}
}

// tryLock takes node.ns during the transaction. If it returns false, the transaction will be restarted: it never tries
// again, because the caller has gone on without the lock.
func (u *inodeUse) tryLock() bool {
	if u.want&needLock == 0 && u.n != nil && u.n.ns.TryLock() {
		u.have |= needLock
	}
	u.want |= needLock
	return u.have&needLock != 0
}

// tryQuiesce quiesces a clean and idle file during the transaction. For any other, the transaction will be restarted.
// That includes a file flushed since the snapshot: the engine detects no conflict if the transaction writes nothing.
func (u *inodeUse) tryQuiesce(session fsapi.SessionID) {
	n := u.n
	if u.want |= needQuiesce; u.have&needQuiesce != 0 || n == nil || !n.io.TryLock() {
		return
	}
	if n.flushMu.TryLock() {
		n.mu.RLock()
		clean := !n.dirtyLocked() && !n.hasUncommittedDataLocked() && !n.ownedByOtherLocked(session) && n.in.Change <= u.storedChange
		n.mu.RUnlock()
		if clean {
			u.have |= needQuiesce | needFlush
			return
		}
		n.flushMu.Unlock()
	}
	n.io.Unlock()
}

// transact is one run of the transaction.
func (m *mutation) transact(tx *meta.Tx, apply func(x *txOp) error) error {
	for _, u := range m.uses {
		u.inodeState = inodeState{}
	}
	m.runs, m.submitted = m.runs+1, false
	m.x = txOp{m: m, tx: tx, c: m.c, op: &m.op, versions: &m.versions}
	m.versions = versionTx{txOp: &m.x, role: m.c.Door.Role}
	m.paths, m.inheritanceChanged, m.events = pathCache{}, false, m.events[:0]
	tx.SetCaller(m.c)
	tx.SetUser(m.c)
	meta.SetReservations(tx, m.fs.leases.reserved.binding(m.ctx))

	leaseSeq := m.fs.leases.endSeq.Load()
	err := apply(&m.x)
	if err == nil {
		err = m.versions.applyDefaultRetention()
	}
	if err == nil {
		err = m.x.passOnExclusiveMarks()
	}
	// These come first: an error may rest on a leased inode, or on a file that has not been flushed.
	needsErr := m.checkNeeds(err == nil)
	if err := cmp.Or(m.checkLeases(leaseSeq), needsErr, err); err != nil {
		return err
	}
	if err := m.checkDisks(); err != nil {
		return err
	}
	if err := m.checkClaims(); err != nil || m.dryRun {
		return cmp.Or(err, errRollback)
	}
	m.lingerReplaced()
	m.logged, m.submitted = append(m.logged[:0], tx.Changes()...), true
	return nil
}

// checkNeeds returns errRestart unless M1, M3 and all that the operations have requested hold.
func (m *mutation) checkNeeds(commits bool) (err error) {
	for _, u := range m.uses {
		if u.in == nil || u.created {
			continue
		}
		if commits && (u.isChanged() || u.truncated || m.runs > maxOptimisticRuns && u.in.Nlink > 0) {
			if u.tryLock() && u.overwritten && !m.dryRun && u.n.hasStableReaders() {
				u.want |= needClone
			}
		}
		m.inheritanceChanged = m.inheritanceChanged || m.movesDirectory(u)
		if u.want&^u.have != 0 {
			if u.deleted {
				return errGone(u.ino)
			}
			err = errRestart
		}
	}
	if m.inheritanceChanged && !m.exclusiveGate {
		return errRestart
	}
	return err
}

// movesDirectory reports whether u is a directory whose descendants now inherit from elsewhere.
func (m *mutation) movesDirectory(u *inodeUse) bool {
	switch in := u.in; {
	case in.Type != fsapi.TypeDirectory || in.Nlink == 0:
	case in.Parent != u.parent || u.nlink == 0:
		return true
	case in.Name != u.name: // within a versioned bucket, zones depend on names
		z, err := m.versions.zoneOf(in)
		return err != nil || z.bucket != nil
	}
	return false
}

// mutateInode runs a single call that changes only n.
func (fs *FS) mutateInode(ctx context.Context, c *fsapi.Cred, n *node, apply func(x *txOp, in *meta.Inode) error) error {
	m := fs.newMutation(ctx, c, vfs.OpSetattr)
	defer m.close()
	m.willChange(n)
	return m.run(func(x *txOp) error {
		in, err := x.loadInode(n.ino)
		if err != nil {
			return err
		}
		return apply(x, in)
	})
}
