package local

import (
	"context"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/disk"
)

// lockEnd is the End of a lock that reaches to the end of any file.
const lockEnd = math.MaxInt64

// LockTable holds the POSIX byte-range locks and flocks of a volume, for all doors. No two owners hold conflicting
// locks of the same kind, or where one is of both kinds. It lives in memory only: clients reclaim their locks after a restart. Safe for concurrent use.
type LockTable struct {
	mu           sync.Mutex
	inodes       map[fsapi.Ino]*inodeLocks
	waiting      map[vfs.LockOwner][]*lockWaiter // of POSIX locks, for finding deadlocks
	reservations map[*lockReservation]struct{}
	kept         map[fsapi.Ino][]*vfs.Lock // see Keep
	closed       bool
	onConflict   func(vfs.LockOwner, fsapi.Ino) // Options.OnLockConflict; may be nil
}

// inodeLocks holds the locks of one inode.
type inodeLocks struct {
	ino     fsapi.Ino
	posix   []vfs.Lock // sorted by Start; those of one owner do not overlap
	flock   []flock    // at most one per owner
	wake    chans.Broadcast
	waiters int
	// clients maps lock owners to their NFSv4 clients. It may include former owners.
	clients map[vfs.LockOwner]fsapi.ClientID
}

// flock is a whole-file lock. Closing the handle that last acquired it releases it.
type flock struct {
	vfs.Lock
	handle *file
}

// lockWaiter is a caller that waits for a lock.
type lockWaiter struct {
	l   vfs.Lock
	ino fsapi.Ino
}

func (t *LockTable) init(onConflict func(vfs.LockOwner, fsapi.Ino)) {
	t.onConflict = onConflict
	t.reservations = map[*lockReservation]struct{}{}
	t.kept = map[fsapi.Ino][]*vfs.Lock{}
	t.inodes = map[fsapi.Ino]*inodeLocks{}
	t.waiting = map[vfs.LockOwner][]*lockWaiter{}
}

// Locks returns the volume's lock table.
func (fs *FS) Locks() *LockTable { return &fs.locks }

// close fails all waiting and future lock requests.
func (t *LockTable) close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	for _, il := range t.inodes {
		il.wakeAll()
	}
}

// inUse reports whether anybody holds or awaits a lock of an inode.
func (t *LockTable) inUse(ino fsapi.Ino) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.inodes[ino] != nil
}

// getOrCreate returns the locks of an inode. REQUIRES t.mu.
func (t *LockTable) getOrCreate(ino fsapi.Ino) *inodeLocks {
	il := t.inodes[ino]
	if il == nil {
		il = &inodeLocks{ino: ino}
		t.inodes[ino] = il
	}
	return il
}

// removeIfUnused removes an entry without locks or waiters. REQUIRES t.mu.
func (t *LockTable) removeIfUnused(il *inodeLocks) {
	if len(il.posix) == 0 && len(il.flock) == 0 && il.waiters == 0 {
		delete(t.inodes, il.ino)
	}
}

func overlaps(l *vfs.Lock, o *vfs.Lock) bool { return l.Start <= o.End && o.Start <= l.End }

// locksConflict reports whether the held lock l blocks the request o.
func locksConflict(l *vfs.Lock, o *vfs.Lock) bool {
	return l.Owner != o.Owner && (o.Flock || overlaps(l, o)) && (l.Type == vfs.LockWrite || o.Type == vfs.LockWrite)
}

// findConflict returns a lock that blocks l, or nil.
func (il *inodeLocks) findConflict(l *vfs.Lock) *vfs.Lock {
	for i := range il.flock {
		switch h := &il.flock[i].Lock; {
		case l.Flock && locksConflict(h, l):
			return h
		case !l.Flock && h.OfBothKinds():
			if r := h.AsRange(); locksConflict(&r, l) {
				return &r
			}
		}
	}
	if l.Flock && !l.OfBothKinds() {
		return nil
	}
	for i := range il.posix {
		if h := &il.posix[i]; locksConflict(h, l) {
			return h
		}
	}
	return nil
}

