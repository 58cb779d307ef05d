package remote

import (
	"cmp"
	"context"
	"math"
	"slices"

	"github.com/strakefs/strake/internal/core/chans"
	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
	"github.com/strakefs/strake/internal/vfs/message"
)

// lockSet is the locks of an inode that the FS would reclaim at a new server. Invariant: it never has more than the server has
// granted. During a call it has the weaker of the old and the requested lock, since others may already have got the rest.
type lockSet struct {
	held        []heldLock        // those of one owner do not overlap; guarded by inode.mu
	version     int               // of held; guarded by inode.mu
	interrupted []interruptedLock // guarded by inode.mu
}

// heldLock is a lock, and the file that it was taken through.
type heldLock struct {
	vfs.Lock
	via *file
	// converting says that an flock may be given up already, as its owner waits for a stronger one (flock(2)).
	converting bool
}

// interruptedLock is a cancelled lock call whose outcome is unknown.
type interruptedLock struct {
	vfs.Lock
	resolved <-chan struct{} // closed when the server's locks are restored
}

func (h *heldLock) sameOwner(l *vfs.Lock) bool { return h.Flock == l.Flock && h.Owner == l.Owner }

func (h *heldLock) overlaps(l *vfs.Lock) bool {
	return h.sameOwner(l) && (l.Flock || h.Start <= l.End && l.Start <= h.End)
}

// outside returns the parts of h that l does not cover.
func (h heldLock) outside(l *vfs.Lock) (parts []heldLock) {
	switch {
	case !h.overlaps(l):
		return []heldLock{h}
	case l.Flock:
		return nil
	}
	if h.Start < l.Start {
		left := h
		left.End = l.Start - 1
		parts = append(parts, left)
	}
	if h.End > l.End {
		right := h
		right.Start = l.End + 1
		parts = append(parts, right)
	}
	return parts
}

// inside returns the part of h that l covers.
func (h heldLock) inside(l *vfs.Lock) heldLock {
	if !l.Flock {
		h.Start, h.End = max(h.Start, l.Start), min(h.End, l.End)
	}
	return h
}

// replaceRange replaces the locks of l's owner in l's range with parts.
func (s *lockSet) replaceRange(l vfs.Lock, parts ...heldLock) {
	held := make([]heldLock, 0, len(s.held)+2)
	for _, h := range s.held {
		held = append(held, h.outside(&l)...)
	}
	for _, p := range parts {
		if p.Type != vfs.LockNone {
			held = append(held, p)
		}
	}
	s.held = mergeAdjacent(held)
	s.version++
}

func mergeAdjacent(held []heldLock) []heldLock {
	slices.SortStableFunc(held, func(a, b heldLock) int { return cmp.Compare(a.Start, b.Start) })
	out, last := held[:0], map[vfs.LockOwner]int{}
	for _, h := range held {
		if at, ok := last[h.Owner]; ok && !h.Flock && out[at].via == h.via && out[at].Type == h.Type && out[at].End+1 == h.Start {
			out[at].End = h.End
			continue
		}
		if !h.Flock {
			last[h.Owner] = len(out)
		}
		out = append(out, h)
	}
	return out
}

// splitRange returns the locks of l's owner in l's range, in order, with LockNone for the gaps.
func (s *lockSet) splitRange(l vfs.Lock) (parts []heldLock) {
	from := l.Start
	for _, h := range s.held {
		if !h.overlaps(&l) {
			continue
		}
		h = h.inside(&l)
		if l.Flock {
			return []heldLock{h}
		}
		if h.Start > from {
			parts = append(parts, heldLock{Lock: unlockedRange(l, from, h.Start-1)})
		}
		if parts = append(parts, h); h.End == l.End {
			return parts
		}
		from = h.End + 1
	}
	return append(parts, heldLock{Lock: unlockedRange(l, from, l.End)})
}

func unlockedRange(l vfs.Lock, start, end int64) vfs.Lock {
	l.Type, l.Start, l.End = vfs.LockNone, start, end
	return l
}

// applyDowngrade records the releasing part of a call before it is sent. waits reports that the call also acquires
// something, changed that the set was modified.
func (s *lockSet) applyDowngrade(l vfs.Lock, wait bool) (waits, changed bool) {
	parts := s.splitRange(l)
	for n := range parts {
		p := &parts[n]
		switch {
		case p.Type > l.Type:
			p.Type, changed = l.Type, true
		case p.Type < l.Type:
			waits = true
			if p.Flock && p.Type != vfs.LockNone && wait {
				p.converting, changed = true, true
			}
		}
	}
	if changed {
		s.replaceRange(l, parts...)
	}
	return waits, changed
}

