package local

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// This file enforces NFSv4 share reservations and delegations (see claim.go). A call that conflicts with another
// client's claim returns a *claimConflict before it changes anything. It releases its locks, because the claim's owner
// may need to write first. retryAfterRecall then fails the call, or waits for the delegation and retries.

// Bounds of the wait for a delegation.
const (
	recallInterval       = time.Second // between repeated recalls; also the longest wait with Cred.NoWait
	defaultRecallTimeout = 90 * time.Second
)

// fileUse describes what a call does to a file.
type fileUse struct {
	access  vfs.OpenFlags // OpenRead, OpenWrite or both; checked against share reservations
	changes bool          // it changes names or attributes, or takes a write lock
	locks   bool          // it takes a lock
}

// conflictsWith reports whether another client must return such a delegation first.
func (u fileUse) conflictsWith(delegation vfs.LockType) bool {
	return u.changes || u.access&vfs.OpenWrite != 0 || delegation == vfs.LockWrite && (u.access != 0 || u.locks)
}

// claimConflict is an error that lists the claims that block a call.
type claimConflict struct {
	denied bool // by share reservations; else delegations are recalled
	claims []blockingClaim
}

// blockingClaim is one claim of a claimConflict.
type blockingClaim struct {
	owner       *claimOwner
	ino         fsapi.Ino
	firstRecall time.Time
	changed     <-chan struct{} // closed when it may have been returned
}

func (*claimConflict) Error() string {
	return "an NFSv4 client has reserved the file or holds its delegation"
}

func (conflict *claimConflict) notifyOwners() {
	for _, w := range conflict.claims {
		w.owner.onConflict(w.ino)
	}
}

// recallLocked marks the selected delegations of n as recalled and returns them as a *claimConflict, or nil if there
// are none. REQUIRES n.mu, and that n has a claim state.
func (t *claimTable) recallLocked(n *node, selected func(*claimGrant) bool) error {
	s := n.claims.Load()
	var list []blockingClaim
	for i := range s.grants {
		g := &s.grants[i]
		if g.Delegation == vfs.LockNone || !selected(g) {
			continue
		}
		if s.lastRecall = t.clock.Now(); g.firstRecall.IsZero() {
			g.firstRecall = s.lastRecall
		}
		list = append(list, blockingClaim{g.owner, n.ino, g.firstRecall, s.changed.Next()})
	}
	if list == nil {
		return nil
	}
	return &claimConflict{claims: list}
}

// checkShareLocked returns a *claimConflict if share reservations deny c the access. REQUIRES n.mu.
func (n *node) checkShareLocked(c *fsapi.Cred, access vfs.OpenFlags) error {
	s := n.claims.Load()
	if s == nil {
		return nil
	}
	var list []blockingClaim
	for _, g := range s.grants {
		if g.Deny&access != 0 && g.owner.client != c.Client {
			list = append(list, blockingClaim{owner: g.owner, ino: n.ino})
		}
	}
	if list == nil {
		return nil
	}
	return &claimConflict{denied: true, claims: list}
}

// checkLocked returns a *claimConflict if claims on n block the use. REQUIRES n.mu.
func (t *claimTable) checkLocked(c *fsapi.Cred, n *node, u fileUse) error {
	if n.claims.Load() == nil {
		return nil
	}
	if err := n.checkShareLocked(c, u.access); err != nil {
		return err
	}
	return t.recallLocked(n, func(g *claimGrant) bool {
		return g.owner.atDoor() != clientAtDoorOf(c) && u.conflictsWith(g.Delegation)
	})
}

