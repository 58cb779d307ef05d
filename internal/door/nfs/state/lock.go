package state

import (
	"context"
	"encoding/binary"
	"errors"
	"math"
	"slices"
	"strconv"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/door/nfs/fsal"
	"github.com/strakefs/strake/internal/transport/wire/nfs4"
	"github.com/strakefs/strake/internal/vfs"
)

// lockDoor is the vfs.LockOwner.Door of NFSv4 locks.
const lockDoor = "nfs4"

// lockOwner is the state behind a lock stateid: the byte-range locks of one lock-owner on one file. The
// volume enforces the locks; held mirrors them, so that they can be counted and released.
type lockOwner struct {
	stateID
	owner      ownerKey
	name       string // for CB_NOTIFY_LOCK; empty if longer than maxNotifyOwnerLen
	open       *open
	enrollment *enrollment // referenced until the lock-owner is dropped

	held vfs.Spans // guarded by file.change
	// handles are the open files through which locks were taken. They stay open because a node that
	// reconnects to the leader reclaims only the locks of open files. Guarded by file.change.
	handles []*fsal.File
}

func (k ownerKey) lockOwner() vfs.LockOwner {
	return vfs.LockOwner{Door: lockDoor, Owner: binary.BigEndian.Uint64(k[:])}
}

// DeniedError describes the conflicting lock of a failed LOCK or LOCKT. It wraps nfs4.ErrDenied.
type DeniedError struct{ By nfs4.LockDenied }

// Error implements error.
func (*DeniedError) Error() string { return "the range is locked by another owner" }

// Unwrap returns nfs4.ErrDenied.
func (*DeniedError) Unwrap() error { return nfs4.ErrDenied }

func denied(by *vfs.Lock) error {
	d := nfs4.LockDenied{
		Offset: uint64(by.Start), Length: nfs4.ToEnd, Type: nfs4.ReadLock,
		Owner: nfs4.Owner{Name: strconv.FormatUint(by.Owner.Owner, 16)},
	}
	if by.End < math.MaxInt64 {
		d.Length = uint64(by.End-by.Start) + 1
	}
	if by.Type == vfs.LockWrite {
		d.Type = nfs4.WriteLock
	}
	return &DeniedError{d}
}

// spanOf converts an NFSv4 byte range. A range that extends beyond math.MaxInt64 is cut off there.
func spanOf(t nfs4.LockType, offset, length uint64) (vfs.Span, error) {
	switch {
	case length == 0 || length != nfs4.ToEnd && length > math.MaxUint64-offset:
		return vfs.Span{}, nfs4.ErrInval
	case offset > math.MaxInt64:
		return vfs.Span{}, nfs4.ErrBadRange
	}
	return vfs.Span{
		Start: int64(offset),
		End:   int64(offset + min(length-1, math.MaxInt64-offset)),
		Write: t == nfs4.WriteLock || t == nfs4.WriteLockWait,
	}, nil
}

// Lock implements LOCK. It never blocks, and returns a *DeniedError on a conflict. For a blocking lock type,
// the client gets a CB_NOTIFY_LOCK when it should retry.
func (c *Client) Lock(call *fsal.Call, t *fsal.Target, a *nfs4.LockArgs) (id nfs4.StateID, err error) {
	span, err := spanOf(a.Type, a.Offset, a.Length)
	if err != nil {
		return id, err
	}
	f := c.lockFile(t.Inode())
	defer f.unlock()
	l, err := f.lockOwnerOf(a)
	switch {
	case err != nil:
		return id, err
	case span.Write && l.open.access&nfs4.ShareWrite == 0 || !span.Write && l.open.access&nfs4.ShareRead == 0:
		return id, nfs4.ErrOpenMode
	}
	if err := c.MayAcquire(a.Reclaim); err != nil {
		return id, err
	}
	io, err := l.open.validFile(call, t)
	if err != nil {
		return id, err
	}
	defer io.Unref()
	fresh := l.enrollment == nil
	if fresh {
		if l.enrollment, err = c.refEnrollment(call, t.Volume); err != nil {
			return id, err
		}
	}
	if err = f.acquire(call, l, io, span, a.Reclaim); err == nil {
		return f.recordLocks(l, l.held.With(span)), nil
	}
	if fresh {
		c.unrefEnrollment(l.enrollment)
	}
	if errors.Is(err, nfs4.ErrDenied) && a.Type >= nfs4.ReadLockWait {
		c.notifyWhenFree(waiter{f.inode, l.owner}, io, span, nfs4.Callback{
			Op: nfs4.CBNotifyLock, Handle: call.Filehandle(t), Owner: nfs4.Owner{Client: c.id, Name: l.name},
		})
	}
	return id, err
}

// lockOwnerOf returns the lock-owner of a LOCK. A new one is not added to f until recordLocks. REQUIRES
// f.change.
func (f *file) lockOwnerOf(a *nfs4.LockArgs) (*lockOwner, error) {
	c := f.client
	if !a.NewOwner {
		return find[*lockOwner](c, a.State, f.inode)
	}
	o, err := find[*open](c, a.State, f.inode)
	if err != nil {
		return nil, err
	}
	key := c.keyOf(a.Owner)
	if i := slices.IndexFunc(f.locks, func(l *lockOwner) bool { return l.owner == key }); i >= 0 {
		l := f.locks[i]
		// Linux may reuse a lock-owner before freeing it. Move it to the new open, so that closing the
		// earlier open does not release the new locks.
		if len(l.held) == 0 {
			c.mu.Lock()
			l.open = o
			c.mu.Unlock()
		}
		return l, nil
	}
	l := &lockOwner{owner: key, open: o}
	if len(a.Owner.Name) <= maxNotifyOwnerLen {
		l.name = a.Owner.Name
	}
	return l, c.checkStateLimit()
}

