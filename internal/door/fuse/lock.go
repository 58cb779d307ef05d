//go:build linux

package fuse

import (
	"context"
	"math"
	"slices"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/vfs"
)

// GetLk implements fuse.RawFileSystem.
func (r *raw) GetLk(_ <-chan struct{}, in *fuse.LkIn, out *fuse.LkOut) fuse.Status {
	f := r.files.get(in.Fh)
	if f == nil {
		return fuse.EBADF
	}
	l, err := r.lock(in)
	if err == nil {
		l, err = f.file.GetLock(r.uninterruptible(&in.InHeader), l)
	}
	if err != nil {
		return r.status("getlk", &in.InHeader, err)
	}
	out.Lk = fuse.FileLock{Typ: lockTypes[l.Type]}
	if l.Type != vfs.LockNone {
		out.Lk.Start, out.Lk.End, out.Lk.Pid = uint64(l.Start), uint64(l.End), l.Pid
	}
	return fuse.OK
}

// SetLk implements fuse.RawFileSystem.
func (r *raw) SetLk(_ <-chan struct{}, in *fuse.LkIn) fuse.Status {
	return r.setLock(r.uninterruptible(&in.InHeader), in, false)
}

// SetLkw implements fuse.RawFileSystem. A signal interrupts the wait, as fcntl(2) and flock(2) specify.
func (r *raw) SetLkw(cancel <-chan struct{}, in *fuse.LkIn) fuse.Status {
	return r.setLock(r.interruptible(cancel, &in.InHeader), in, true)
}

func (r *raw) setLock(ctx context.Context, in *fuse.LkIn, wait bool) fuse.Status {
	f := r.files.get(in.Fh)
	if f == nil {
		return fuse.EBADF
	}
	l, err := r.lock(in)
	if err != nil {
		return r.status("setlk", &in.InHeader, err)
	}
	if l.Type != vfs.LockWrite {
		r.writeBack(f.ino)
	}
	if l.Type == vfs.LockNone || l.Flock && wait { // an flock is given up before the wait for its conversion
		released := l
		released.Type = vfs.LockNone
		r.held.record(f, released)
	}
	err = f.file.SetLock(ctx, l, wait)
	// A server may cancel the wait when a connection breaks. That must be retried: if no signal is pending, the
	// kernel would pass EINTR on to the program as errno 512 (ERESTARTSYS).
	for wait && retry(err, in.Pid) && ctx.Err() == nil && r.uninterruptible(nil).Err() == nil {
		err = f.file.SetLock(ctx, l, wait)
	}
	if err != nil {
		return r.status("setlk", &in.InHeader, err)
	}
	r.noteLock(f, &l)
	if l.Type != vfs.LockNone {
		r.held.record(f, l)
		err = r.refresh(f)
	}
	return r.status("setlk", &in.InHeader, err)
}

// refresh makes the kernel reflect all changes that other doors made before a lock was granted (K5). Watch has
// reported them by then. It costs nothing if no other door has changed the volume.
func (r *raw) refresh(f *fileHandle) error {
	if !r.inval.sawChange.Load() || !cacheable(f.ino) {
		return nil
	}
	r.inval.catchUp(r.uninterruptible(nil), f.ino)
	for f.use != nil && !f.use.AwaitCurrent(stuckAfter) {
		if err := r.uninterruptible(nil).Err(); err != nil {
			return err
		}
	}
	r.syncWritable()
	return r.syncSize(r.uninterruptible(nil), f)
}

// writeBack makes the kernel write a file's dirty pages before a write lock on it is released or downgraded.
// Invalidating the pages is the only way to request that. On close(2) the kernel writes them by itself.
func (r *raw) writeBack(ino fsapi.Ino) {
	if !r.writeback {
		return
	}
	r.locks.Lock()
	held := r.writeLocked[ino] > 0
	r.locks.Unlock()
	if held {
		r.inval.k.InodeNotify(uint64(ino), 0, 0)
	}
}

// noteLock notes that a lock was taken or released through a handle.
func (r *raw) noteLock(f *fileHandle, l *vfs.Lock) {
	r.locks.Lock()
	defer r.locks.Unlock()
	if !l.Flock && l.Type != vfs.LockNone && !slices.Contains(f.owners, l.Owner.Owner) {
		f.owners = append(f.owners, l.Owner.Owner)
	}
	if l.Flock && !slices.Contains(f.flockers, l.Owner.Owner) {
		f.flockers = append(f.flockers, l.Owner.Owner)
	}
	f.locked.Store(true)
	if l.Type == vfs.LockWrite || l.Flock || l.Start == 0 && l.End == math.MaxInt64 {
		r.markWriteLocked(f, l.Type == vfs.LockWrite)
	}
}

// markWriteLocked notes whether a handle may have a write lock. REQUIRES r.locks.
func (r *raw) markWriteLocked(f *fileHandle, is bool) {
	if !r.writeback || f.writeLocked == is {
		return
	}
	if f.writeLocked = is; is {
		r.writeLocked[f.ino]++
	} else if r.writeLocked[f.ino]--; r.writeLocked[f.ino] == 0 {
		delete(r.writeLocked, f.ino)
	}
}

// flushed notes that a process closed a descriptor of a handle, which ends its byte-range locks.
func (r *raw) flushed(f *fileHandle, owner uint64) {
	if f.locked.Load() {
		r.locks.Lock()
		defer r.locks.Unlock()
		f.owners = slices.DeleteFunc(f.owners, func(o uint64) bool { return o == owner })
	}
}

// releaseLocks ends the locks of a handle's open file description (F_OFD_SETLK), which the kernel leaves to the server.
// Every process has flushed the handle by now, so any owner that is left is that description.
func (r *raw) releaseLocks(f *fileHandle) {
	if !f.locked.Load() {
		return
	}
	r.locks.Lock()
	owners, flockers := f.owners, f.flockers
	r.markWriteLocked(f, false)
	r.locks.Unlock()
	r.held.dropFlocks(f, flockers)
	for _, o := range owners {
		r.held.dropRanges(f.ino, o)
		_ = f.file.Flush(r.uninterruptible(nil), r.owner(o)) // RELEASE cannot report an error
	}
}

// lockTypes are the types of fcntl(2).
var lockTypes = [...]uint32{
	vfs.LockNone:  syscall.F_UNLCK,
	vfs.LockRead:  syscall.F_RDLCK,
	vfs.LockWrite: syscall.F_WRLCK,
}

// lock converts the lock in a request.
func (r *raw) lock(in *fuse.LkIn) (vfs.Lock, error) {
	l := vfs.Lock{
		Owner: r.owner(in.Owner), Flock: in.LkFlags&fuse.LK_FLOCK != 0,
		Start: int64(in.Lk.Start), End: int64(in.Lk.End), Pid: in.Lk.Pid,
	}
	for t, typ := range lockTypes {
		if typ == in.Lk.Typ {
			l.Type = vfs.LockType(t)
			return l, nil
		}
	}
	return l, fsapi.Errorf(fsapi.Invalid, "%d is not a type of lock", in.Lk.Typ)
}

func (r *raw) owner(o uint64) vfs.LockOwner { return vfs.LockOwner{Door: r.o.Door, Owner: o} }