// appendBlockers appends the owners of all POSIX locks that block l.
func (il *inodeLocks) appendBlockers(l *vfs.Lock, to []vfs.LockOwner) []vfs.LockOwner {
	for i := range il.posix {
		if h := &il.posix[i]; locksConflict(h, l) {
			to = append(to, h.Owner)
		}
	}
	return to
}

// apply acquires or releases l, which must not conflict.
func (il *inodeLocks) apply(l vfs.Lock, handle *file) {
	if l.Flock {
		il.flock = slices.DeleteFunc(il.flock, func(h flock) bool { return h.Owner == l.Owner })
		if l.Type != vfs.LockNone {
			il.flock = append(il.flock, flock{l, handle})
		}
		return
	}
	il.posix = vfs.ApplyLock(il.posix, l)
}

// wouldDeadlock reports whether waiting for the owners in todo would close a cycle in the wait-for graph. REQUIRES t.mu.
func (t *LockTable) wouldDeadlock(l *vfs.Lock, todo []vfs.LockOwner) bool {
	seen := map[vfs.LockOwner]bool{}
	for len(todo) > 0 {
		o := todo[len(todo)-1]
		todo = todo[:len(todo)-1]
		if o == l.Owner {
			return true
		}
		if seen[o] {
			continue
		}
		seen[o] = true
		for _, w := range t.waiting[o] {
			il := t.inodes[w.ino]
			if il == nil {
				continue
			}
			todo = il.appendBlockers(&w.l, todo)
		}
	}
	return false
}

// set acquires or releases a lock. On a conflict it blocks if wait is set, and otherwise returns fsapi.WouldBlock or
// vfs.ErrGrace.
func (t *LockTable) set(ctx context.Context, handle *file, l vfs.Lock, wait bool) error {
	n := handle.n
	needsOneCache := isSQLiteUse(n, &l)
	t.mu.Lock()
	defer t.mu.Unlock()
	il := t.getOrCreate(n.ino)
	defer func() { t.removeIfUnused(il) }()
	for {
		if t.closed {
			return fsapi.Errorf(fsapi.Closed, "the volume is closed")
		}
		if l.Type != vfs.LockNone && handle.fs.Migrating() && handle.cred.Call.Session == 0 { // only the locks of sessions migrate with a volume
			return errMigrating()
		}
		if l.Reclaim && l.Type != vfs.LockNone && handle.fs.nfsClients.reclaimTooLateLocked(handle.cred.Client, n) {
			return vfs.ErrNoGrace
		}
		h, reserved := il.findConflict(&l), t.blockedByGrace(il, &l)
		if h == nil && needsOneCache {
			h, reserved = il.findOtherCache(&l, handle.cred.Client), reserved || t.keepsOverlapping(n.ino, &l)
		}
		if l.Type == vfs.LockNone || h == nil && !reserved {
			if l.Reclaim { // under a new owner
				t.dropKeptLocked(n.ino, func(k *vfs.Lock) bool {
					return k.Flock == l.Flock && k.Type == l.Type && k.Start == l.Start && k.End == l.End
				})
			}
			il.apply(l, handle)
			il.recordClient(&l, handle.cred.Client)
			il.wakeAll()
			return nil
		}
		if h != nil && t.onConflict != nil {
			t.onConflict(h.Owner, n.ino)
		}
		notified := handle.fs.nfsClients.notifyBlockersLocked(il, &l)
		if !wait && reserved {
			return vfs.ErrGrace
		}
		if !wait {
			return fsapi.Errorf(fsapi.WouldBlock, "inode %d is locked by another (%s, pid %d)", n.ino, h.Owner.Door, h.Pid)
		}
		if !l.Flock && t.wouldDeadlock(&l, il.appendBlockers(&l, nil)) {
			return fsapi.Errorf(fsapi.Deadlock, "the holder of a lock on inode %d waits for the caller", n.ino)
		}
		var retry <-chan time.Time
		if notified {
			retry = handle.fs.o.Clock.After(lockConflictInterval)
		}
		if err := t.awaitChange(ctx, il, l, retry); err != nil {
			return err
		}
	}
}

