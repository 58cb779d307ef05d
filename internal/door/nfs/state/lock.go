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

// lockDoor is vfs.LockOwner.Door.
const lockDoor = "nfs4"

// lockOwner is the byte-range locks that one owner has of a file.
type lockOwner struct {
	stateID
	owner ownerKey
	name  string // of the owner, for CB_NOTIFY_LOCK; empty if it is longer than maxNotified
	open  *open
	in    *enrollment // that it guards

	held vfs.Spans    // guarded by file.change
	via  []*fsal.File // through which it has locked; a session reclaims locks only of open files; guarded by file.change
}

func (k ownerKey) lockOwner() vfs.LockOwner {
	return vfs.LockOwner{Door: lockDoor, Owner: binary.BigEndian.Uint64(k[:])}
}

// DeniedError refuses a lock because of another one. It wraps nfs4.ErrDenied.
type DeniedError struct{ By nfs4.LockDenied }

// Error implements error.
func (*DeniedError) Error() string { return "the range is locked by another" }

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

// spanOf is the range that a client names. What lies beyond the largest offset is the end of any file.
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

// Lock takes a byte-range lock without waiting: a *DeniedError. A client that will wait is called when it should try again.
func (c *Client) Lock(call *fsal.Call, t *fsal.Target, a *nfs4.LockArgs) (id nfs4.StateID, err error) {
	span, err := spanOf(a.Type, a.Offset, a.Length)
	if err != nil {
		return id, err
	}
	f := c.enter(t.Inode())
	defer f.leave()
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
	io, err := l.open.current(call, t)
	if err != nil {
		return id, err
	}
	defer io.Put()
	fresh := l.in == nil
	if fresh {
		if l.in, err = c.guard(call, t.Volume); err != nil {
			return id, err
		}
	}
	if err = f.take(call, l, io, span, a.Reclaim); err == nil {
		return f.locked(l, l.held.With(span)), nil
	}
	if fresh {
		c.unguard(l.in)
	}
	if errors.Is(err, nfs4.ErrDenied) && a.Type >= nfs4.ReadLockWait {
		c.await(waiter{f.inode, l.owner}, io, span, nfs4.Callback{
			Op: nfs4.CBNotifyLock, Handle: call.Filehandle(t), Owner: nfs4.Owner{Client: c.id, Name: l.name},
		})
	}
	return id, err
}

// lockOwnerOf is the owner that a LOCK names. A new one is not yet among the file's. REQUIRES f.change.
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
		if len(l.held) == 0 { // Linux may reuse the name before it is freed: closing the earlier open must not end the new locks
			c.mu.Lock()
			l.open = o
			c.mu.Unlock()
		}
		return l, nil
	}
	l := &lockOwner{owner: key, open: o}
	if len(a.Owner.Name) <= maxNotified {
		l.name = a.Owner.Name
	}
	return l, c.room()
}

// take asks the volume for a lock. REQUIRES f.change.
func (f *file) take(ctx context.Context, l *lockOwner, io *fsal.File, span vfs.Span, reclaim bool) error {
	c := f.client
	if reclaim && !l.in.holder.Reclaiming() {
		return nfs4.ErrNoGrace
	}
	if !c.mayLock(len(l.held.With(span)) - len(l.held)) {
		return nfs4.ErrNoSpc
	}
	lock := span.Lock(l.owner.lockOwner())
	// Under a delegation the client has had the lock all along, so no grace period of others can be about it.
	lock.Reclaim = reclaim || f.claim.Delegation >= lock.Type
	const tries = 3
	for range tries {
		err := io.SetLock(ctx, lock, false)
		io.Note(err)
		if err == nil && !slices.Contains(l.via, io) {
			l.via = append(l.via, io.Hold())
		}
		if !errors.Is(err, fsapi.WouldBlock) || errors.Is(err, vfs.ErrGrace) || errors.Is(err, vfs.ErrRecalling) {
			return err
		}
		if reclaim { // by its own earlier instance, which is about to release it
			break
		}
		if err := c.test(ctx, f.inode, io, lock); err != nil {
			return err
		}
	}
	return nfs4.ErrDelay
}

// test is a *DeniedError if a lock stands in the way, other than one of a client here whose lease has run out.
func (c *Client) test(ctx context.Context, n fsal.Inode, io *fsal.File, lock vfs.Lock) error {
	for {
		by, err := io.GetLock(ctx, lock)
		io.Note(err)
		if err != nil || by.Type == vfs.LockNone {
			return err
		}
		if !c.t.expireUsers(ctx, n) {
			return denied(&by)
		}
	}
}

// mayLock reports whether the client may have so many more ranges.
func (c *Client) mayLock(more int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return more <= 0 || c.ranges+more <= maxRanges
}

// locked notes what an owner holds now. REQUIRES f.change.
func (f *file) locked(l *lockOwner, held vfs.Spans) nfs4.StateID {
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

// TestLock finds out whether an owner would get a lock: a *DeniedError.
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
	defer io.Put()
	return c.test(call, t.Inode(), io, span.Lock(c.keyOf(a.Owner).lockOwner()))
}

// anyFile is one by which the client has a target open, or nil. File.Put gives it back.
func (c *Client) anyFile(t *fsal.Target) *fsal.File {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f := c.files[t.Inode()]; f != nil && len(f.opens) > 0 && f.opens[0].io.Serves(t) {
		return f.opens[0].io.Hold()
	}
	return nil
}

// Unlock releases a range.
func (c *Client) Unlock(ctx context.Context, n fsal.Inode, a *nfs4.LockUArgs) (id nfs4.StateID, err error) {
	span, err := spanOf(a.Type, a.Offset, a.Length)
	if err != nil {
		return id, err
	}
	f := c.enter(n)
	defer f.leave()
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
	return f.locked(l, left), nil
}

func (l *lockOwner) unlock(ctx context.Context, span vfs.Span) error {
	if len(l.held.Within(span)) == 0 {
		return nil
	}
	lock := span.Lock(l.owner.lockOwner())
	lock.Type = vfs.LockNone
	return l.via[len(l.via)-1].SetLock(ctx, lock, false)
}

func (l *lockOwner) unlockAll(ctx context.Context) error {
	return l.unlock(ctx, vfs.Span{End: math.MaxInt64})
}

func (l *lockOwner) release(ctx context.Context) {
	for _, io := range l.via {
		io.Release(ctx)
	}
}

// drop ends a lock owner with its locks. REQUIRES l.file.change.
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
	c.unguard(l.in)
	l.release(ctx)
	return nil
}
