package remote

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// lockHolders tells which writes were made under a lock, so that they are not replayed once it is lost (D13). A lock
// counts until the server has confirmed its release. It covers its own file and, if it is exclusive, all that its process
// and that one's children write: programs often lock one file to change others. Safe for concurrent use; mu is a leaf.
type lockHolders struct {
	mu        sync.Mutex
	files     map[fsapi.Ino][]uint32 // the locked files, each with the processes that lock it exclusively; guarded by mu
	processes map[uint32]int         // how often each is in files; guarded by mu
	depends   map[[2]uint32]bool     // results of Options.DependsOnLock, which reads /proc; guarded by mu
}

// maxDependencies bounds lockHolders.depends.
const maxDependencies = 1 << 14

// confirmLocks records that the server agrees with the inode's lockSet.
func (i *inode) confirmLocks() {
	if !i.fs.Unsaved.spooled() {
		return
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	var exclusive []uint32
	for _, l := range i.locks.held {
		if l.Type == vfs.LockWrite { // in `exec 9>file; flock 9`, the process that opened the file has the lock
			exclusive = append(exclusive, l.Pid, l.via.opener.Load())
		}
	}
	i.fs.lockHolders.set(i.ino, len(i.locks.held) > 0, exclusive)
}

func (h *lockHolders) reset() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.files, h.processes, h.depends = map[fsapi.Ino][]uint32{}, map[uint32]int{}, map[[2]uint32]bool{}
}

func (h *lockHolders) set(ino fsapi.Ino, locked bool, exclusive []uint32) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range h.files[ino] {
		if h.processes[p]--; h.processes[p] == 0 {
			delete(h.processes, p)
		}
	}
	delete(h.files, ino)
	if locked {
		h.files[ino] = exclusive
	}
	for _, p := range exclusive {
		h.processes[p]++
	}
}

// above returns the processes with exclusive locks on which a thread may rely.
func (h *lockHolders) above(pid uint32, dependsOn func(pid, process uint32) bool) []uint32 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.processes) == 0 {
		return nil
	}
	if len(h.depends) > maxDependencies {
		clear(h.depends)
	}
	return slices.DeleteFunc(slices.Collect(maps.Keys(h.processes)), func(process uint32) bool {
		key := [2]uint32{pid, process}
		if _, known := h.depends[key]; !known {
			h.depends[key] = dependsOn == nil || dependsOn(pid, process)
		}
		return !h.depends[key]
	})
}

// cover reports whether a file is locked, or one of the processes still has an exclusive lock.
func (h *lockHolders) cover(ino fsapi.Ino, processes []uint32) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	_, locked := h.files[ino]
	return locked || slices.ContainsFunc(processes, func(p uint32) bool { return h.processes[p] > 0 })
}

// of returns the processes that lock a file, or everyInode, exclusively.
func (h *lockHolders) of(ino fsapi.Ino) []uint32 {
	h.mu.Lock()
	defer h.mu.Unlock()
	if ino == everyInode {
		return slices.Collect(maps.Keys(h.processes))
	}
	return h.files[ino]
}

// commitBeforeUnlock makes durable what was written under the exclusive locks of a file. Otherwise the next holder could
// miss those writes after a crash of the server. They stay in the session if it fails, and the lock must end anyway.
func (i *inode) commitBeforeUnlock(ctx context.Context) {
	fs := i.fs
	holders := fs.lockHolders.of(i.ino)
	if len(holders) == 0 || fs.dirLease.flushAll(ctx) != nil {
		return
	}
	_ = fs.replay.commitInodes(ctx, slices.DeleteFunc(fs.allInodes(), func(o *inode) bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		return len(o.uncommitted) == 0 || o != i && !o.reliesOnLocked(holders)
	}))
}

func (i *inode) reliesOnLocked(holders []uint32) bool {
	return slices.ContainsFunc(i.reliesOn, func(p uint32) bool { return slices.Contains(holders, p) })
}

// inheritedCloseWait bounds commitBeforeClose for a process that has only inherited the descriptor. execve(2) closes those, and
// must not wait out an outage.
const inheritedCloseWait = time.Second

// commitBeforeClose calls commitBeforeUnlock if a close of f by owner may end a lock. The kernel reports the last close,
// which ends an flock, only after close(2) has returned.
func (f *file) commitBeforeClose(ctx context.Context, owner vfs.LockOwner) {
	pid := vfs.CallerOf(ctx).Pid
	var hasFlock, isHolder bool
	f.inode.mu.Lock()
	for _, h := range f.inode.locks.held {
		switch {
		case !h.Flock:
			isHolder = isHolder || h.Owner == owner
		case h.via == f:
			hasFlock = true
			isHolder = isHolder || pid != 0 && (pid == h.Pid || pid == f.opener.Load())
		}
	}
	f.inode.mu.Unlock()
	if isHolder {
		f.inode.commitBeforeUnlock(ctx)
	} else if hasFlock { // it may also be another thread of the holder
		brief, cancel := context.WithTimeout(ctx, inheritedCloseWait)
		defer cancel()
		f.inode.commitBeforeUnlock(brief)
	}
}

// fenceDependents follows the loss of the locks of a file, or of everyInode. The files that their holders were writing
// take no more writes by their open handles, nor by a late replay.
func (fs *FS) fenceDependents(locked fsapi.Ino) {
	losers := fs.lockHolders.of(locked)
	for _, i := range fs.allInodes() {
		i.mu.Lock()
		relied := i.reliesOnLocked(losers)
		if relied || i.ino == locked {
			i.lockLostAt = i.nextSeq
		}
		i.mu.Unlock()
		if relied {
			fs.failWriters(i.ino, fsapi.Errorf(fsapi.Lost, "this mount timed out: other clients may now hold a lock under which inode %d was written", i.ino))
		}
	}
}

func (fs *FS) failWriters(ino fsapi.Ino, err error) {
	for _, f := range fs.handlesOf(ino) {
		if f.flags&vfs.OpenWrite != 0 {
			f.fatalErr.Store(&err)
		}
	}
}

// noteLockHolders records on whose locks the caller may rely as it changes the file.
func (i *inode) noteLockHolders(ctx context.Context) {
	if !i.fs.Unsaved.spooled() {
		return
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	if pid := vfs.CallerOf(ctx).Pid; pid != 0 { // else the kernel writes back pages
		i.lastWriter = pid
	}
	if i.lastWriter == 0 {
		return
	}
	if len(i.inFlight)+len(i.uncommitted) == 0 {
		i.reliesOn = nil
	}
	for _, p := range i.fs.lockHolders.above(i.lastWriter, i.fs.o.DependsOnLock) {
		if !slices.Contains(i.reliesOn, p) {
			i.reliesOn = append(i.reliesOn, p)
		}
	}
}

// noteOpener records the process that has opened the file.
func (f *file) noteOpener(ctx context.Context) {
	f.opener.Store(vfs.CallerOf(ctx).Pid)
	if f.flags&vfs.OpenWrite != 0 {
		f.inode.noteLockHolders(ctx)
	}
}
