package local

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/clock"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// This file grants NFSv4 share reservations and delegations, together called claims (vfs.Claim). claimwait.go enforces
// them on other callers.
//
//   - C1: a grant holds gate and node.ns shared, LockTable.mu and node.mu. A call that may conflict with a claim either checks
//     under one of these locks, held exclusively, or runs between beginUse and endUse. So no grant slips in after a check.
//   - C2: a delegation belongs to a client at one door. A client that mounts two nodes has two caches, so its calls
//     through the other door recall the delegation. Share reservations restrict only other clients.

// redelegateAfter is how long a file is not delegated after a recall. It exceeds the retry delay of the conflicting client.
const redelegateAfter = 30 * time.Second

// claimOwner is an NFSv4 client that can hold claims.
type claimOwner struct {
	client        fsapi.ClientID
	session       fsapi.SessionID // of its door; 0: the door is in this process
	recallTimeout time.Duration   // the client is evicted if it ignores a recall for this long
	onConflict    func(fsapi.Ino) // notifies its door; must not block
	evict         func()          // runs once, in its own goroutine, after recallTimeout; leads to releaseOwner

	evicting atomic.Bool
	released bool // it gets no more claims; guarded by claimTable.mu
}

// clientAtDoor identifies one cache of an NFSv4 client (C2).
type clientAtDoor struct {
	client  fsapi.ClientID
	session fsapi.SessionID
}

func clientAtDoorOf(c *fsapi.Cred) clientAtDoor { return clientAtDoor{c.Client, c.Call.Session} }

func (owner *claimOwner) atDoor() clientAtDoor { return clientAtDoor{owner.client, owner.session} }

// claimTable indexes the claims of a volume by owner. Each claim pins its node, whose claimState lists it too. Safe for
// concurrent use.
type claimTable struct {
	clock clock.Clock
	stop  <-chan struct{} // closed with the volume
	count atomic.Int64

	lastDrain atomic.Pointer[time.Time] // of the last HeldClaim.Recall; nil: there was none

	mu      sync.Mutex
	byOwner map[*claimOwner]map[fsapi.Ino]*node // guarded by mu
}

// isDraining reports whether the volume is being drained of delegations.
func (t *claimTable) isDraining(now time.Time) bool {
	at := t.lastDrain.Load()
	return at != nil && now.Sub(*at).Abs() < redelegateAfter
}

// claimState holds the claims and opens of NFSv4 clients on one file. Guarded by node.mu.
type claimState struct {
	grants     []claimGrant
	opens      map[clientAtDoor]openCount
	lastRecall time.Time       // when a delegation was last recalled
	changed    chans.Broadcast // notified when a grant changes
}

// claimGrant is one owner's claim on a file.
type claimGrant struct {
	vfs.Claim
	owner       *claimOwner
	firstRecall time.Time // when its delegation was first recalled; zero: never
}

// openCount counts handles by access mode.
type openCount struct{ read, write int32 }

func (o *openCount) add(access vfs.OpenFlags, n int32) {
	if access&vfs.OpenRead != 0 {
		o.read += n
	}
	if access&vfs.OpenWrite != 0 {
		o.write += n
	}
}

func (o openCount) access() (access vfs.OpenFlags) {
	if o.read > 0 {
		access |= vfs.OpenRead
	}
	if o.write > 0 {
		access |= vfs.OpenWrite
	}
	return access
}

// shareAccess reduces open flags to OpenRead and OpenWrite. The server's own scans count as no access.
func shareAccess(flags vfs.OpenFlags) (access vfs.OpenFlags) {
	if flags&(vfs.OpenRead|vfs.OpenExec) != 0 && flags&vfs.OpenScan == 0 {
		access |= vfs.OpenRead
	}
	if flags&(vfs.OpenWrite|vfs.OpenTrunc) != 0 {
		access |= vfs.OpenWrite
	}
	return access
}

// claimStateLocked returns n's claim state, creating it if needed. REQUIRES n.mu.
func (n *node) claimStateLocked() *claimState {
	s := n.claims.Load()
	if s == nil {
		s = &claimState{}
		n.claims.Store(s)
	}
	return s
}

