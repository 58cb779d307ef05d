package local

import (
	"slices"
	"time"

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

// blockedByGrace reports whether l is a new lock on a reserved inode, or in the way of a kept one. REQUIRES t.mu.
func (t *LockTable) blockedByGrace(il *inodeLocks, l *vfs.Lock) bool {
	if len(t.kept) > 0 && !l.Reclaim && l.Type != vfs.LockNone && slices.ContainsFunc(t.kept[il.ino], func(k *vfs.Lock) bool { return excludes(k, l) }) {
		return true
	}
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
	return len(t.reservations)+len(t.kept) > 0
}

// Keep makes the matching locks that are held now exclude new locks even after their release, until each has been
// reclaimed, the grace period has passed, or release is called. It is for a door that restarts while the volume goes on.
func (t *LockTable) Keep(match func(fsapi.Ino, vfs.LockOwner) bool, grace time.Duration) (release func()) {
	kept := map[*vfs.Lock]fsapi.Ino{}
	for ino, locks := range t.Held() {
		for _, l := range locks {
			if match(ino, l.Owner) {
				kept[&l] = ino
			}
		}
	}
	return t.keep(kept, grace)
}

// KeepFiles is Keep for locks that are not known: it allows only reclaims on some files, or with inode 0 on all.
func (t *LockTable) KeepFiles(inos []fsapi.Ino, grace time.Duration) {
	kept := map[*vfs.Lock]fsapi.Ino{}
	for _, ino := range inos {
		if ino == 0 {
			time.AfterFunc(grace, t.Reserve(nil))
		} else { // as a WebDAV lock, whose reclaim ends it
			kept[&vfs.Lock{Flock: true, Start: vfs.BothKinds, Type: vfs.LockWrite}] = ino
		}
	}
	t.keep(kept, grace)
}

func (t *LockTable) keep(kept map[*vfs.Lock]fsapi.Ino, grace time.Duration) func() {
	release := func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		for l, ino := range kept {
			t.dropKeptLocked(ino, func(k *vfs.Lock) bool { return k == l })
		}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for l, ino := range kept {
		if !slices.ContainsFunc(t.kept[ino], func(k *vfs.Lock) bool { return *k == *l }) {
			t.kept[ino] = append(t.kept[ino], l)
		}
	}
	if len(kept) == 0 {
		return release
	}
	timer := time.AfterFunc(grace, release)
	return func() {
		timer.Stop()
		release()
	}
}

// YieldLocks releases all locks of the matching doors, and keeps them as LockTable.Keep does. It is for a mount whose
// next process reclaims them under another door's name. The doors must take no further locks.
func (fs *FS) YieldLocks(isDoor func(string) bool, grace time.Duration) (release func()) {
	release = fs.locks.Keep(func(_ fsapi.Ino, o vfs.LockOwner) bool { return isDoor(o.Door) }, grace)
	for ino := range fs.locks.Held() {
		fs.locks.revoke(ino, isDoor)
	}
	return release
}

// dropKeptLocked forgets the first matching lock that Keep has kept. REQUIRES t.mu.
func (t *LockTable) dropKeptLocked(ino fsapi.Ino, match func(*vfs.Lock) bool) {
	i := slices.IndexFunc(t.kept[ino], match)
	if i < 0 {
		return
	}
	if t.kept[ino] = slices.Delete(t.kept[ino], i, i+1); len(t.kept[ino]) == 0 {
		delete(t.kept, ino)
	}
	if il := t.inodes[ino]; il != nil {
		il.wakeAll()
	}
}

// excludes is inodeLocks.findConflict for a single held lock.
func excludes(held, l *vfs.Lock) bool {
	if held.OfBothKinds() && !l.Flock {
		held = new(held.AsRange())
	}
	return (held.Flock == l.Flock || l.OfBothKinds()) && locksConflict(held, l)
}
