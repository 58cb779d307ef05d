package ninep

import (
	"context"
	"errors"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/strakefs/strake/internal/core/fsapi"
	"github.com/strakefs/strake/internal/transport/wire/ninep"
	"github.com/strakefs/strake/internal/vfs"
)

const (
	// lockWait is how long a blocking Tlock waits before the client is told to retry. Linux handles signals
	// only between attempts.
	lockWait = 5 * time.Second
	// maxWaiting limits the waiting Tlock requests per connection. Further ones are told to retry at once.
	maxWaiting = 1024
	// maxLockers limits the processes that hold locks through one fid.
	maxLockers = 1024
)

// fidLocks tracks the owners that have locked through an open fid, so that clunking the fid releases their
// locks. An owner is added before it gets a lock. fidLocks is safe for concurrent use.
type fidLocks struct {
	mu     sync.Mutex
	owners map[vfs.LockOwner]struct{} // owners that may hold locks; guarded by mu
	// readWrite is a second handle that fileForLock opens on demand, or nil. Guarded by mu.
	readWrite vfs.File
}

// releaseAll releases the locks of all owners.
func (ls *fidLocks) releaseAll(f vfs.File) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ctx := context.Background()
	for o := range ls.owners {
		// Flush alone would do, but may wait out an outage. Only it works on a handle that has failed.
		if f.SetLock(ctx, vfs.Lock{Owner: o, Type: vfs.LockNone, End: math.MaxInt64}, false) != nil {
			_ = f.Flush(ctx, o)
		}
	}
	if ls.readWrite != nil {
		_ = ls.readWrite.Close()
	}
}

// addOwner records that o may hold a lock. It returns false if that would exceed maxLockers.
func (ls *fidLocks) addOwner(o vfs.LockOwner) bool {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if _, ok := ls.owners[o]; ok {
		return true
	}
	if len(ls.owners) >= maxLockers {
		return false
	}
	if ls.owners == nil {
		ls.owners = map[vfs.LockOwner]struct{}{}
	}
	ls.owners[o] = struct{}{}
	return true
}

func (ls *fidLocks) removeOwner(o vfs.LockOwner) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	delete(ls.owners, o)
}

// fileForLock returns a handle whose open mode permits a lock of type t. Linux sends flock(2) as a byte-range
// lock, but flock(2) works in any open mode, so the fid's own handle may not suffice.
func (p *fidRef) fileForLock(ctx context.Context, t vfs.LockType) (vfs.File, error) {
	if t == vfs.LockNone || p.open.reads && t == vfs.LockRead || p.open.writes && t == vfs.LockWrite {
		return p.open.file, nil
	}
	ls := &p.open.locks
	ls.mu.Lock()
	defer ls.mu.Unlock()
	if ls.readWrite == nil {
		var err error
		if ls.readWrite, err = p.FS.Open(ctx, fsapi.Root, p.ino, vfs.OpenRead|vfs.OpenWrite|vfs.OpenNoAtime); err != nil {
			return nil, err
		}
	}
	return ls.readWrite, nil
}

// owner returns the lock owner for a client's process. It includes the connection, because client_id is not
// unique.
func (c *conn) owner(client string, process uint32) vfs.LockOwner {
	return vfs.LockOwner{Door: ownerPrefix + client, Owner: c.ID<<32 | uint64(process)}
}

const ownerPrefix = doorName + ":"

// lockTypes maps vfs lock types to those of 9P.
var lockTypes = [...]ninep.LockType{vfs.LockNone: ninep.LockNone, vfs.LockRead: ninep.LockRead, vfs.LockWrite: ninep.LockWrite}