// countOpenLocked counts the handle as opened (1) or closed (-1). REQUIRES f.n.mu.
func (f *file) countOpenLocked(step int32) {
	access := shareAccess(f.flags)
	f.n.handles.add(access, step)
	if f.cred.Client == 0 || access == 0 {
		return
	}
	s, p := f.n.claimStateLocked(), clientAtDoorOf(&f.cred)
	if s.opens == nil {
		s.opens = map[clientAtDoor]openCount{}
	}
	own := s.opens[p]
	own.add(access, step)
	if s.opens[p] = own; own == (openCount{}) {
		delete(s.opens, p)
	}
	if len(s.opens) == 0 {
		s.opens = nil // the node may stay in memory for long
	}
}

// otherAccessLocked returns the access modes of all handles except those that own selects. REQUIRES n.mu, and that n
// has a claim state.
func (n *node) otherAccessLocked(own func(clientAtDoor) bool) vfs.OpenFlags {
	others := n.handles
	for p, o := range n.claims.Load().opens {
		if own(p) {
			others.read, others.write = others.read-o.read, others.write-o.write
		}
	}
	return others.access()
}

func (s *claimState) grantIndex(owner *claimOwner) int {
	return slices.IndexFunc(s.grants, func(g claimGrant) bool { return g.owner == owner })
}

func (s *claimState) claimOf(owner *claimOwner) vfs.Claim {
	if i := s.grantIndex(owner); i >= 0 {
		return s.grants[i].Claim
	}
	return vfs.Claim{}
}

// isUpgrade reports whether c denies or delegates more than old.
func isUpgrade(c, old vfs.Claim) bool { return c.Deny&^old.Deny != 0 || c.Delegation > old.Delegation }

// claimRequest is one attempt to acquire or upgrade a claim.
type claimRequest struct {
	vfs.Claim
	fs      *FS
	client  *clientHandle
	owner   *claimOwner // of client
	n       *node
	reclaim bool

	contested bool // a reclaimed delegation conflicts with other users, and is recalled at once
}

// Claim implements vfs.NFSClient.
func (h *clientHandle) Claim(ctx context.Context, ino fsapi.Ino, c vfs.Claim, reclaim bool) error {
	fs, owner := h.table.fs, &h.owner
	if c.Deny&^(vfs.OpenRead|vfs.OpenWrite) != 0 || c.Delegation > vfs.LockWrite {
		return fsapi.Errorf(fsapi.Invalid, "claim that denies %#x, with a delegation of type %d", uint32(c.Deny), c.Delegation)
	}
	switch {
	case fs.claims.tryDowngrade(owner, ino, c):
		return nil
	case ino >= fsapi.FirstVirtualIno && c.Delegation != vfs.LockNone:
		return errCannotDelegate(ino, "it is a virtual or snapshot file")
	case ino >= fsapi.FirstVirtualIno:
		fs.locks.mu.Lock()
		defer fs.locks.mu.Unlock()
		return h.checkUpgradeLocked(ino, reclaim) // the file is read-only, and no client may deny others a snapshot
	}
	n, err := fs.names.recallLeaseAndPin(ctx, ino)
	if err != nil {
		return err
	}
	defer n.unpin()
	if n.typ != fsapi.TypeRegular {
		return fsapi.Errorf(fsapi.Invalid, "inode %d is not a regular file", ino)
	}
	return (&claimRequest{Claim: c, fs: fs, client: h, owner: owner, n: n, reclaim: reclaim}).acquire(ctx)
}

func errCannotDelegate(ino fsapi.Ino, why string) error {
	return fsapi.Errorf(fsapi.WouldBlock, "inode %d cannot be delegated: %s", ino, why)
}

func (r *claimRequest) acquire(ctx context.Context) error {
	old, err := r.tryGrant()
	if errors.Is(err, errOtherSession) { // that session must not replay its writes under the delegation (see sessions.go)
		if err := r.fs.syncOtherSession(ctx, r.n, r.owner.session); err != nil {
			return err
		}
		if old, err = r.tryGrant(); errors.Is(err, errOtherSession) {
			return errCannotDelegate(r.n.ino, "others write it")
		}
	}
	if conflict, ok := errors.AsType[*claimConflict](err); ok {
		conflict.notifyOwners()
		return vfs.ErrRecalling
	}
	if err != nil {
		return err
	}
	if r.contested {
		r.owner.onConflict(r.n.ino)
	}
	if r.Deny&^old.Deny&vfs.OpenRead != 0 && !r.reclaim { // mounts open small files from their caches until they are invalidated
		r.fs.notify(fsapi.Change{Kind: fsapi.ChangeAttr, Ino: r.n.ino, Type: fsapi.TypeRegular})
	}
	return nil
}