// SetLock implements vfs.File. A call that is interrupted leaves the locks as they were.
func (f *file) SetLock(ctx context.Context, l vfs.Lock, wait bool) error {
	if err := f.checkUsable(); err != nil {
		return err
	}
	if err := vfs.CheckLock(&l, f.flags); err != nil {
		return err
	}
	f.fs.dirLease.releaseIfCovers(f.inode.ino)
	if err := f.fs.dirLease.flushAll(ctx); err != nil {
		return err
	}
	if l.Type != vfs.LockNone {
		if err := f.inode.awaitInterrupted(ctx, l); err != nil {
			return err
		}
	}
	// A database unlocks small ranges after each transaction, and syncs as often as it wants to.
	if wholeFile := l.Flock || l.Start == 0 && l.End == math.MaxInt64; wholeFile && l.Type != vfs.LockWrite {
		f.inode.commitBeforeUnlock(ctx)
	}
	f.inode.mu.Lock()
	waits, changed := f.inode.locks.applyDowngrade(l, wait)
	f.inode.mu.Unlock()
	resolved, err := f.fs.execute(ctx, &onceCall{
		op: message.OpSetLock, req: &message.Lock{Handle: f.handle, Lock: l, Wait: wait, NoWait: f.noWait}, reply: &message.Empty{}, uninterruptible: !waits,
		onReply: func() {
			f.inode.recordLock(l, f)
			f.inode.confirmLocks()
		},
		onResolved: func(made bool) {
			if made || changed {
				f.restoreLocks(l)
			}
		},
	})
	switch {
	case resolved != nil:
		f.inode.addInterrupted(l, resolved)
	case err != nil && changed:
		f.restoreLocksOrLeave(ctx, l)
	case err == nil && l.Type != vfs.LockNone:
		if err = cmp.Or(f.checkUsable(), f.fs.Succession().check(&l)); err != nil { // it was closed meanwhile, or has lost another lock
			f.inode.recordLock(unlockedRange(l, l.Start, l.End), f)
			f.restoreLocksOrLeave(ctx, l)
		}
	}
	return err
}

// recordLock notes a lock that was taken or released.
func (i *inode) recordLock(l vfs.Lock, via *file) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.locks.replaceRange(l, heldLock{Lock: l, via: via})
}

// restoreLocks resets the server's locks in a range to the recorded ones, after a cancelled or failed call.
func (f *file) restoreLocks(l vfs.Lock) {
	for {
		f.inode.mu.Lock()
		parts, changes := f.inode.locks.splitRange(l), f.inode.locks.version
		f.inode.mu.Unlock()
		for _, p := range parts {
			f.restoreLock(p)
		}
		f.inode.mu.Lock()
		same := f.inode.locks.version == changes
		f.inode.mu.Unlock()
		if same || f.fs.ctx.Err() != nil {
			return
		}
	}
}

// restoreLocksOrLeave is restoreLocks for a program's call. If the FS goes away, it finishes in the background.
func (f *file) restoreLocksOrLeave(ctx context.Context, l vfs.Lock) {
	restored := make(chan struct{})
	_ = f.fs.Presence.releaseAtServer(ctx, func(context.Context) error { // the caller has an error already
		defer close(restored)
		f.restoreLocks(l)
		return nil
	})
	if !chans.IsClosed(restored) {
		f.inode.addInterrupted(l, restored)
	}
}

func (f *file) restoreLock(h heldLock) {
	handle := f.handle
	if !h.Flock { // an flock ends with its handle, others do not
		handle = f.fs.newHandle()
		if f.fs.call(f.fs.ctx, message.OpReopen, &message.Reopen{Handle: handle, Token: f.token}, &message.Empty{}) != nil {
			return // the file has gone, with its locks
		}
		defer f.fs.closeHandle(handle)
	}
	err := f.fs.callOnce(f.fs.ctx, message.OpSetLock, &message.Lock{Handle: handle, Lock: h.Lock}, &message.Empty{})
	if err == nil {
		f.inode.confirmLocks()
	}
	if h.Type == vfs.LockNone || f.fs.ctx.Err() != nil {
		return
	}
	if err != nil {
		h.markLost(err)
		f.inode.recordLock(unlockedRange(h.Lock, h.Start, h.End), f)
		return
	}
	if h.converting {
		h.converting = false
		f.inode.mu.Lock()
		defer f.inode.mu.Unlock()
		f.inode.locks.replaceRange(h.Lock, h)
		f.inode.locks.version-- // the locks are the same
	}
}

// markLost fails the handle of a lock that could not be taken again.
func (h *heldLock) markLost(err error) {
	if !h.converting { // else its owner expects that
		err = fsapi.Wrap(fsapi.Lost, err, "take a lock again")
		h.via.fatalErr.Store(&err)
		session, _ := h.via.fs.Succession().Session()
		h.via.fs.noteLockLoss(session)
	}
}

func (i *inode) addInterrupted(l vfs.Lock, resolved <-chan struct{}) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.locks.interrupted = append(i.locks.interrupted, interruptedLock{l, resolved})
}