// lockOf converts the arguments of a Tlock or Tgetlock. A length of 0 extends to the end of the file.
func (c *conn) lockOf(kind ninep.LockType, start, length uint64, process uint32, client string) (vfs.Lock, error) {
	l := vfs.Lock{Owner: c.owner(client, process), Start: int64(start), End: math.MaxInt64, Pid: process}
	if start > math.MaxInt64 || length > math.MaxInt64 || length > 0 && start+length-1 > math.MaxInt64 {
		return l, fsapi.Errorf(fsapi.Invalid, "invalid lock of %d bytes at offset %d", length, start)
	}
	if length > 0 {
		l.End = int64(start + length - 1)
	}
	for t, k := range lockTypes {
		if k == kind {
			l.Type = vfs.LockType(t)
			return l, nil
		}
	}
	return l, fsapi.Errorf(fsapi.Invalid, "unknown lock type %d", kind)
}

func (r *request) lock(in *ninep.Tlock) (ninep.Message, error) {
	p, err := r.ref(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	if p.open == nil || p.open.file == nil {
		return nil, errNotOpen
	}
	l, err := r.c.lockOf(in.Kind, in.Start, in.Length, in.ProcID, in.ClientID)
	if err != nil {
		return nil, err
	}
	f, err := p.fileForLock(r, l.Type)
	if err != nil {
		return nil, err
	}
	if l.Type != vfs.LockNone && !p.open.locks.addOwner(l.Owner) {
		return &ninep.Rlock{Status: ninep.LockError}, nil
	}
	err = f.SetLock(r, l, false)
	if errors.Is(err, fsapi.WouldBlock) && in.Flags&ninep.LockBlock != 0 {
		err = r.awaitLock(f, l)
	}
	if errors.Is(err, fsapi.WouldBlock) {
		return &ninep.Rlock{Status: ninep.LockBlocked}, nil
	}
	if err == nil && l.Type == vfs.LockNone && l.Start == 0 && l.End == math.MaxInt64 {
		p.open.locks.removeOwner(l.Owner)
	}
	return &ninep.Rlock{Status: ninep.LockSuccess}, err
}

// awaitLock waits up to lockWait for a lock, and returns fsapi.WouldBlock if the client should retry. The
// request leaves the window first, so that it cannot hold up the unlock that it waits for.
func (r *request) awaitLock(f vfs.File, l vfs.Lock) error {
	c := r.c
	c.mu.Lock()
	full := c.waiting >= maxWaiting || c.Stopped()
	if !full {
		c.waiting++
	}
	c.mu.Unlock()
	if full {
		return fsapi.WouldBlock
	}
	defer func() {
		c.mu.Lock()
		c.waiting--
		c.mu.Unlock()
	}()
	r.leftWindow = true
	c.window.Leave()
	ctx, cancel := context.WithTimeout(r, lockWait)
	defer cancel()
	err := f.SetLock(ctx, l, true)
	if err != nil && r.Err() == nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fsapi.WouldBlock
	}
	return err
}

func (r *request) getlock(in *ninep.Tgetlock) (ninep.Message, error) {
	p, err := r.ref(in.Fid)
	if err != nil {
		return nil, err
	}
	defer r.unref(p)
	if p.open == nil || p.open.file == nil {
		return nil, errNotOpen
	}
	l, err := r.c.lockOf(in.Kind, in.Start, in.Length, in.ProcID, in.ClientID)
	if err != nil {
		return nil, err
	}
	if l.Type == vfs.LockNone { // Linux does not say which type it means
		l.Type = vfs.LockWrite
	}
	if l, err = p.open.file.GetLock(r, l); err != nil {
		return nil, err
	}
	out := &ninep.Rgetlock{Kind: lockTypes[l.Type], Start: in.Start, Length: in.Length, ProcID: in.ProcID, ClientID: in.ClientID}
	if l.Type != vfs.LockNone {
		client, ok := strings.CutPrefix(l.Owner.Door, ownerPrefix)
		if !ok {
			client = l.Owner.Door
		}
		out.Start, out.Length, out.ProcID, out.ClientID = uint64(l.Start), 0, l.Pid, client
		if l.End != math.MaxInt64 {
			out.Length = uint64(l.End - l.Start + 1)
		}
	}
	return out, nil
}