// tryGrant grants the claim and returns the one that it replaces. It returns errOtherSession or a *claimConflict if a
// later attempt may succeed.
func (r *claimRequest) tryGrant() (old vfs.Claim, err error) {
	fs, n := r.fs, r.n
	fs.gate.RLock()
	defer fs.gate.RUnlock()
	n.ns.RLock()
	defer n.ns.RUnlock()
	fs.locks.mu.Lock()
	defer fs.locks.mu.Unlock()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.gone {
		return old, errGone(n.ino)
	}
	old = n.claimStateLocked().claimOf(r.owner)
	if err := r.client.checkUpgradeLocked(n.ino, r.reclaim); err != nil {
		return old, err
	}
	if r.reclaim && !r.client.resumed && r.Delegation > old.Delegation && n.attrLocked().Ctime.After(r.client.entry.lostAt) {
		return old, errCannotDelegate(n.ino, "it was changed while the client was disconnected")
	}
	if err := r.checkDenyLocked(r.Deny &^ old.Deny); err != nil {
		return old, err
	}
	if r.Delegation > old.Delegation {
		if err := r.checkDelegationLocked(); err != nil {
			return old, err
		}
	}
	fs.dirty.addLocked(n)
	return old, fs.claims.putLocked(r.owner, n, r.Claim)
}

// checkDenyLocked checks new deny bits against the opens and delegations of other clients. REQUIRES the locks of C1.
func (r *claimRequest) checkDenyLocked(deny vfs.OpenFlags) error {
	if deny == 0 {
		return nil
	}
	if deny&r.n.otherAccessLocked(r.sameClient) != 0 && !r.reclaim {
		return vfs.ErrShareDenied
	}
	// The holder of a delegation opens the file without telling the server.
	return r.fs.claims.recallLocked(r.n, func(g *claimGrant) bool {
		return g.owner.client != r.owner.client && (g.Delegation == vfs.LockWrite || g.Delegation == vfs.LockRead && deny&vfs.OpenRead != 0)
	})
}

func (r *claimRequest) sameClient(p clientAtDoor) bool { return p.client == r.owner.client }

// sameCache reports whether p cannot make the requester's cache stale (C2). A reclaiming client may still have files
// open at the door that it has left.
func (r *claimRequest) sameCache(p clientAtDoor) bool {
	return p == r.owner.atDoor() || r.reclaim && r.sameClient(p)
}

// checkDelegationLocked checks a new delegation. REQUIRES the locks of C1.
func (r *claimRequest) checkDelegationLocked() error {
	n, s := r.n, r.n.claims.Load()
	others, exclusive := n.otherAccessLocked(r.sameCache), r.Delegation == vfs.LockWrite
	claimed := slices.ContainsFunc(s.grants, func(g claimGrant) bool {
		return !r.sameCache(g.owner.atDoor()) && (exclusive || g.Delegation == vfs.LockWrite || g.Deny&vfs.OpenRead != 0)
	})
	used := others&vfs.OpenWrite != 0 || exclusive && others != 0 || r.lockedByOthers()
	switch {
	case r.reclaim && !claimed: // the client has it already, and may have to write before it gives it back
		r.contested = used || r.fs.servedSnapshot.Load() != 0
	case claimed || used:
		return errCannotDelegate(n.ino, "others use it")
	case n.activeUses.Load() > 0:
		return errCannotDelegate(n.ino, "it is being changed")
	case r.fs.readOnly(), r.fs.claims.isDraining(r.fs.now()):
		return errCannotDelegate(n.ino, "the volume is read-only or moves")
	case n.in.Nlink == 0:
		return errCannotDelegate(n.ino, "it has no name")
	case r.fs.now().Sub(s.lastRecall).Abs() < redelegateAfter, slices.ContainsFunc(s.grants, func(g claimGrant) bool { return !g.firstRecall.IsZero() }):
		return errCannotDelegate(n.ino, "it was recalled a moment ago")
	case n.ownedByOtherLocked(r.owner.session):
		return errOtherSession
	}
	return nil
}