// awaitInterrupted waits until all interrupted calls that overlap l are undone. The kernel repeats an interrupted call,
// and the server may still hold a lock for another owner that was told it has none.
func (i *inode) awaitInterrupted(ctx context.Context, l vfs.Lock) error {
	for {
		i.mu.Lock()
		at := slices.IndexFunc(i.locks.interrupted, func(d interruptedLock) bool {
			return d.Flock == l.Flock && (l.Flock || d.Start <= l.End && l.Start <= d.End)
		})
		if at < 0 {
			i.mu.Unlock()
			return nil
		}
		resolved := i.locks.interrupted[at].resolved
		i.mu.Unlock()
		select {
		case <-resolved:
		case <-i.fs.Presence.awayFor(ctx):
			return vfs.ErrAway
		case <-ctx.Done():
			return fsapi.Wrap(fsapi.KindOf(ctx.Err()), ctx.Err(), "wait for a lock")
		}
		i.mu.Lock()
		i.locks.interrupted = slices.DeleteFunc(i.locks.interrupted, func(d interruptedLock) bool { return d.resolved == resolved })
		i.mu.Unlock()
	}
}

// dropLocks removes the matching locks, and reports whether there were any.
func (i *inode) dropLocks(ended func(*heldLock) bool) bool {
	i.mu.Lock()
	defer i.mu.Unlock()
	n := len(i.locks.held)
	i.locks.held = slices.DeleteFunc(i.locks.held, func(h heldLock) bool { return ended(&h) })
	i.locks.version++
	return len(i.locks.held) < n
}

func (i *inode) dropPOSIXLocks(o vfs.LockOwner) bool {
	return i.dropLocks(func(h *heldLock) bool { return !h.Flock && h.Owner == o })
}

func (fs *FS) hasPOSIXLocks(ino fsapi.Ino, o vfs.LockOwner) bool {
	i := findInode(fs, ino)
	if i == nil {
		return false
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	return slices.ContainsFunc(i.locks.held, func(h heldLock) bool { return !h.Flock && h.Owner == o })
}

func (i *inode) dropFlocks(f *file) bool {
	return i.dropLocks(func(h *heldLock) bool { return h.Flock && h.via == f })
}

// reclaimLock takes a lock again. The file that it was taken through may be closed: POSIX locks are their owner's.
func (r *reclaimer) reclaimLock(i *inode, h heldLock) {
	handle := h.via.handle
	if h.via.closed.Load() {
		handle = i.fs.newHandle()
		r.callBestEffort(message.OpReopen, &message.Reopen{Handle: handle, Token: h.via.token})
		defer r.callBestEffort(message.OpClose, &message.Range{Handle: handle})
	}
	l := h.Lock
	l.Reclaim = true
	if err := r.call(message.OpSetLock, &message.Lock{Handle: handle, Lock: l}, nil); err != nil && r.linkError() == nil {
		h.markLost(err)
		i.recordLock(unlockedRange(h.Lock, h.Start, h.End), h.via)
	}
}

// mutatingOps must not be resent for a program that has lost a lock.
var mutatingOps = map[uint16]bool{
	message.OpSetattr: true, message.OpMknod: true, message.OpCreate: true, message.OpLink: true, message.OpUnlink: true,
	message.OpRmdir: true, message.OpRename: true, message.OpSetxattr: true, message.OpRemovexattr: true, message.OpBatch: true,
	message.OpWrite: true, message.OpTruncate: true, message.OpAllocate: true, message.OpCopyRange: true,
}

// loseLocks drops the revoked locks of an inode. It fails the handles that took them and all write handles, since a
// program may lock through one descriptor and write through another.
func (i *inode) loseLocks() {
	i.mu.Lock()
	held := i.locks.held
	i.locks.held = nil
	i.locks.version++
	i.mu.Unlock()
	if len(held) == 0 {
		return
	}
	err := fsapi.Errorf(fsapi.Lost, "this mount timed out, or lost its right to the file: other clients may now hold the locks of inode %d", i.ino)
	for _, h := range held {
		h.via.fatalErr.Store(&err)
	}
	i.fs.failWriters(i.ino, err)
	i.fs.mu.Lock()
	defer i.fs.mu.Unlock()
	for _, h := range held {
		i.fs.lostLockPids = append(i.fs.lostLockPids, h.Pid)
	}
}

// onLockLoss applies a revocation that the handshake reported, before any other call is sent.
func (fs *FS) onLockLoss(ino fsapi.Ino) {
	fs.fenceDependents(ino)
	fs.lockHolders.set(ino, false, nil)
	if i := findInode(fs, ino); i != nil {
		i.loseLocks()
	}
}

func (fs *FS) locksLost() int {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return len(fs.lostLockPids)
}

// lostLockSince reports whether a program may have lost a lock after the first n that were lost.
func (fs *FS) lostLockSince(pid uint32, n int) bool {
	fs.mu.Lock()
	losers := fs.lostLockPids[n:]
	fs.mu.Unlock()
	return slices.ContainsFunc(losers, func(process uint32) bool {
		return pid == 0 || process == 0 || fs.o.DependsOnLock == nil || fs.o.DependsOnLock(pid, process)
	})
}
