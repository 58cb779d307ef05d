package local

import (
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// lockReservation blocks new POSIX locks, share reservations and delegations during a grace period, so that their former owners can
// reclaim them. NLM has one for all its clients, and each NFSv4 client has its own. Reclaims bypass all of them.
type lockReservation struct {
	inodes map[fsapi.Ino]bool // nil: all
}

// isReserved reports whether an inode is reserved. REQUIRES t.mu.
func (t *LockTable) isReserved(ino fsapi.Ino) bool {
	for r := range t.reservations {
		if r.inodes == nil || r.inodes[ino] {
			return true
		}
	}
	return false
}

// blockedByGrace reports whether l is a new lock on a reserved inode. REQUIRES t.mu.
func (t *LockTable) blockedByGrace(il *inodeLocks, l *vfs.Lock) bool {
	return len(t.reservations) > 0 && !l.Reclaim && l.Type != vfs.LockNone && t.isReserved(il.ino) &&
		(l.OfBothKinds() || !l.Flock && !il.alreadyHeld(l))
}

// alreadyHeld reports whether a POSIX lock adds nothing to what its owner has. A grace period may begin while others hold locks, and
// programs do not expect that making one shared can fail. REQUIRES LockTable.mu.
func (il *inodeLocks) alreadyHeld(l *vfs.Lock) bool {
	missing := vfs.Spans{{Start: l.Start, End: l.End}}
	for i := range il.posix {
		if h := &il.posix[i]; h.Owner == l.Owner && h.Type >= l.Type && overlaps(h, l) {
			missing = missing.Without(vfs.Span{Start: h.Start, End: h.End})
		}
	}
	return len(missing) == 0
}

// reserveLocked adds a reservation. REQUIRES t.mu.
func (t *LockTable) reserveLocked(inodes map[fsapi.Ino]bool) *lockReservation {
	r := &lockReservation{inodes}
	t.reservations[r] = struct{}{}
	return r
}

// unreserveLocked ends a reservation. It is idempotent. REQUIRES t.mu.
func (t *LockTable) unreserveLocked(r *lockReservation) {
	if _, ok := t.reservations[r]; !ok {
		return
	}
	delete(t.reservations, r)
	for ino, il := range t.inodes {
		if !t.isReserved(ino) {
			il.wakeAll()
		}
	}
}

// Reserve allows only reclaims (Lock.Reclaim) of POSIX locks on inodes, or on all inodes if it is nil, until
// release is called. Other requests wait or get vfs.ErrGrace. The caller must not modify the map afterwards.
func (t *LockTable) Reserve(inodes map[fsapi.Ino]bool) (release func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.reserveLocked(inodes)
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.unreserveLocked(r)
	}
}

// HasReservations reports whether the volume has a reservation.
func (t *LockTable) HasReservations() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.reservations) > 0
}