// acquire takes a lock in the volume. After a conflict it looks up the conflicting lock for the reply, and
// retries if that lock has disappeared. REQUIRES f.change.
func (f *file) acquire(ctx context.Context, l *lockOwner, io *fsal.File, span vfs.Span, reclaim bool) error {
	c := f.client
	if reclaim && !l.enrollment.record.Reclaiming() {
		return nfs4.ErrNoGrace
	}
	if !c.mayLock(len(l.held.With(span)) - len(l.held)) {
		return nfs4.ErrNoSpc
	}
	lock := span.Lock(l.owner.lockOwner())
	// A lock under a delegation counts as a reclaim: the client has held it locally all along, so no other
	// client can be about to reclaim it.
	lock.Reclaim = reclaim || f.claim.Delegation >= lock.Type
	const tries = 3
	for range tries {
		err := io.SetLock(ctx, lock, false)
		io.RecordError(err)
		if err == nil && !slices.Contains(l.handles, io) {
			l.handles = append(l.handles, io.Ref())
		}
		if !errors.Is(err, fsapi.WouldBlock) || errors.Is(err, vfs.ErrGrace) || errors.Is(err, vfs.ErrRecalling) {
			return err
		}
		if reclaim { // the holder is the client's previous incarnation, which is about to release the lock
			break
		}
		if err := c.checkConflict(ctx, f.inode, io, lock); err != nil {
			return err
		}
	}
	return nfs4.ErrDelay
}

// checkConflict returns a *DeniedError if another lock conflicts with lock. It first removes any clients of
// this server that have state on the file and an expired lease.
func (c *Client) checkConflict(ctx context.Context, n fsal.Inode, io *fsal.File, lock vfs.Lock) error {
	for {
		by, err := io.GetLock(ctx, lock)
		io.RecordError(err)
		if err != nil || by.Type == vfs.LockNone {
			return err
		}
		if !c.t.expireHolders(ctx, n) {
			return denied(&by)
		}
	}
}

// mayLock reports whether the client stays within maxRanges if it locks more additional ranges.
func (c *Client) mayLock(more int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return more <= 0 || c.ranges+more <= maxRanges
}

// recordLocks sets the ranges that l holds, registers l if it is new, and returns its next stateid. REQUIRES
// f.change.
func (f *file) recordLocks(l *lockOwner, held vfs.Spans) nfs4.StateID {
	c := f.client
	c.mu.Lock()
	defer c.mu.Unlock()
	if l.file == nil {
		c.addLocked(f, l)
		f.locks = append(f.locks, l)
	}
	c.ranges += len(held) - len(l.held)
	l.held = held
	return l.advance()
}

// TestLock implements LOCKT. It returns a *DeniedError on a conflict.
func (c *Client) TestLock(call *fsal.Call, t *fsal.Target, a *nfs4.LockTArgs) error {
	span, err := spanOf(a.Type, a.Offset, a.Length)
	if err != nil {
		return err
	}
	io := c.anyFile(t)
	if io == nil {
		if io, err = call.Open(t, vfs.OpenRead); err != nil {
			return fsal.Stale(err)
		}
	}
	defer io.Unref()
	return c.checkConflict(call, t.Inode(), io, span.Lock(c.keyOf(a.Owner).lockOwner()))
}

// anyFile returns a file through which the client has t open, or nil. The caller must call Unref on it.
func (c *Client) anyFile(t *fsal.Target) *fsal.File {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f := c.files[t.Inode()]; f != nil && len(f.opens) > 0 && f.opens[0].io.ValidFor(t) {
		return f.opens[0].io.Ref()
	}
	return nil
}

// Unlock implements LOCKU. It returns nfs4.ErrNoSpc if splitting a range would exceed the client's limit.
func (c *Client) Unlock(ctx context.Context, n fsal.Inode, a *nfs4.LockUArgs) (id nfs4.StateID, err error) {
	span, err := spanOf(a.Type, a.Offset, a.Length)
	if err != nil {
		return id, err
	}
	f := c.lockFile(n)
	defer f.unlock()
	l, err := find[*lockOwner](c, a.State, n)
	if err != nil {
		return id, err
	}
	left := l.held.Without(span)
	if !c.mayLock(len(left) - len(l.held)) {
		return id, nfs4.ErrNoSpc
	}
	if err := l.unlock(ctx, span); err != nil {
		return id, err
	}
	c.t.unlocked.Notify()
	return f.recordLocks(l, left), nil
}

func (l *lockOwner) unlock(ctx context.Context, span vfs.Span) error {
	if len(l.held.Within(span)) == 0 {
		return nil
	}
	lock := span.Lock(l.owner.lockOwner())
	lock.Type = vfs.LockNone
	return l.handles[len(l.handles)-1].SetLock(ctx, lock, false)
}

func (l *lockOwner) unlockAll(ctx context.Context) error {
	return l.unlock(ctx, vfs.Span{End: math.MaxInt64})
}

func (l *lockOwner) release(ctx context.Context) {
	for _, io := range l.handles {
		io.Release(ctx)
	}
}

// drop releases all locks of l and frees its stateid. REQUIRES l.file.change.
func (l *lockOwner) drop(ctx context.Context) error {
	c := l.file.client
	if err := l.unlockAll(ctx); err != nil {
		return err
	}
	if len(l.held) > 0 {
		c.t.unlocked.Notify()
	}
	c.mu.Lock()
	c.ranges -= len(l.held)
	l.file.locks = slices.DeleteFunc(l.file.locks, func(x *lockOwner) bool { return x == l })
	delete(c.states, serialOf(l.id))
	c.mu.Unlock()
	c.unrefEnrollment(l.enrollment)
	l.release(ctx)
	return nil
}
