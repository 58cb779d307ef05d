//go:build linux

package fuse

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/vfs"
)

// heldLocks mirrors the mount's locks in its state, because the kernel cannot tell the next process of them. A release is
// recorded before it is made and a lock after, so that the state has no lock that another owner may hold. Safe for
// concurrent use.
type heldLocks struct {
	r      *raw
	count  atomic.Int32 // of owners
	mu     sync.Mutex
	owners map[lockHolder][]*mountstate.Slot[mountstate.Lock] // guarded by mu
}

// lockHolder is an owner's locks of one kind on a file.
type lockHolder struct {
	ino   fsapi.Ino
	owner uint64
	flock bool
}

func (t *heldLocks) lockOf(h *mountstate.Lock) vfs.Lock {
	return vfs.Lock{Owner: t.r.owner(h.Owner), Flock: h.Flock, Type: vfs.LockType(h.Type), Start: h.Start, End: h.End, Pid: h.Pid}
}

// record applies a lock or a release through f. If the state is full, the mount can no longer be parked.
func (t *heldLocks) record(f *fileHandle, l vfs.Lock) {
	if l.Type == vfs.LockNone && t.count.Load() == 0 {
		return
	}
	state, key := t.r.state, lockHolder{f.ino, l.Owner.Owner, l.Flock}
	t.mu.Lock()
	defer t.mu.Unlock()
	old, epoch := t.owners[key], state.LockEpoch.Load()
	var locks []vfs.Lock
	for _, s := range old {
		if epoch = min(epoch, s.Value.Epoch); !l.Flock {
			locks = append(locks, t.lockOf(&s.Value))
		}
	}
	var slots []*mountstate.Slot[mountstate.Lock]
	for _, l := range vfs.ApplyLock(locks, l) { // before the old ones go: a kill in between makes the kernel resend the request
		s := state.Locks.Add(func(h *mountstate.Lock) {
			*h = mountstate.Lock{Ino: f.ino, Handle: f.number, Owner: key.owner, Start: l.Start, End: l.End, Pid: l.Pid, Epoch: epoch, Type: uint8(l.Type), Flock: l.Flock}
		})
		if s == nil {
			state.Timeout.Store(0)
			continue
		}
		slots = append(slots, s)
	}
	t.replaceLocked(key, slots)
}

// replaceLocked sets the locks of a holder. REQUIRES t.mu.
func (t *heldLocks) replaceLocked(key lockHolder, slots []*mountstate.Slot[mountstate.Lock]) {
	for _, s := range t.owners[key] {
		t.r.state.Locks.Remove(s)
	}
	if t.owners[key] = slots; len(slots) == 0 {
		delete(t.owners, key)
	}
	t.count.Store(int32(len(t.owners)))
}

// dropRanges forgets an owner's byte-range locks of a file.
func (t *heldLocks) dropRanges(ino fsapi.Ino, owner uint64) {
	if t.count.Load() == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.replaceLocked(lockHolder{ino, owner, false}, nil)
}

// dropFlocks forgets the flocks that end with a handle.
func (t *heldLocks) dropFlocks(f *fileHandle, owners []uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, owner := range owners {
		if key := (lockHolder{f.ino, owner, true}); len(t.owners[key]) > 0 && t.owners[key][0].Value.Handle == f.number {
			t.replaceLocked(key, nil)
		}
	}
}

// reclaim takes the locks of the state again. If they were not kept for the mount, another client may have had them, and
// changed what they guard. Their programs must then not go on (D13).
func (t *heldLocks) reclaim(ctx context.Context, kept bool) {
	r := t.r
	handles := map[fsapi.Ino][]*fileHandle{}
	r.files.each(func(_ uint64, f *fileHandle) { handles[f.ino] = append(handles[f.ino], f) })
	var lost []*mountstate.Slot[mountstate.Lock]
	for s := range r.state.Locks.All() {
		h := &s.Value
		l, f := t.lockOf(h), handleForLock(handles[h.Ino], h, t.lockOf(h))
		l.Reclaim = true
		if f == nil || !kept || h.Epoch != r.state.LockEpoch.Load() || f.file.SetLock(ctx, l, false) != nil {
			if f == nil { // the kernel was closing the file
				r.state.Locks.Remove(s)
			} else {
				lost = append(lost, s)
			}
			continue
		}
		key := lockHolder{h.Ino, h.Owner, h.Flock}
		t.owners[key] = append(t.owners[key], s)
		r.noteLock(f, &l)
	}
	t.count.Store(int32(len(t.owners)))
	if len(lost) == 0 {
		return
	}
	r.log.Warn("locks were lost during the restart: their programs get errors until they open the files again", "dir", r.o.Dir, "locks", len(lost))
	r.files.each(func(_ uint64, f *fileHandle) {
		if slices.ContainsFunc(lost, func(s *mountstate.Slot[mountstate.Lock]) bool { return dependsOn(f, &s.Value) }) {
			f.breakOff(mountstate.HandleFenced)
		}
	})
	for _, s := range lost { // only now, in case this process is killed
		r.state.Locks.Remove(s)
	}
}

// handleForLock returns one of a file's handles whose mode allows l, if possible the one that has taken it, or nil.
func handleForLock(handles []*fileHandle, h *mountstate.Lock, l vfs.Lock) (found *fileHandle) {
	for _, f := range handles {
		if vfs.CheckLock(&l, f.flags) == nil && (f.number == h.Handle || found == nil && !l.Flock) {
			found = f
		}
	}
	return found
}

// dependsOn reports whether a handle may rely on a lock. Programs often lock one file to change others.
func dependsOn(f *fileHandle, l *mountstate.Lock) bool {
	writes := f.flags&vfs.OpenWrite != 0
	if f.ino == l.Ino {
		return writes || f.number == l.Handle
	}
	return writes && vfs.LockType(l.Type) == vfs.LockWrite && Descends(f.slot.Value.Pid, l.Pid)
}