// wakeAll makes all waiters retry. A downgrade can unblock them as well as a release.
func (il *inodeLocks) wakeAll() {
	if il.waiters > 0 {
		il.wake.Notify()
	}
}

// awaitChange blocks until il's locks change or retry fires. REQUIRES t.mu, which it releases meanwhile.
func (t *LockTable) awaitChange(ctx context.Context, il *inodeLocks, l vfs.Lock, retry <-chan time.Time) error {
	w := &lockWaiter{l: l, ino: il.ino}
	if !l.Flock {
		t.waiting[l.Owner] = append(t.waiting[l.Owner], w)
	}
	il.waiters++
	wake := il.wake.Next()
	t.mu.Unlock()
	var err error
	select {
	case <-wake:
	case <-retry:
	case <-ctx.Done():
		err = fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for a lock")
	}
	t.mu.Lock()
	il.waiters--
	if !l.Flock {
		ws := slices.DeleteFunc(t.waiting[l.Owner], func(x *lockWaiter) bool { return x == w })
		if t.waiting[l.Owner] = ws; len(ws) == 0 {
			delete(t.waiting, l.Owner)
		}
	}
	return err
}

// get returns a lock that would block l, or l with type LockNone.
func (t *LockTable) get(handle *file, l vfs.Lock) vfs.Lock {
	t.mu.Lock()
	defer t.mu.Unlock()
	if il := t.inodes[handle.n.ino]; il != nil {
		if h := il.findConflict(&l); h != nil {
			handle.fs.nfsClients.notifyBlockersLocked(il, &l)
			return *h
		}
	}
	l.Type = vfs.LockNone
	return l
}

// releaseOwner releases everything an owner holds of an inode: its flock or its POSIX locks.
func (t *LockTable) releaseOwner(ino fsapi.Ino, o vfs.LockOwner, isFlock bool) {
	t.updateAndWake(ino, func(il *inodeLocks) {
		il.apply(vfs.Lock{Owner: o, Flock: isFlock, Type: vfs.LockNone, End: lockEnd}, nil)
	})
}

// releaseFlocks releases the flocks that were taken through a handle.
func (t *LockTable) releaseFlocks(f *file) {
	t.updateAndWake(f.n.ino, func(il *inodeLocks) {
		il.flock = slices.DeleteFunc(il.flock, func(h flock) bool { return h.handle == f })
	})
}

func (t *LockTable) updateAndWake(ino fsapi.Ino, fn func(il *inodeLocks)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	il := t.inodes[ino]
	if il == nil {
		return
	}
	fn(il)
	il.wakeAll()
	t.removeIfUnused(il)
}

// revoke releases every lock of an inode whose owner's door matches.
func (t *LockTable) revoke(ino fsapi.Ino, isDoor func(string) bool) {
	t.updateAndWake(ino, func(il *inodeLocks) {
		il.posix = slices.DeleteFunc(il.posix, func(h vfs.Lock) bool { return isDoor(h.Owner.Door) })
		il.flock = slices.DeleteFunc(il.flock, func(h flock) bool { return isDoor(h.Owner.Door) })
	})
}

// recordClient records which NFSv4 client has just set l. client is 0 for other protocols.
func (il *inodeLocks) recordClient(l *vfs.Lock, client fsapi.ClientID) {
	if l.Flock || l.Type == vfs.LockNone {
		return
	}
	if client == 0 {
		delete(il.clients, l.Owner)
		return
	}
	if il.clients == nil || len(il.clients) > 2*len(il.posix) {
		kept := map[vfs.LockOwner]fsapi.ClientID{}
		for i := range il.posix {
			if o := il.posix[i].Owner; il.clients[o] != 0 {
				kept[o] = il.clients[o]
			}
		}
		il.clients = kept
	}
	il.clients[l.Owner] = client
}