// lockedByOthers detects conflicting locks that the open counts miss: an flock needs no access mode, and a POSIX lock
// outlives its handle. REQUIRES the locks of C1.
func (r *claimRequest) lockedByOthers() bool {
	il := r.fs.locks.inodes[r.n.ino]
	if il == nil {
		return false
	}
	conflicts := func(l vfs.Lock) bool { return l.Type == vfs.LockWrite || r.Delegation == vfs.LockWrite }
	if slices.ContainsFunc(il.flock, func(l flock) bool { return conflicts(l.Lock) && !r.sameCache(clientAtDoorOf(&l.handle.cred)) }) {
		return true
	}
	_, open := r.n.claims.Load().opens[r.owner.atDoor()] // a door keeps open what its client has locked
	return !open && !r.reclaim && slices.ContainsFunc(il.posix, conflicts)
}

// putLocked sets the owner's claim on n; the zero Claim removes it. REQUIRES n.mu.
func (t *claimTable) putLocked(owner *claimOwner, n *node, c vfs.Claim) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := n.claimStateLocked()
	i, none := s.grantIndex(owner), c == vfs.Claim{}
	switch {
	case i < 0 && none:
		return nil
	case owner.released && isUpgrade(c, s.claimOf(owner)):
		return fsapi.Errorf(fsapi.Stale, "the client is no longer enrolled in this volume")
	case i < 0:
		if t.byOwner[owner] == nil {
			t.byOwner[owner] = map[fsapi.Ino]*node{}
		}
		n.pin()
		t.count.Add(1)
		t.byOwner[owner][n.ino], s.grants = n, append(s.grants, claimGrant{Claim: c, owner: owner})
		return nil
	case none:
		s.grants = slices.Delete(s.grants, i, i+1)
		if delete(t.byOwner[owner], n.ino); len(t.byOwner[owner]) == 0 {
			delete(t.byOwner, owner)
		}
		t.count.Add(-1)
		n.unpin()
	default:
		if c.Delegation < s.grants[i].Delegation {
			s.grants[i].firstRecall = time.Time{}
		}
		s.grants[i].Claim = c
	}
	s.changed.Notify()
	return nil
}

// tryDowngrade replaces a claim unless c is an upgrade. It also works on a deleted file and in a frozen volume.
func (t *claimTable) tryDowngrade(owner *claimOwner, ino fsapi.Ino, c vfs.Claim) (done bool) {
	t.mu.Lock()
	n := t.byOwner[owner][ino]
	t.mu.Unlock()
	if n == nil {
		return c == vfs.Claim{}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return !isUpgrade(c, n.claimStateLocked().claimOf(owner)) && t.putLocked(owner, n, c) == nil
}

// releaseOwner releases all claims of an owner and refuses it new ones. It is idempotent. The caller holds no node.mu.
func (t *claimTable) releaseOwner(owner *claimOwner) {
	t.mu.Lock()
	owner.released = true
	inos := slices.Collect(maps.Keys(t.byOwner[owner]))
	t.mu.Unlock()
	for _, ino := range inos {
		t.tryDowngrade(owner, ino, vfs.Claim{})
	}
}

// claimEntry is a claim with its file and owner.
type claimEntry struct {
	vfs.Claim
	ino   fsapi.Ino
	owner *claimOwner
}

// list returns all claims, in no particular order.
func (t *claimTable) list() (list []claimEntry) {
	nodes := map[*node]bool{}
	t.mu.Lock()
	for _, held := range t.byOwner {
		for _, n := range held {
			nodes[n] = true
		}
	}
	t.mu.Unlock()
	for n := range nodes {
		n.mu.RLock()
		for _, g := range n.claims.Load().grants {
			list = append(list, claimEntry{g.Claim, n.ino, g.owner})
		}
		n.mu.RUnlock()
	}
	return list
}
