package model

import (
	"cmp"
	"context"
	"slices"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// flock is a whole-file lock and the handle through which it was taken.
type flock struct {
	lock vfs.Lock
	via  *file
}

// waiter is a blocked request for a POSIX lock.
type waiter struct {
	owner vfs.LockOwner
	n     *node
	lock  vfs.Lock
}

// GetLock implements vfs.File.
func (h *file) GetLock(_ context.Context, l vfs.Lock) (vfs.Lock, error) {
	h.f.mu.Lock()
	defer h.f.mu.Unlock()
	if err := h.checkLock(l); err != nil {
		return vfs.Lock{}, err
	}
	if held, ok := h.n.findConflict(l); ok {
		return held, nil
	}
	l.Type = vfs.LockNone
	return l, nil
}

// SetLock implements vfs.File.
func (h *file) SetLock(ctx context.Context, l vfs.Lock, block bool) error {
	f := h.f
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := h.checkLock(l); err != nil {
		return err
	}
	if err := h.mayLock(l); err != nil {
		return err
	}
	for {
		if _, refused := h.n.findConflict(l); !refused {
			break
		}
		if !block {
			return fsapi.Errorf(fsapi.WouldBlock, "inode %d is locked", h.n.attr.Ino)
		}
		if l.Flock {
			// A conversion is not atomic: "the existing lock is first removed, and then a new lock is established"
			// (flock(2)). vfs.File keeps the existing lock only if a non-blocking request fails.
			f.setFlock(h, vfs.Lock{Owner: l.Owner, Flock: true})
		}
		if err := f.await(ctx, h.n, l); err != nil {
			return err
		}
		if err := h.checkOpen(0); err != nil {
			return err
		}
	}
	if l.Flock {
		f.setFlock(h, l)
	} else {
		f.setLock(h.n, l)
	}
	return nil
}

func (h *file) checkLock(l vfs.Lock) error {
	if err := h.checkOpen(0); err != nil {
		return err
	}
	if l.Type > vfs.LockWrite || !l.Flock && (l.Start < 0 || l.End < l.Start) {
		return fsapi.Errorf(fsapi.Invalid, "%+v is not a lock", l)
	}
	return nil
}

// mayLock checks that the handle is open for reading to take a POSIX read lock, and for writing to take a
// write lock (fcntl(2)).
func (h *file) mayLock(l vfs.Lock) error {
	switch {
	case l.Flock:
		return nil
	case l.Type == vfs.LockRead:
		return h.checkOpen(vfs.OpenRead)
	case l.Type == vfs.LockWrite:
		return h.checkOpen(vfs.OpenWrite)
	}
	return nil
}

// await releases FS.mu until any lock changes or ctx ends; the caller must then check for conflicts again. It
// returns fsapi.Deadlock if a POSIX request would close a cycle of waiters (fcntl(2)).
func (f *FS) await(ctx context.Context, n *node, l vfs.Lock) error {
	if !l.Flock && f.waitsFor(n, l, l.Owner, map[vfs.LockOwner]bool{}) {
		return fsapi.Errorf(fsapi.Deadlock, "waiting for inode %d would never end", n.attr.Ino)
	}
	w := &waiter{owner: l.Owner, n: n, lock: l}
	if !l.Flock {
		f.waiters[w] = struct{}{}
	}
	unlocked := f.unlocked
	f.mu.Unlock()
	var err error
	select {
	case <-unlocked:
	case <-ctx.Done():
		err = fsapi.Wrap(fsapi.Interrupted, ctx.Err(), "wait for a lock")
	}
	f.mu.Lock()
	delete(f.waiters, w)
	return err
}

// waitsFor reports whether a request for l would, through any chain of
// waiters, wait for owner.
func (f *FS) waitsFor(n *node, l vfs.Lock, owner vfs.LockOwner, seen map[vfs.LockOwner]bool) bool {
	for _, held := range n.locks {
		if !conflict(held, l) || seen[held.Owner] {
			continue
		}
		if held.Owner == owner {
			return true
		}
		seen[held.Owner] = true
		for w := range f.waiters {
			if w.owner == held.Owner && f.waitsFor(w.n, w.lock, owner, seen) {
				return true
			}
		}
	}
	return false
}

// conflict reports whether the lock held conflicts with the request l.
func conflict(held, l vfs.Lock) bool {
	return held.Owner != l.Owner && l.Type != vfs.LockNone &&
		(held.Type == vfs.LockWrite || l.Type == vfs.LockWrite) &&
		(l.Flock || held.Start <= l.End && l.Start <= held.End)
}

// findConflict returns the first lock on n that conflicts with l. Flocks and POSIX locks do not conflict with
// each other, unless the flock has vfs.BothKinds.
func (n *node) findConflict(l vfs.Lock) (vfs.Lock, bool) {
	for _, held := range n.flocks {
		if l.Flock && conflict(held.lock, l) {
			return held.lock, true
		}
		if r := held.lock.AsRange(); held.lock.OfBothKinds() && conflict(r, l) {
			return r, true
		}
	}
	if l.Flock && !l.OfBothKinds() {
		return vfs.Lock{}, false
	}
	for _, held := range n.locks {
		if conflict(held, l) {
			return held, true
		}
	}
	return vfs.Lock{}, false
}

// setFlock replaces the flock of l's owner.
func (f *FS) setFlock(h *file, l vfs.Lock) {
	h.n.flocks = slices.DeleteFunc(h.n.flocks, func(k flock) bool { return k.lock.Owner == l.Owner })
	if l.Type != vfs.LockNone {
		h.n.flocks = append(h.n.flocks, flock{lock: l, via: h})
	}
	f.wake()
}

// dropFlocks releases the flocks that were taken through h.
func (f *FS) dropFlocks(h *file) {
	h.n.flocks = slices.DeleteFunc(h.n.flocks, func(k flock) bool { return k.via == h })
	f.wake()
}

// setLock replaces the POSIX locks that l's owner holds within l's range by l, splitting and merging ranges
// as fcntl(2) does.
func (f *FS) setLock(n *node, l vfs.Lock) {
	var list []vfs.Lock
	for _, held := range n.locks {
		if held.Owner != l.Owner || held.End < l.Start || held.Start > l.End {
			list = append(list, held)
			continue
		}
		if before := held; before.Start < l.Start {
			before.End = l.Start - 1
			list = append(list, before)
		}
		if after := held; after.End > l.End {
			after.Start = l.End + 1
			list = append(list, after)
		}
	}
	if l.Type != vfs.LockNone {
		list = append(list, l)
	}
	slices.SortFunc(list, func(a, b vfs.Lock) int { return cmp.Compare(a.Start, b.Start) })
	n.locks = mergeAdjacent(list)
	f.wake()
}

// mergeAdjacent merges adjacent locks of the same owner and type. list must be sorted by Start.
func mergeAdjacent(list []vfs.Lock) []vfs.Lock {
	var out []vfs.Lock
next:
	for _, l := range list {
		for i := range out {
			o := &out[i]
			if o.Owner == l.Owner && o.Type == l.Type && o.End+1 == l.Start {
				o.End = l.End
				continue next
			}
		}
		out = append(out, l)
	}
	return out
}

// wake wakes all blocked lock requests.
func (f *FS) wake() {
	close(f.unlocked)
	f.unlocked = make(chan struct{})
}