// check is checkLocked for a caller that excludes new grants without n.mu (C1 in claim.go). n may be nil.
func (t *claimTable) check(c *fsapi.Cred, n *node, u fileUse) error {
	if n == nil || n.claims.Load() == nil {
		return nil
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return t.checkLocked(c, n, u)
}

// recallNoWait notifies the owners of conflicting claims, for a use that can neither wait nor fail.
func (t *claimTable) recallNoWait(c *fsapi.Cred, n *node, u fileUse) {
	if conflict, ok := errors.AsType[*claimConflict](t.check(c, n, u)); ok {
		conflict.notifyOwners()
	}
}

// recallAllNoWait recalls all delegations, and does not wait.
func (t *claimTable) recallAllNoWait() {
	if t.count.Load() == 0 {
		return
	}
	for _, c := range t.list() {
		if c.Delegation != vfs.LockNone {
			c.owner.onConflict(c.ino)
		}
	}
}

// beginUse blocks until no claim conflicts with a use of n. On success, n is not delegated until the caller calls
// n.endUse. The caller holds no lock. It fails like retryAfterRecall.
func (t *claimTable) beginUse(ctx context.Context, c *fsapi.Cred, n *node, u fileUse) error {
	n.activeUses.Add(1)
	if n.claims.Load() == nil {
		return nil
	}
	if c.Call.Write.IsReplay() { // NFSv4 clients are served only after all replays
		t.recallNoWait(c, n, u)
		return nil
	}
	err := t.retryAfterRecall(ctx, c, func() error { return t.check(c, n, u) })
	if err != nil {
		n.endUse()
	}
	return err
}

// endUse ends a successful beginUse.
func (n *node) endUse() { n.activeUses.Add(-1) }

// retryAfterRecall calls try until it returns no *claimConflict, and waits for recalled delegations in between. It can
// also return vfs.ErrShareDenied, vfs.ErrRecalling, fsapi.Closed or the error of ctx.
func (t *claimTable) retryAfterRecall(ctx context.Context, c *fsapi.Cred, try func() error) error {
	var tick <-chan time.Time // shared by all waits, so that a retry does not restart the interval
	for {
		err := retryWhileAttached(ctx, try)
		conflict, ok := errors.AsType[*claimConflict](err)
		if !ok {
			return err
		}
		if conflict.notifyOwners(); conflict.denied {
			return vfs.ErrShareDenied
		}
		if tick == nil {
			tick = t.clock.After(recallInterval)
		}
		if tick, err = t.awaitReturn(ctx, c, conflict, tick); err != nil {
			return err
		}
	}
}

// awaitReturn blocks until some claim has changed on each conflicting file, not necessarily the recalled one. It
// returns the running timer.
func (t *claimTable) awaitReturn(ctx context.Context, c *fsapi.Cred, conflict *claimConflict, tick <-chan time.Time) (<-chan time.Time, error) {
	for len(conflict.claims) > 0 {
		select {
		case <-conflict.claims[0].changed:
			conflict.claims = conflict.claims[1:]
		case <-tick:
			for _, w := range conflict.claims {
				t.repeatRecall(w)
			}
			if c.NoWait {
				return nil, vfs.ErrRecalling
			}
			tick = t.clock.After(recallInterval)
		case <-t.stop:
			return nil, fsapi.Errorf(fsapi.Closed, "the volume is closed")
		case <-ctx.Done():
			return nil, fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for an NFS client to return its delegation")
		}
	}
	return tick, nil
}

func (c blockingClaim) hasChanged() bool { return chans.IsClosed(c.changed) }

// repeatRecall notifies the owner again, or evicts it after its recall timeout.
func (t *claimTable) repeatRecall(w blockingClaim) {
	switch {
	case w.hasChanged():
	case t.clock.Now().Sub(w.firstRecall) < cmp.Or(w.owner.recallTimeout, defaultRecallTimeout):
		w.owner.onConflict(w.ino)
	case !w.owner.evicting.Swap(true):
		go w.owner.evict()
	}
}

// retryAfterRecalls calls try until neither a directory lease nor a claim blocks it.
func (v *volume) retryAfterRecalls(ctx context.Context, c *fsapi.Cred, try func() error) error {
	return v.claims.retryAfterRecall(ctx, c, func() error { return v.leases.retryAfterRecall(ctx, try) })
}

// merge adds the delegations that err recalls to the conflict. It returns any other error, including a share denial.
func (conflict *claimConflict) merge(err error) error {
	other, ok := errors.AsType[*claimConflict](err)
	if !ok || other.denied {
		return err
	}
	for _, w := range other.claims {
		if !slices.Contains(conflict.claims, w) {
			conflict.claims = append(conflict.claims, w)
		}
	}
	return nil
}

// checkClaims checks every inode that the transaction has changed or truncated, and recalls all conflicting
// delegations at once.
func (m *mutation) checkClaims() error {
	t := &m.fs.claims
	if t.count.Load() == 0 || m.c.Call.Write.IsReplay() {
		return nil
	}
	all := &claimConflict{}
	changes := slices.Clip(m.events)
	for _, u := range m.uses {
		if u.truncated { // the holder of a delegation may have changed the size
			changes = append(changes, fsapi.Change{Kind: fsapi.ChangeContent, Ino: u.ino})
		}
	}
	for _, c := range changes {
		use := fileUse{changes: true}
		if c.Kind == fsapi.ChangeContent {
			use.access = vfs.OpenWrite
		}
		if err := all.merge(t.check(m.c, m.lockedNode(c.Ino), use)); err != nil {
			all.notifyOwners() // their recall timeouts are already running
			return err
		}
	}
	if len(all.claims) == 0 {
		return nil
	}
	return all
}
