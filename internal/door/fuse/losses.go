//go:build linux

package fuse

import (
	"context"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/fuse/mountstate"
	"github.com/strakefs/strake/internal/vfs"
)

// Programs outlive a crash of the mount's process, so they must hear of the changes that it has lost (D6):
//
//   - The descriptors that were open for writing break (brokenFile). One that only appends just fails its next fsync or close.
//   - The next fsync through any descriptor fails, as PostgreSQL expects, or else the next rename of the file.
//   - A new descriptor for reading and writing breaks too while the writer may still be running: see hasWitness.
//   - The next barrier fails.
//
// Truncating the file to nothing ends its loss.

var errCrashLoss = fsapi.Errorf(fsapi.Lost, "a crash has lost changes that had not been synced: the log names the files")

// addLoss records that an inode has lost changes.
func (u *unsyncedFiles) addLoss(ino fsapi.Ino, uid uint32) {
	if slot := u.r.state.Unsynced.Add(func(s *mountstate.Unsynced) {
		s.Ino, s.Uid = ino, uid
		s.Traits.Store(mountstate.UnsyncedLost)
	}); slot != nil {
		u.keepLoss(slot)
	}
}

// keepLoss tracks the loss in a slot. Of two for one inode, that of the later generation stays.
func (u *unsyncedFiles) keepLoss(slot *unsyncedSlot) {
	u.mu.Lock()
	defer u.mu.Unlock()
	ino := slot.Value.Ino
	if other := u.lost[ino]; other != nil && other != slot {
		if other.Value.Generation > slot.Value.Generation {
			slot, other = other, slot
		}
		slot.Value.Traits.And(other.Value.Traits.Load() | ^uint32(mountstate.UnsyncedReported))
		u.r.state.Unsynced.Remove(other)
	}
	u.lost[ino] = slot
	u.anyLost.Store(true)
}

// breakInheritedHandles tells the writers of the losses that were found after their opens. No request may be running.
func (u *unsyncedFiles) breakInheritedHandles() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.r.files.each(func(_ uint64, f *fileHandle) {
		loss, h := u.lost[f.ino], &f.slot.Value
		if loss == nil || loss.Value.Generation <= max(f.generation, h.Warned) || f.flags&vfs.OpenWrite == 0 {
			return
		}
		if loss.Value.Traits.Or(mountstate.UnsyncedWasOpen); f.appends {
			h.Traits.Or(mountstate.HandleErrorPending)
			h.Warned = loss.Value.Generation
		} else {
			f.breakOff(mountstate.HandleBroken)
		}
	})
}

// admit breaks a new handle if its program may expect lost changes.
func (u *unsyncedFiles) admit(f *fileHandle) {
	const readWrite = vfs.OpenRead | vfs.OpenWrite
	if !u.anyLost.Load() || f.flags&readWrite != readWrite || f.appends {
		return
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if loss := u.lost[f.ino]; loss != nil && u.hasWitness(&loss.Value) {
		f.breakOff(mountstate.HandleBroken)
	}
}

// hasWitness reports whether a program from before a loss may still count on the lost changes. That is so while one of
// the file's writers has it open. If the file was closed, as by one of a database's processes, it is so until the loss is
// reported, or its writer's user has closed all that was open for writing then.
func (u *unsyncedFiles) hasWitness(loss *mountstate.Unsynced) (found bool) {
	traits := loss.Traits.Load()
	u.r.files.each(func(_ uint64, f *fileHandle) {
		switch {
		case f.generation >= loss.Generation || f.flags&vfs.OpenWrite == 0 || f.appends:
		case traits&mountstate.UnsyncedWasOpen != 0:
			found = found || f.ino == loss.Ino
		case traits&mountstate.UnsyncedReported == 0:
			found = found || f.cred.Uid == loss.Uid
		}
	})
	return found
}

// takeLoss returns the error of an inode's loss, if no program has been told of it.
func (u *unsyncedFiles) takeLoss(ino fsapi.Ino) error {
	if !u.anyLost.Load() {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	loss := u.lost[ino]
	if loss == nil {
		return nil
	}
	reported := loss.Value.Traits.Or(mountstate.UnsyncedReported)&mountstate.UnsyncedReported != 0
	if !u.hasWitness(&loss.Value) {
		u.endLossLocked(ino)
	}
	if reported {
		return nil
	}
	return errWritesLost
}

// endLoss follows the truncation of a file to nothing.
func (u *unsyncedFiles) endLoss(ino fsapi.Ino) {
	if u.anyLost.Load() {
		u.mu.Lock()
		defer u.mu.Unlock()
		u.endLossLocked(ino)
	}
}

// endLossLocked forgets an inode's loss, if it has one. REQUIRES u.mu.
func (u *unsyncedFiles) endLossLocked(ino fsapi.Ino) {
	if loss := u.lost[ino]; loss != nil {
		u.r.state.Unsynced.Remove(loss)
		delete(u.lost, ino)
		u.anyLost.Store(len(u.lost) > 0)
	}
}

// checkWhole keeps a file that has lost changes from getting its final name, after which its source may be deleted.
func (u *unsyncedFiles) checkWhole(ctx context.Context, c *fsapi.Cred, dir fsapi.Ino, name string) error {
	if !u.anyLost.Load() {
		return nil
	}
	if a, _ := u.r.fs.Lookup(ctx, c, dir, name); a.Type == fsapi.TypeRegular { // the rename reports an error
		return u.takeLoss(a.Ino)
	}
	return nil
}

// takePendingError returns the error that a handle has for its next fsync or close, or nil.
func (f *fileHandle) takePendingError() error {
	if traits := &f.slot.Value.Traits; traits.Load()&mountstate.HandleErrorPending != 0 {
		traits.And(^uint32(mountstate.HandleErrorPending))
		return errWritesLost
	}
	return nil
}