// revokeClient releases every byte-range lock of a client of NFSv4. REQUIRES t.mu.
func (t *LockTable) revokeClient(client fsapi.ClientID) {
	for _, il := range t.inodes {
		if il.clients != nil {
			il.posix = slices.DeleteFunc(il.posix, func(h vfs.Lock) bool { return il.clients[h.Owner] == client })
			il.wakeAll()
			t.removeIfUnused(il)
		}
	}
}

func (t *LockTable) hasWaiters(ino fsapi.Ino) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	il := t.inodes[ino]
	return il != nil && il.waiters > 0
}

// Held returns a copy of all held locks.
func (t *LockTable) Held() map[fsapi.Ino][]vfs.Lock {
	t.mu.Lock()
	defer t.mu.Unlock()
	held := map[fsapi.Ino][]vfs.Lock{}
	for ino, il := range t.inodes {
		locks := slices.Clone(il.posix)
		for _, l := range il.flock {
			locks = append(locks, l.Lock)
		}
		held[ino] = locks
	}
	return held
}

// CountByDoor counts the held locks by LockOwner.Door.
func (t *LockTable) CountByDoor() map[string]int {
	by := map[string]int{}
	for _, locks := range t.Held() {
		for i := range locks {
			by[locks[i].Owner.Door]++
		}
	}
	return by
}

// count returns the number of held locks.
func (t *LockTable) count() (n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, il := range t.inodes {
		n += len(il.posix) + len(il.flock)
	}
	return n
}

// GetLock implements vfs.File.
func (f *file) GetLock(_ context.Context, l vfs.Lock) (vfs.Lock, error) {
	if err := f.checkUsable(0); err != nil {
		return vfs.Lock{}, err
	}
	if err := vfs.CheckLockRange(&l); err != nil {
		return vfs.Lock{}, err
	}
	return f.fs.locks.get(f, l), nil
}

// SetLock implements vfs.File.
func (f *file) SetLock(ctx context.Context, l vfs.Lock, wait bool) error {
	if err := f.checkUsable(0); err != nil {
		return err
	}
	if err := vfs.CheckLock(&l, f.flags); err != nil {
		return err
	}
	if l.Type != vfs.LockNone && !l.Reclaim { // the owner of a delegation may hold local locks, which it sends on recall
		if err := f.fs.claims.beginUse(ctx, &f.cred, f.n, fileUse{locks: true, changes: l.Type == vfs.LockWrite}); err != nil {
			return err
		}
		defer f.n.endUse()
	}
	// An flock is converted by giving it up first (flock(2)); a wait for the
	// new one must not hold the old.
	if l.Flock && l.Type != vfs.LockNone && wait {
		f.fs.locks.releaseBeforeConvert(f.n.ino, l)
	}
	if l.Flock {
		f.flocked.Store(true)
	}
	err := f.fs.locks.set(ctx, f, l, wait)
	if err == nil && l.Flock && disk.IsDoor(&f.cred) {
		f.fs.disks.add(f.n.ino)
	}
	if l.Flock && f.closed.Load() { // closed during the wait, so nothing else would release it
		f.fs.locks.releaseFlocks(f)
	}
	return err
}

// releaseBeforeConvert releases the owner's flock if converting it to l would block.
func (t *LockTable) releaseBeforeConvert(ino fsapi.Ino, l vfs.Lock) {
	t.mu.Lock()
	il := t.inodes[ino]
	refused := il != nil && il.findConflict(&l) != nil
	t.mu.Unlock()
	if refused {
		t.releaseOwner(ino, l.Owner, true)
	}
}
